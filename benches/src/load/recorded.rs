//! Generates remote write requests from recorded scrapes, optionally keeping only every n-th scrape
//! of each target.
//!
//! All timestamps are shifted by the same number of milliseconds, which preserves their jitter.
//! Each target uses its own connection.

use std::collections::BTreeMap;
use std::io;

use super::feed::{Feed, Request};
use super::protobuf;
use crate::scrape::RecordedSeries;

/// Builds one sequence of requests per target, with at most `samples` samples per request.
///
/// Only every `thin`-th scrape is kept. For example, 15 keeps scrapes 1, 16, 31 and so on.
/// Timestamps are shifted so that the earliest sample is at `start_ms`.
pub fn feeds(
    all: &[RecordedSeries],
    thin: usize,
    start_ms: i64,
    samples: usize,
) -> Vec<Box<dyn Feed>> {
    let first = all.iter().filter_map(|r| r.samples.times.first()).min();
    let shift = first.map_or(0, |first| start_ms - first);
    let mut targets = BTreeMap::<u8, BTreeMap<i64, Vec<(usize, f64)>>>::new();
    for (index, series) in all.iter().enumerate() {
        let scrapes = targets.entry(series.target).or_default();
        for (time, value) in series.samples.times.iter().zip(&series.samples.values) {
            scrapes.entry(*time).or_default().push((index, *value));
        }
    }
    let labels: Vec<Vec<u8>> = all.iter().map(|r| encode(&r.labels())).collect();
    let build_feed = |scrapes: BTreeMap<i64, Vec<(usize, f64)>>| {
        let mut requests = Vec::new();
        for (scrape, (time, row)) in scrapes.into_iter().step_by(thin.max(1)).enumerate() {
            for values in row.chunks(samples.max(1)) {
                let (scrape, values) = (scrape as u64, values.to_vec());
                requests.push(PendingRequest { scrape, time: time + shift, values });
            }
        }
        let feed = RecordedFeed {
            labels: labels.clone(),
            requests: requests.into_iter(),
            encoder: snap::raw::Encoder::new(),
            body: Vec::new(),
        };
        Box::new(feed) as Box<dyn Feed>
    };
    targets.into_values().map(build_feed).collect()
}

/// Returns the duration of the recording, in milliseconds.
pub fn length_ms(all: &[RecordedSeries]) -> i64 {
    let first = all.iter().filter_map(|r| r.samples.times.first()).min();
    let last = all.iter().filter_map(|r| r.samples.times.last()).max();
    first.zip(last).map_or(0, |(first, last)| last - first)
}

/// The content of one request: samples of one scrape, as pairs of series index and value.
struct PendingRequest {
    scrape: u64,
    time: i64,
    values: Vec<(usize, f64)>,
}

struct RecordedFeed {
    labels: Vec<Vec<u8>>,
    requests: std::vec::IntoIter<PendingRequest>,
    encoder: snap::raw::Encoder,
    body: Vec<u8>,
}

impl Feed for RecordedFeed {
    fn next(&mut self) -> io::Result<Option<Request<'_>>> {
        let Some(PendingRequest { scrape, time, values }) = self.requests.next() else {
            return Ok(None);
        };
        let mut plain = Vec::new();
        for (index, value) in &values {
            protobuf::series(&self.labels[*index], *value, time, &mut plain);
        }
        self.body = self.encoder.compress_vec(&plain).map_err(io::Error::other)?;
        let samples = values.len() as u64;
        Ok(Some(Request { body: &self.body, samples, newest_ms: time, scrape }))
    }
}

/// Encodes labels as protobuf fields.
fn encode(labels: &[(String, String)]) -> Vec<u8> {
    let mut out = Vec::new();
    protobuf::labels(labels.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect(), &mut out);
    out
}
