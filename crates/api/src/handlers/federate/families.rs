//! Groups samples into typed metric families.
//!
//! A new family starts whenever the name or the type (float, histogram or gauge histogram) changes.
//! One name can therefore have several families. The exposition format forbids that, but Prometheus
//! accepts it.

use axum::body::Bytes;
use varve_model::ResetHint;
use varve_promql::value::{InstantSample, Value};
use varve_wire::exposition::Family;
use varve_wire::prompb::client::MetricType;

use super::format::{Format, Kind};
use super::{protobuf, text};

/// An encoder of metric families. It buffers its output until the output is sent.
pub(super) struct Families {
    format: Format,
    /// Name and type of the current family.
    last: Option<(String, MetricType)>,
    /// The current family, if the format is protobuf.
    open: Family,
    out: Vec<u8>,
}

impl Families {
    pub(super) fn new(format: Format) -> Self {
        Self { format, last: None, open: Family::default(), out: Vec::new() }
    }

    pub(super) fn add(&mut self, sample: &InstantSample) {
        let Format { kind, escaping } = self.format;
        let metric_type = match &sample.value {
            Value::Float(_) => MetricType::Untyped,
            Value::Histogram(h) if kind == Kind::Text && !h.uses_custom_buckets() => return,
            Value::Histogram(h) if h.reset_hint == ResetHint::Gauge => MetricType::GaugeHistogram,
            Value::Histogram(_) => MetricType::Histogram,
        };
        let name = sample.labels.metric_name();
        let is_new = self.last.as_ref().is_none_or(|(n, t)| n != name || *t != metric_type);
        if is_new {
            self.finish();
            self.last = Some((name.to_owned(), metric_type));
        }
        match kind {
            Kind::Text => {
                let mut text = String::new();
                if is_new {
                    text::push_type(&mut text, &escaping.apply(name), metric_type);
                }
                text::push(&mut text, escaping, sample);
                self.out.extend_from_slice(text.as_bytes());
            }
            Kind::Protobuf => {
                if is_new {
                    self.open = Family::new(&escaping.apply(name), metric_type);
                }
                self.open.push(protobuf::metric(escaping, sample));
            }
        }
    }

    /// Finishes the current family.
    pub(super) fn finish(&mut self) {
        if !self.open.is_empty() {
            std::mem::take(&mut self.open).put(&mut self.out);
        }
    }

    /// Returns the number of buffered bytes.
    pub(super) fn written(&self) -> usize {
        self.out.len()
    }

    /// Removes and returns the buffered output.
    pub(super) fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.out).into()
    }

    /// Returns the memory in use, including the bytes needed to finish the current family.
    pub(super) fn memory(&self) -> usize {
        self.out.capacity() + 3 * self.open.len()
    }
}
