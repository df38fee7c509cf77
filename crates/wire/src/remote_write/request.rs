//! A remote write request kept in its encoded form.
//!
//! The request can be iterated more than once: first for all series, and later to fetch only the
//! labels that turn out to be needed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use varve_model::{Metadata, RequestMemory};

use super::{Budget, DecodeError, RawSeries, TenantFingerprints, v1, v2};

/// The maximum ratio of decoded size to message size.
const MAX_DECODED_RATIO: usize = 4;
/// The minimum message size, in bytes, that is assumed when computing the decoding budget.
///
/// A small message can decode to many times its size, because many series may share a symbol. This
/// floor allows for that while keeping the budget bounded.
const MIN_BUDGET_BASE: usize = 32 << 20;
/// The maximum number of bytes that decoding charges in advance.
const MAX_CHARGE_STEP: usize = 256 << 10;
/// The maximum number of series that [`RawRequest::walk`] yields at once. The cache misses of a
/// group's lookups can overlap, and the group still fits in the fastest CPU cache.
pub const GROUP_SERIES: usize = 32;

/// The remote write protocol version of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// `prometheus.WriteRequest` (remote write 1.0).
    V1,
    /// `io.prometheus.write.v2.Request` (remote write 2.0).
    V2,
}

impl Protocol {
    /// Returns the version as a metric label value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::V1 => "1.0",
            Self::V2 => "2.0",
        }
    }
}

/// An undecoded write request. Data from other ingestion paths is converted to remote write 2.0
/// with [`crate::prompb::RequestV2`].
#[derive(Clone, Debug)]
pub struct RawRequest {
    protocol: Protocol,
    message: Vec<u8>,
    limit: usize,
    labels: Arc<[(String, String)]>,
    memory: RequestMemory,
}

/// Metric family names with their metadata.
pub type Families = Vec<(String, Metadata)>;

/// The label names and values of one series, in the order in which they were sent.
pub type Pairs<'a> = Vec<(&'a str, &'a str)>;

impl RawRequest {
    /// Wraps a decompressed message without parsing it. `limit` is the maximum allowed message size
    /// in bytes, from which the decoding budget is derived.
    pub fn new(protocol: Protocol, message: Vec<u8>, limit: usize) -> Self {
        Self { protocol, message, limit, labels: Arc::default(), memory: RequestMemory::default() }
    }

    /// Sets the account to which the decoded data is charged.
    pub fn with_memory(self, memory: RequestMemory) -> Self {
        Self { memory, ..self }
    }

    /// Returns the size of the message in bytes.
    pub fn size(&self) -> usize {
        self.message.len()
    }

    /// Sets `labels` on every series, replacing existing labels with the same names.
    pub fn with_labels(self, labels: Arc<[(String, String)]>) -> Self {
        Self { labels, ..self }
    }

    /// Returns the protocol version of the message.
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Decodes and hashes up to [`GROUP_SERIES`] series at a time. Calls `visit` with each group and
    /// the position of its first series in the request. Returns the request-level metadata, which
    /// exists only in remote write 1.0.
    ///
    /// # Errors
    /// Fails if the message is malformed, the decoding budget is exceeded, a charge fails or
    /// `visit` fails.
    pub fn walk<'a>(
        &'a self,
        fingerprints: &TenantFingerprints,
        visit: impl FnMut(u32, &mut [RawSeries<'a>], &mut Budget) -> Result<(), DecodeError>,
    ) -> Result<Families, DecodeError> {
        self.walk_within(self.memory.clone(), fingerprints, visit)
    }

    fn walk_within<'a>(
        &'a self,
        memory: RequestMemory,
        fingerprints: &TenantFingerprints,
        visit: impl FnMut(u32, &mut [RawSeries<'a>], &mut Budget) -> Result<(), DecodeError>,
    ) -> Result<Families, DecodeError> {
        let length = self.message.len().max(self.limit.min(MIN_BUDGET_BASE));
        let step = (self.message.len() / 2).min(MAX_CHARGE_STEP);
        let mut budget = Budget::charging(length.saturating_mul(MAX_DECODED_RATIO), memory, step);
        let fingerprints = fingerprints.with_overrides(&self.labels);
        match self.protocol {
            Protocol::V1 => {
                let mut reader = v1::Reader::new(&self.message, fingerprints);
                self.visit_groups(&mut budget, |raw, budget| reader.next(raw, budget), visit)?;
                Ok(reader.take_metadata())
            }
            Protocol::V2 => {
                let mut reader = v2::Reader::new(&self.message, fingerprints, &mut budget)?;
                self.visit_groups(&mut budget, |raw, budget| reader.next(raw, budget), visit)?;
                Ok(Vec::new())
            }
        }
    }

    /// Calls `visit` with groups of the series that `next` reads.
    fn visit_groups<'a>(
        &'a self,
        budget: &mut Budget,
        mut next: impl FnMut(&mut RawSeries<'a>, &mut Budget) -> Result<bool, DecodeError>,
        mut visit: impl FnMut(u32, &mut [RawSeries<'a>], &mut Budget) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let mut group: Vec<_> =
            (0..GROUP_SERIES).map(|_| RawSeries::with_overrides(&self.labels)).collect();
        let mut first = 0;
        loop {
            let mut len = 0;
            while len < GROUP_SERIES && next(&mut group[len], budget)? {
                len += 1;
            }
            visit(first, &mut group[..len], budget)?;
            if len < GROUP_SERIES {
                return Ok(());
            }
            first += len as u32;
        }
    }

    /// Returns the labels of the series at the given positions. Series with invalid labels are
    /// omitted.
    ///
    /// # Errors
    /// Fails in the same cases as [`RawRequest::walk`].
    pub fn labels(
        &self,
        fingerprints: &TenantFingerprints,
        positions: &BTreeSet<u32>,
    ) -> Result<HashMap<u32, Pairs<'_>>, DecodeError> {
        let mut by_position = HashMap::with_capacity(positions.len());
        if positions.is_empty() {
            return Ok(by_position);
        }
        // The first walk has charged the samples, so only the labels are new.
        self.walk_within(RequestMemory::default(), fingerprints, |first, group, budget| {
            for (position, raw) in (first..).zip(group) {
                if positions.contains(&position)
                    && let Ok(pairs) = raw.labels(budget)?
                {
                    let text: usize = pairs.iter().map(|(n, value)| n.len() + value.len()).sum();
                    // The caller builds a label set and encodes a copy of it.
                    self.memory.charge(2 * text + size_of_val(&pairs[..]))?;
                    by_position.insert(position, pairs);
                }
            }
            Ok(())
        })?;
        Ok(by_position)
    }
}
