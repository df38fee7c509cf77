//! Reads the stored samples of a series around a timestamp, from buffers, chunks, sealed files,
//! in-flight batches and shipped blocks.

use varve_block::EncodedChunk;
use varve_block::ha::{Point, StoredSamples};
use varve_block::merge::merge_chunks;
use varve_model::{HistogramSamples, TimeRange};

use super::in_flight::InFlight;
use super::shipped::ShippedChunks;
use crate::chunk::kind::Kind;
use crate::chunk::sealed::Files;
use crate::chunk::{Chunk, Data};
use crate::series::Series;
use crate::series::buffer::{Buffer, Value};

/// All places that may hold samples of one series.
pub(super) struct StoredSeries<'a> {
    pub(super) hash: u64,
    /// The series, unless it is new or has been released.
    pub(super) series: Option<&'a Series>,
    pub(super) files: &'a Files,
    pub(super) in_flight: &'a InFlight,
    /// Whether an in-flight sample may be newer than the samples in `series`.
    pub(super) may_be_ahead: bool,
    pub(super) shipped: &'a ShippedChunks,
}

/// A chunk that has not been decoded yet.
enum StoredChunk<'a> {
    Head(Chunk),
    Shipped(&'a EncodedChunk),
}

impl StoredSeries<'_> {
    /// Returns the newest timestamp in the head and the shipped chunks, or `i64::MIN` if there is
    /// none.
    pub(super) fn newest(&self) -> i64 {
        let shipped = self.shipped.get(&self.hash).into_iter().flatten();
        let in_head = self.series.map_or(i64::MIN, |series| series.newest);
        shipped.map(|chunk| chunk.max_time).fold(in_head, i64::max)
    }
}

impl StoredSamples for StoredSeries<'_> {
    fn newest_value(&self, time: i64) -> Option<f64> {
        Some(match self.series?.open.as_ref()?.get(time)? {
            Value::Float(value) => value,
            Value::Histogram(histogram) => Point::histogram(time, &histogram).value,
        })
    }

    fn around(&self, time: i64, count: usize) -> Vec<Point> {
        let mut points = Vec::new();
        if self.may_be_ahead || self.series.is_none_or(|series| time <= series.newest) {
            self.in_flight.around(self.hash, time, count, &mut points);
        }
        let shipped = self.shipped.get(&self.hash).into_iter().flatten();
        let mut chunks: Vec<StoredChunk<'_>> = shipped.map(StoredChunk::Shipped).collect();
        if let Some(series) = self.series {
            series.open.iter().chain(series.late()).for_each(|b| add_buffer(b, &mut points));
            let samples = series.closed(self.files).filter(|chunk| chunk.kind != Kind::Exemplar);
            chunks.extend(samples.map(StoredChunk::Head));
        }
        chunks.sort_by_key(|chunk| chunk.closest_to(time).abs_diff(time));
        for chunk in chunks {
            let edge = chunk.closest_to(time);
            let closer = edge.min(time)..edge.max(time);
            if points.iter().filter(|p| closer.contains(&p.time)).count() < count {
                chunk.add_to(&mut points);
            }
        }
        // The newest timestamp is known even if its chunk was released or not decoded.
        let newest = self.series.map(|series| series.newest).filter(|newest| *newest != i64::MIN);
        points.extend(newest.map(|newest| Point::float(newest, f64::NAN)));
        points.sort_by_key(|point| point.time);
        points.dedup_by_key(|point| point.time);
        points
    }
}

impl StoredChunk<'_> {
    /// Returns the time in the chunk's span that is closest to `time`.
    fn closest_to(&self, time: i64) -> i64 {
        let (min, max) = match self {
            Self::Head(chunk) => (chunk.min, chunk.max),
            Self::Shipped(chunk) => (chunk.min_time, chunk.max_time),
        };
        time.max(min).min(max)
    }

    /// Adds the chunk's samples to `out`. An unreadable chunk counts as a gap, so that damage does
    /// not stop writes. A failed read marks the sealed file as damaged.
    fn add_to(self, out: &mut Vec<Point>) {
        let encoded = match self {
            Self::Head(Chunk { data: Data::Raw(buffer), .. }) => return add_buffer(&buffer, out),
            Self::Head(mut chunk) => chunk.view().ok().map(|chunk| chunk.to_chunk()),
            Self::Shipped(chunk) => Some(chunk.clone()),
        };
        if let Ok((floats, histograms)) = merge_chunks(&encoded, TimeRange::ALL) {
            let points = floats.times.iter().zip(&floats.values).map(|(t, v)| Point::float(*t, *v));
            out.extend(points.enumerate().map(|(i, point)| point.with_start(floats.start(i))));
            add_histograms(&histograms, out);
        }
    }
}

fn add_buffer(buffer: &Buffer, out: &mut Vec<Point>) {
    out.reserve(buffer.len() + 1);
    out.extend(buffer.floats().iter().map(|(t, v, start)| Point::float(t, v).with_start(start)));
    if let Some(histograms) = buffer.histograms() {
        add_histograms(histograms, out);
    }
}

fn add_histograms(samples: &HistogramSamples, out: &mut Vec<Point>) {
    let points = samples.times.iter().zip(&samples.values).map(|(t, h)| Point::histogram(*t, h));
    out.extend(points.enumerate().map(|(i, point)| point.with_start(samples.start(i))));
}
