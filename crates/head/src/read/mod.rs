//! Reads of the head. This file has the exemplar and metadata reads, and the result type of all reads.

pub(crate) mod cardinality;
pub(crate) mod cut;
pub(crate) mod disk_use;
pub(crate) mod label_lookup;
pub(crate) mod label_sets;
pub(crate) mod matching;
pub(crate) mod select;
pub(crate) mod stats;
pub(crate) mod tenant_reader;

use std::sync::Arc;

use parking_lot::RwLock;
use varve_model::{
    Exemplar, HashRange, Labels, Matcher, Metadata, TenantId, TimeRange, window_end,
};
use varve_runtime::memory::Lease;

use crate::chunk::Chunk;
use crate::chunk::kind::Kind;
use crate::index::dictionary::{Dictionary, Pairs};
use crate::index::entries_after;
use crate::read::tenant_reader::{ITEMS_PER_READ, TenantReader};
use crate::series::Series;
use crate::series::buffer::Buffer;
use crate::series::exemplars::{self, ExemplarBuffer};
use crate::state::State;
use crate::state::tenant::Tenant;
use crate::state::windows::CutVisibility;
use crate::{HeadError, Result};

/// Copies of a result that exist while it is sent: decoded, as a message, and encoded.
const RESULT_COPIES: u64 = 3;
/// Number of series whose exemplars are copied per lock acquisition.
const SERIES_PER_EXEMPLAR_READ: usize = 8 * ITEMS_PER_READ;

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

impl TenantReader<'_> {
    /// Returns the exemplars in `range` of the series that match any selector, sorted by labels.
    pub(crate) fn exemplars(
        &mut self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        memory: &Lease,
    ) -> Result<HeadResult<SeriesExemplars>> {
        let mut references = Vec::new();
        for matchers in selectors {
            references.append(&mut self.select(matchers, HashRange::ALL)?);
            self.unlock_for(references.len());
            // The stable sort only merges the two runs.
            references.sort();
            references.dedup();
        }
        let (id, mut values) = (self.id, Vec::new());
        for references in references.chunks(SERIES_PER_EXEMPLAR_READ) {
            let read = self.read(|state, tenant, _| {
                Some(state.exemplars(tenant, state.windows.in_blocks(id, 0), references, range))
            })?;
            self.unlock();
            read.map_or(Ok(()), |read| read.decode(memory, &mut values))?;
        }
        let released_at = self.read(|_, tenant, _| tenant.released_at)?;
        self.unlock();
        values.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        Ok(HeadResult { released_at, values })
    }
}

impl State {
    /// Takes a snapshot of the exemplars of some series without decoding them.
    fn exemplars(
        &self,
        tenant: &Tenant,
        released: CutVisibility,
        references: &[u64],
        range: TimeRange,
    ) -> ExemplarRead {
        let is_selected = |c: &Chunk| {
            c.kind == Kind::Exemplar
                && c.overlaps(&range)
                && !released.has(c.window(), c.last_index)
        };
        let series = tenant
            .series
            .get_all(references)
            .map(|s| (s, s.closed(&self.files).filter(is_selected).collect::<Vec<_>>()))
            .filter(|(s, chunks)| s.exemplars().is_some() || !chunks.is_empty())
            .map(|(s, chunks)| (s.record.pairs(), chunks, s.exemplars().cloned()));
        let (series, dictionary) = (series.collect(), tenant.index.dictionary().clone());
        ExemplarRead { released, range, series, dictionary }
    }
}

/// Returns the metadata of at most `limit` families, optionally only of `metric`. Holds the lock for a
/// few families at a time.
pub(crate) fn metadata(
    state: &RwLock<State>,
    tenant: &TenantId,
    metric: Option<&str>,
    mut limit: usize,
) -> HeadResult<FamilyMetadata> {
    let (mut result, mut after) = (HeadResult::default(), None::<Arc<str>>);
    loop {
        let state = state.read();
        let Some(Tenant { metadata, released_at, .. }) = state.tenants.get(tenant) else {
            return result;
        };
        let count = limit.min(ITEMS_PER_READ);
        let families: Vec<_> = match (metric, &after) {
            (Some(metric), _) => metadata.get_key_value(metric).into_iter().collect(),
            (None, Some(after)) => entries_after(metadata, after).take(count).collect(),
            (None, None) => metadata.iter().take(count).collect(),
        };
        for (name, texts) in &families {
            let of =
                |m: &Metadata| FamilyMetadata { metric: name.to_string(), metadata: m.clone() };
            result.values.extend(texts.iter().map(of));
        }
        result.released_at = *released_at;
        if families.len() < ITEMS_PER_READ {
            return result;
        }
        limit -= count;
        after = families.last().map(|(name, _)| Arc::clone(name));
    }
}

/// A snapshot of undecoded exemplars.
struct ExemplarRead {
    /// The released cuts. Buffers may still hold their exemplars.
    released: CutVisibility,
    range: TimeRange,
    series: Vec<(Pairs, Vec<Chunk>, Option<Arc<ExemplarBuffer>>)>,
    dictionary: Dictionary,
}

impl ExemplarRead {
    /// Decodes the exemplars and appends them to `values`. Call this without holding the state lock.
    fn decode(self, memory: &Lease, values: &mut Vec<SeriesExemplars>) -> Result<()> {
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
        Ok(())
    }
}
