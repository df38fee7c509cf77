//! Generated Prometheus protobuf messages and conversions from the data model, for tests, load
//! generators and forwarders.
//!
//! The write path does not decode requests with these types, because they copy every label of every
//! series. See `remote_write` instead.

use std::collections::HashMap;

use varve_model::{Counts, Exemplar, Histogram, Labels, Metadata, Series};

/// Remote write 1.0 messages (`proto/prometheus`).
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    tonic::include_proto!("prometheus");
}

/// Remote write 2.0 messages (`proto/io/prometheus/write/v2`).
#[allow(missing_docs, clippy::all)]
pub mod v2 {
    tonic::include_proto!("io.prometheus.write.v2");
}

/// Exposition format messages (`proto/io/prometheus/client`).
#[allow(missing_docs, clippy::all)]
pub mod client {
    tonic::include_proto!("io.prometheus.client");
}

/// Encodes a message and compresses it as one Snappy block, for use as a request body.
pub fn compress(message: &impl prost::Message) -> Vec<u8> {
    let plain = message.encode_to_vec();
    // Snappy fails only on inputs of 4 GiB or more, and no message is that large.
    snap::raw::Encoder::new().compress_vec(&plain).unwrap_or_default()
}

/// Builds a remote write 1.0 request. Start timestamps are dropped.
pub fn request_v1(series: &[Series]) -> v1::WriteRequest {
    v1::WriteRequest {
        timeseries: series.iter().map(|s| series_v1(s, &[])).collect(),
        metadata: Vec::new(),
    }
}

/// Builds a remote write 1.0 series. Start timestamps are dropped.
pub fn series_v1(series: &Series, exemplars: &[Exemplar]) -> v1::TimeSeries {
    let floats = series.floats.times.iter().zip(&series.floats.values);
    let histograms = series.histograms.times.iter().zip(&series.histograms.values);
    v1::TimeSeries {
        labels: labels_v1(&series.labels),
        samples: floats.map(|(&timestamp, &value)| v1::Sample { value, timestamp }).collect(),
        exemplars: exemplars
            .iter()
            .map(|e| v1::Exemplar {
                labels: labels_v1(&e.labels),
                value: e.value,
                timestamp: e.timestamp,
            })
            .collect(),
        histograms: histograms.map(|(&time, h)| histogram_v1(h, time)).collect(),
    }
}

fn labels_v1(labels: &Labels) -> Vec<v1::Label> {
    let label = |(n, v): (&str, &str)| v1::Label { name: n.to_owned(), value: v.to_owned() };
    labels.iter().map(label).collect()
}

/// Builds the remote write 1.0 metadata of a metric family.
pub fn metadata_v1(family: &str, m: &Metadata) -> v1::MetricMetadata {
    v1::MetricMetadata {
        r#type: m.kind as i32,
        metric_family_name: family.to_owned(),
        help: m.help.to_string(),
        unit: m.unit.to_string(),
    }
}

/// Builds a remote write 1.0 histogram.
pub fn histogram_v1(h: &Histogram, timestamp: i64) -> v1::Histogram {
    let span = |s: &varve_model::Span| v1::BucketSpan { offset: s.offset, length: s.length };
    let mut out = v1::Histogram {
        sum: h.sum,
        schema: h.schema,
        zero_threshold: h.zero_threshold,
        negative_spans: h.negative_spans.iter().map(span).collect(),
        positive_spans: h.positive_spans.iter().map(span).collect(),
        reset_hint: h.reset_hint as i32,
        timestamp,
        custom_values: h.custom_bounds.clone(),
        ..Default::default()
    };
    match &h.counts {
        Counts::Int { count, zero, positive, negative } => {
            out.count = Some(v1::histogram::Count::CountInt(*count));
            out.zero_count = Some(v1::histogram::ZeroCount::ZeroCountInt(*zero));
            out.positive_deltas = deltas(positive);
            out.negative_deltas = deltas(negative);
        }
        Counts::Float { count, zero, positive, negative } => {
            out.count = Some(v1::histogram::Count::CountFloat(*count));
            out.zero_count = Some(v1::histogram::ZeroCount::ZeroCountFloat(*zero));
            out.positive_counts = positive.clone();
            out.negative_counts = negative.clone();
        }
    }
    out
}

fn deltas(counts: &[u64]) -> Vec<i64> {
    let before = std::iter::once(&0).chain(counts);
    counts.iter().zip(before).map(|(c, b)| c.wrapping_sub(*b) as i64).collect()
}

