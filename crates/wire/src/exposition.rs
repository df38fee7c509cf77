//! An encoder for the delimited protobuf exposition format. Metrics are encoded one at a time, so
//! only the encoded bytes of a family are kept in memory.

use prost::Message;

use crate::prompb::client::{Metric, MetricFamily, MetricType};
use crate::reader::put_bytes;

/// An incrementally encoded `MetricFamily` message.
#[derive(Debug, Default)]
pub struct Family(Vec<u8>);

impl Family {
    /// Creates a family without metrics.
    pub fn new(name: &str, kind: MetricType) -> Self {
        let (name, r#type) = (Some(name.to_owned()), Some(kind.into()));
        Self(MetricFamily { name, r#type, ..MetricFamily::default() }.encode_to_vec())
    }

    /// Encodes and appends a metric.
    pub fn push(&mut self, metric: Metric) {
        // Protobuf decoders merge concatenated messages.
        let more = MetricFamily { metric: vec![metric], ..MetricFamily::default() };
        self.0.extend(more.encode_to_vec());
    }

    /// Returns the current encoded length in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether nothing has been encoded, not even the family name.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the message to `out` with a varint length prefix.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.0);
    }
}
