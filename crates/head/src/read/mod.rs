//! Reads of the head. This file has the exemplar and metadata reads, and the result type of all reads.

pub(crate) mod cardinality;
pub(crate) mod cut;
pub(crate) mod disk_use;
pub(crate) mod label_lookup;
pub(crate) mod label_sets;
pub(crate) mod select;
pub(crate) mod stats;

use std::collections::BTreeSet;
use std::sync::Arc;

use varve_model::{
    Exemplar, HashRange, Labels, Matcher, Metadata, TenantId, TimeRange, window_end,
};
use varve_runtime::memory::Lease;

use crate::chunk::Chunk;
use crate::chunk::kind::Kind;
use crate::index::dictionary::{Dictionary, Pairs};
use crate::series::Series;
use crate::series::buffer::Buffer;
use crate::series::exemplars::{self, ExemplarBuffer};
use crate::state::State;
use crate::state::windows::CutVisibility;
use crate::{HeadError, Result};

/// Copies of a result that exist while it is sent: decoded, as a message, and encoded.
const RESULT_COPIES: u64 = 3;

/// The result of a head read: the requested values, and the catalog version needed to read any
/// samples that the head has already dropped.
#[derive(Clone, Debug, PartialEq)]
pub struct HeadResult<T> {
    /// The highest catalog version that contains samples that the head has dropped. See
    /// [`crate::HeadRead::released_at`].
    pub released_at: u64,
    /// The requested values.
    pub values: Vec<T>,
}

/// A series with its exemplars, sorted by time.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesExemplars {
    /// The series' label set.
    pub labels: Labels,
    /// The exemplars, sorted by time.
    pub exemplars: Vec<Exemplar>,
}

/// The metadata of one metric family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FamilyMetadata {
    /// Name of the metric family.
    pub metric: String,
    /// Type, help text and unit. A family can appear several times, with the newest metadata last.
    pub metadata: Metadata,
}

impl<T> Default for HeadResult<T> {
    fn default() -> Self {
        Self { released_at: 0, values: Vec::new() }
    }
}

/// Returns whether a buffer's time span overlaps `range`.
fn buffer_overlaps(buffer: Option<&Arc<Buffer>>, range: &TimeRange) -> bool {
    let span = buffer.and_then(|b| b.span());
    span.is_some_and(|(min, max)| range.start < max && min <= range.end)
}

/// Returns whether a series may have samples in `range`.
pub(crate) fn overlaps(state: &State, series: &Series, range: &TimeRange) -> bool {
    if !state.releasing.is_empty() {
        // The series may have released chunks that the sweep has not dropped yet.
        let mut chunks = series.closed(&state.files).chain(series.buffers_before(u64::MAX));
        return chunks.any(|chunk| {
            let is_released = state.windows.is_released(chunk.window(), chunk.last_index);
            chunk.kind != Kind::Exemplar && chunk.overlaps(range) && !is_released
        });
    }
    let samples = |(kind, min, max): (Kind, i64, i64)| {
        kind != Kind::Exemplar && range.start < max && min <= range.end
    };
    // The open buffer ends with the newest sample, so the first check reads no other memory.
    series.open.is_some() && range.contains(series.newest)
        || buffer_overlaps(series.open.as_ref(), range)
        || buffer_overlaps(series.late(), range)
        || series.spans(&state.files).any(samples)
}

impl State {
    /// Takes a snapshot of the exemplars of matching series without decoding them.
    pub(crate) fn exemplars(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> ExemplarRead {
        let released = self.windows.in_blocks(tenant, 0);
        let Some(tenant) = self.tenants.get(tenant) else {
            let (series, dictionary) = Default::default();
            return ExemplarRead { released_at: 0, released, range, series, dictionary };
        };
        let select = |matchers: &Vec<Matcher>| tenant.select(matchers, HashRange::ALL);
        let references: BTreeSet<u64> = selectors.iter().flat_map(select).collect();
        let is_selected = |c: &Chunk| {
            c.kind == Kind::Exemplar
                && c.overlaps(&range)
                && !released.has(c.window(), c.last_index)
        };
        let series = references.iter().filter_map(|reference| tenant.series.get(*reference));
        let series = series
            .map(|s| (s, s.closed(&self.files).filter(is_selected).collect::<Vec<_>>()))
            .filter(|(s, chunks)| s.exemplars().is_some() || !chunks.is_empty())
            .map(|(s, chunks)| (s.record.pairs(), chunks, s.exemplars().cloned()));
        let (series, dictionary) = (series.collect(), tenant.index.dictionary().clone());
        ExemplarRead { released_at: tenant.released_at, released, range, series, dictionary }
    }

    pub(crate) fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
        limit: usize,
    ) -> HeadResult<FamilyMetadata> {
        let Some(tenant) = self.tenants.get(tenant) else { return HeadResult::default() };
        let families =
            tenant.metadata.iter().filter(|(name, _)| metric.is_none_or(|m| m == &***name));
        let limit = if limit == 0 { usize::MAX } else { limit };
        let values = families
            .take(limit)
            .flat_map(|(name, texts)| {
                let of =
                    |m: &Metadata| FamilyMetadata { metric: name.to_string(), metadata: m.clone() };
                texts.iter().map(of)
            })
            .collect();
        HeadResult { released_at: tenant.released_at, values }
    }
}

/// A snapshot of undecoded exemplars.
pub(crate) struct ExemplarRead {
    released_at: u64,
    /// The released cuts. Buffers may still hold their exemplars.
    released: CutVisibility,
    range: TimeRange,
    series: Vec<(Pairs, Vec<Chunk>, Option<Arc<ExemplarBuffer>>)>,
    dictionary: Dictionary,
}

impl ExemplarRead {
    /// Decodes the exemplars. Call this without holding the state lock.
    pub(crate) fn decode(self, memory: &Lease) -> Result<HeadResult<SeriesExemplars>> {
        let mut values = Vec::new();
        for (pairs, chunks, buffer) in self.series {
            let labels = self.dictionary.labels(&pairs);
            let mut exemplars: Vec<Exemplar> = Vec::new();
            if let Some(buffer) = buffer {
                let is_kept =
                    |e: &&Exemplar| !self.released.has(window_end(e.timestamp), buffer.last_index);
                exemplars.extend(buffer.items.iter().filter(is_kept).cloned());
            }
            for chunk in &chunks {
                exemplars.extend(chunk.decode_exemplars(|| labels.clone())?);
            }
            exemplars.retain(|e| self.range.contains(e.timestamp));
            exemplars::sort(&mut exemplars);
            if !exemplars.is_empty() {
                let sizes = exemplars.iter().map(|e| size_of::<Exemplar>() + e.labels.memory());
                let bytes = RESULT_COPIES * (labels.memory() + sizes.sum::<usize>()) as u64;
                memory.grow(bytes).map_err(HeadError::TooManyExemplars)?;
                values.push(SeriesExemplars { labels, exemplars });
            }
        }
        values.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        Ok(HeadResult { released_at: self.released_at, values })
    }
}
