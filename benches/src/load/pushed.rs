//! Generates the requests of the synthetic cluster as if its pods pushed their samples.
//!
//! Unlike [`cluster`](super::cluster), this module encodes each request from scratch, and sends no
//! stale markers or native histograms.

use std::io;

use super::cluster::LoadPlan;
use super::feed::{Feed, REMOTE_WRITE_HEADERS, Request};
use super::kube::{ClusterSpec, POD_SERIES, Pod};
use super::{otlp, protobuf};

/// Upper bound of a sample's delay in [`Format::Unshared`].
const MAX_DELAY_MS: u32 = 50;

/// The protocol and the timestamps of pushed samples.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// Uncompressed OTLP. The series of a pod share their timestamps.
    Otlp,
    /// Remote write. Each series has its own timestamps.
    Unshared,
}

/// Builds one feed per connection.
pub fn feeds(plan: &LoadPlan, format: Format) -> Vec<Box<dyn Feed>> {
    let new_feed = |numbers: Vec<&[u32]>| {
        let new_target = |number: &u32| Target::new(&plan.spec, format, *number, 0);
        let batches = numbers.iter().map(|batch| batch.iter().map(new_target).collect()).collect();
        let feed = PushFeed { plan: plan.clone(), format, batches, position: 0, body: Vec::new() };
        Box::new(feed) as Box<dyn Feed>
    };
    let numbers: Vec<u32> = (0..plan.spec.pods).collect();
    (0..plan.connections).map(|index| new_feed(plan.batches(&numbers, index))).collect()
}

struct PushFeed {
    plan: LoadPlan,
    format: Format,
    /// The targets of each request.
    batches: Vec<Vec<Target>>,
    /// The number of returned requests.
    position: usize,
    body: Vec<u8>,
}

impl Feed for PushFeed {
    fn next(&mut self) -> io::Result<Option<Request<'_>>> {
        let (spec, count) = (&self.plan.spec, self.batches.len());
        let scrape = self.position.checked_div(count).map(|scrape| scrape as u64);
        let Some(scrape) = scrape.filter(|n| *n < self.plan.scrapes) else { return Ok(None) };
        let (batch, mut newest_ms) = (&mut self.batches[self.position % count], 0);
        self.position += 1;
        self.body.clear();
        for target in &mut *batch {
            let number = target.pod.number();
            if spec.generation(number, scrape) != target.pod.generation() {
                *target = Target::new(spec, self.format, number, scrape);
            }
            newest_ms = newest_ms.max(target.push(spec, scrape, &mut self.body));
        }
        if matches!(self.format, Format::Unshared) {
            let compressed = snap::raw::Encoder::new().compress_vec(&self.body);
            self.body = compressed.map_err(io::Error::other)?;
        }
        let samples = (batch.len() * POD_SERIES) as u64;
        Ok(Some(Request { body: &self.body, samples, newest_ms, scrape }))
    }

    fn headers(&self) -> &'static str {
        match self.format {
            Format::Otlp => otlp::HEADERS,
            Format::Unshared => REMOTE_WRITE_HEADERS,
        }
    }
}

/// A pod and its encoded labels.
struct Target {
    pod: Pod,
    labels: EncodedLabels,
}

enum EncodedLabels {
    Otlp(otlp::Resource),
    RemoteWrite(Vec<Vec<u8>>),
}

impl Target {
    fn new(spec: &ClusterSpec, format: Format, number: u32, scrape: u64) -> Self {
        let (generation, mut series) = (spec.generation(number, scrape), Vec::new());
        let pod = Pod::new(spec, number, generation, |labels| series.push(labels.to_vec()));
        let labels = match format {
            Format::Otlp => EncodedLabels::Otlp(otlp::Resource::new(&pod.label_sets(spec))),
            Format::Unshared => EncodedLabels::RemoteWrite(series),
        };
        Self { pod, labels }
    }

    /// Appends one sample per series to `out`, and returns an upper bound of their timestamps.
    fn push(&mut self, spec: &ClusterSpec, scrape: u64, out: &mut Vec<u8>) -> i64 {
        let time = self.pod.time(spec, scrape);
        match &self.labels {
            EncodedLabels::Otlp(resource) => {
                resource.encode(time, self.pod.step(), out);
                time
            }
            EncodedLabels::RemoteWrite(series) => {
                let delays = [(); POD_SERIES].map(|()| i64::from(self.pod.draw(MAX_DELAY_MS)));
                for ((labels, value), delay) in series.iter().zip(self.pod.step()).zip(delays) {
                    protobuf::series(labels, value, time + delay, out);
                }
                time + i64::from(MAX_DELAY_MS)
            }
        }
    }
}