/// A builder for remote write 2.0 requests that interns each string in the symbol table.
#[derive(Debug, Default)]
pub struct RequestV2 {
    symbols: HashMap<String, u32>,
    request: v2::Request,
    memory: usize,
}

impl RequestV2 {
    /// Creates an empty request. The first symbol is the empty string, as the specification
    /// requires.
    pub fn new() -> Self {
        let mut new = Self::default();
        new.symbol("");
        new
    }

    /// Adds a series with its exemplars and metadata.
    pub fn push(&mut self, series: &Series, exemplars: &[Exemplar], metadata: Option<&Metadata>) {
        let labels_refs = self.labels(&series.labels);
        let floats = series.floats.times.iter().zip(&series.floats.values).enumerate();
        let samples = floats.map(|(i, (&timestamp, &value))| v2::Sample {
            value: Some(value),
            timestamp,
            start_timestamp: series.floats.start(i),
        });
        let histograms = series.histograms.times.iter().zip(&series.histograms.values).enumerate();
        let histograms =
            histograms.map(|(i, (&time, h))| histogram_v2(h, time, series.histograms.start(i)));
        let (samples, histograms) = (samples.collect(), histograms.collect());
        let exemplars = exemplars
            .iter()
            .map(|e| v2::Exemplar {
                labels_refs: self.labels(&e.labels),
                value: e.value,
                timestamp: e.timestamp,
            })
            .collect();
        let metadata = metadata.map(|m| v2::Metadata {
            r#type: m.kind as i32,
            help_ref: self.symbol(&m.help),
            unit_ref: self.symbol(&m.unit),
        });
        let message = v2::TimeSeries { labels_refs, samples, histograms, exemplars, metadata };
        let histograms: usize = series.histograms.values.iter().map(|h| h.memory()).sum();
        let exemplars = message.exemplars.iter();
        self.memory += size_of::<v2::TimeSeries>()
            + message.labels_refs.capacity() * size_of::<u32>()
            + size_of_val(&message.samples[..])
            + size_of_val(&message.histograms[..])
            + histograms
            + exemplars.map(|e| size_of_val(e) + size_of_val(&e.labels_refs[..])).sum::<usize>();
        self.request.timeseries.push(message);
    }

    /// Returns the approximate memory of the builder in bytes.
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Returns the finished request.
    pub fn finish(self) -> v2::Request {
        self.request
    }

    fn labels(&mut self, labels: &Labels) -> Vec<u32> {
        labels.iter().flat_map(|(n, v)| [self.symbol(n), self.symbol(v)]).collect()
    }

    fn symbol(&mut self, s: &str) -> u32 {
        if let Some(&existing) = self.symbols.get(s) {
            return existing;
        }
        let reference = self.request.symbols.len() as u32;
        self.memory += 2 * (size_of::<(String, u32)>() + s.len());
        self.request.symbols.push(s.to_owned());
        self.symbols.insert(s.to_owned(), reference);
        reference
    }
}

/// Builds a remote write 2.0 histogram. A `start` of 0 means no start timestamp.
pub fn histogram_v2(h: &Histogram, timestamp: i64, start: i64) -> v2::Histogram {
    let span = |s: &varve_model::Span| v2::BucketSpan { offset: s.offset, length: s.length };
    let mut out = v2::Histogram {
        sum: h.sum,
        schema: h.schema,
        zero_threshold: h.zero_threshold,
        negative_spans: h.negative_spans.iter().map(span).collect(),
        positive_spans: h.positive_spans.iter().map(span).collect(),
        reset_hint: h.reset_hint as i32,
        timestamp,
        custom_values: h.custom_bounds.clone(),
        start_timestamp: start,
        ..Default::default()
    };
    match &h.counts {
        Counts::Int { count, zero, positive, negative } => {
            out.count = Some(v2::histogram::Count::CountInt(*count));
            out.zero_count = Some(v2::histogram::ZeroCount::ZeroCountInt(*zero));
            out.positive_deltas = deltas(positive);
            out.negative_deltas = deltas(negative);
        }
        Counts::Float { count, zero, positive, negative } => {
            out.count = Some(v2::histogram::Count::CountFloat(*count));
            out.zero_count = Some(v2::histogram::ZeroCount::ZeroCountFloat(*zero));
            out.positive_counts = positive.clone();
            out.negative_counts = negative.clone();
        }
    }
    out
}
