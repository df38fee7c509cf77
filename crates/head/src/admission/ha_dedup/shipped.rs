//! Finds the samples of a batch whose originals may be in shipped blocks or in another head.
//!
//! This happens if a server lags so far that the head has released the time of its samples, or if
//! the series has moved to this head since then and its [`SeriesEnd`] is not enough.

use std::collections::HashMap;

use futures::future::BoxFuture;
use parking_lot::RwLock;
use varve_block::ha::{NEIGHBORS, Point};
use varve_block::{EncodedChunk, EncodedSeries};
use varve_model::{Labels, TenantId, TimeRange, WINDOW_MS};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::lookup::find_group;
use super::summaries::SummaryKey;
use super::{HaDeduplicator, HaSender, SeriesEnd, points};
use crate::Result;
use crate::admission::skipped::SkippedSeries;
use crate::chunk::kind::Kind;
use crate::chunk::sealed::Files;
use crate::index::hash::label_hash;
use crate::series::Series;
use crate::series::buffer::Buffer;
use crate::series::prefetch::GROUP_SERIES;
use crate::state::State;
use crate::state::tenant::Tenant;

/// Maximum distance between a sample and a block that may hold its original, in milliseconds.
const MAX_ORIGINAL_DISTANCE_MS: i64 = 5 * 60_000;

/// Shipped chunks by the label hash of their series.
pub(super) type ShippedChunks = HashMap<u64, Vec<EncodedChunk>>;

/// Access to the samples of a partition that are stored in blocks or in earlier heads.
pub trait ShippedSamples: Sync {
    /// Returns the time, in milliseconds since the Unix epoch, up to which a sample may be a
    /// duplicate of a sample that an earlier head of its series has stored.
    fn earlier_heads_until(&self) -> i64;

    /// Returns the chunks of the requested series in and around the requested range. A series may
    /// appear more than once. The result is incomplete if blocks cannot be read in time.
    ///
    /// # Errors
    /// [`crate::HeadError::HaReadsBusy`] if the samples can be read later.
    fn read(&self, query: ShippedQuery) -> BoxFuture<'_, Result<Vec<EncodedSeries>>>;

    /// Returns a future that waits until the head has the tenant's series from all other heads, or
    /// `None` if there are no other heads. Until then, a series that seems new may be a moved series.
    /// The future fails with [`crate::HeadError::HandoverPending`] if no series may be refused yet.
    fn pending_handover(&self) -> Option<BoxFuture<'_, Result<()>>> {
        None
    }
}

/// A request for shipped samples.
#[derive(Debug)]
pub struct ShippedQuery {
    /// The tenant that owns the series.
    pub tenant: TenantId,
    /// The label sets of the series, without repetitions.
    pub series: Vec<Labels>,
    /// Number of leading items of `series` that the head has, has released or has received in a
    /// handover. The other series seem new.
    pub known: usize,
    /// The time range that may hold originals. Nothing needs to be read if all blocks end before it.
    pub range: TimeRange,
    /// The catalog version that contains all samples that the head has released.
    pub released_at: u64,
}

impl HaDeduplicator {
    /// Returns the request for the shipped samples that are needed to deduplicate `batch`, if any.
    pub(super) fn shipped_query(
        &self,
        state: &RwLock<State>,
        sender: HaSender<'_>,
        batch: &WriteBatch,
        skipped: &SkippedSeries,
    ) -> Option<ShippedQuery> {
        let tenants = self.tenants.lock();
        let (state, failures) = (state.read(), self.sequencer.failures());
        let ha = tenants.get(&batch.tenant).filter(|ha| ha.is_current(state.term, failures));
        let id = sender.server;
        let server = ha.and_then(|ha| ha.numbers.by_server.get(&id)).map_or(u16::MAX, |n| *n);
        let tenant = state.tenants.get(&batch.tenant);
        let released_until = released_until(tenant);
        let until = released_until.max(sender.shipped.earlier_heads_until());
        let (mut wanted, mut first, mut last) = (HashMap::new(), i64::MAX, i64::MIN);
        let is_recent = |sent: &BatchSeries| times(sent).all(|time| time > until);
        let summaries = ha.map(|ha| &ha.summaries);
        let groups = (0..).step_by(GROUP_SERIES).zip(batch.series.chunks(GROUP_SERIES));
        let groups = groups.filter(|(_, group)| !group.iter().all(is_recent));
        let candidates = groups.flat_map(|(position, group)| {
            (position..).zip(group).zip(find_group(tenant, summaries, group))
        });
        for ((position, sent), found) in candidates {
            if is_recent(sent) || skipped.get(position).is_some() {
                continue;
            }
            let Some((hash, series)) = found else { continue };
            let summary = summaries.and_then(|all| all.get(SummaryKey::new(hash, series)));
            let lacks = |time: i64| series.is_none_or(|s| !has_neighbors(s, &state.files, time));
            let summary = summary.filter(|s| s.newest() != i64::MIN);
            // In a released window, the head may have only the samples that filled gaps.
            let needs_blocks = |sample @ Point { time, .. }: Point| match summary {
                _ if time > until => false,
                // Blocks may continue the series after a gap that is longer than the last read.
                Some(known)
                    if time.div_euclid(WINDOW_MS) > known.newest().div_euclid(WINDOW_MS) =>
                {
                    true
                }
                Some(known) if !known.needs_history(server, sample) => false,
                Some(known) if time > known.newest() => lacks(known.newest()),
                Some(_) => time <= released_until || lacks(time),
                None if time <= released_until => true,
                None => match series {
                    Some(series) => lacks(time.min(series.newest)),
                    None => !SeriesEnd::of(tenant, &sent.id).is_some_and(|e| e.decides(id, sample)),
                },
            };
            // A read can replace the summary, so it must also cover the samples that the summary
            // would have decided.
            for time in times(sent).filter(|time| *time <= until) {
                (first, last) = (first.min(time), last.max(time));
            }
            if points(sent).any(needs_blocks) {
                let is_known = series.is_some() || SeriesEnd::of(tenant, &sent.id).is_some();
                wanted.entry(hash).or_insert_with(|| match &sent.id {
                    SeriesId::New(labels) => (is_known, labels.clone()),
                    SeriesId::Known(known) => {
                        (true, tenant.map_or_else(Labels::empty, |t| t.labels(*known)))
                    }
                });
            }
        }
        let (known, new): (Vec<_>, Vec<_>) = wanted.into_values().partition(|(known, _)| *known);
        (known.len() + new.len() > 0).then(|| ShippedQuery {
            tenant: batch.tenant.clone(),
            known: known.len(),
            series: known.into_iter().chain(new).map(|(_, labels)| labels).collect(),
            released_at: tenant.map_or(0, |tenant| tenant.released_at),
            range: TimeRange::between(
                first.saturating_sub(MAX_ORIGINAL_DISTANCE_MS),
                last.saturating_add(MAX_ORIGINAL_DISTANCE_MS),
            ),
        })
    }
}

/// Returns the time up to which a sample may be a duplicate of a sample that the head has released.
pub(super) fn released_until(tenant: Option<&Tenant>) -> i64 {
    let released = tenant.into_iter().flat_map(|tenant| &tenant.released_cuts);
    released
        .map(|(window_end, _)| window_end.saturating_add(MAX_ORIGINAL_DISTANCE_MS))
        .fold(i64::MIN, i64::max)
}

/// Groups the result of [`ShippedSamples::read`] by series.
pub(super) fn by_hash(shipped: Vec<EncodedSeries>) -> ShippedChunks {
    let mut chunks = ShippedChunks::new();
    for series in shipped {
        chunks.entry(label_hash(&series.labels)).or_default().extend(series.chunks);
    }
    chunks
}

/// Returns the timestamps of a series' float and histogram samples.
fn times(series: &BatchSeries) -> impl Iterator<Item = i64> + '_ {
    series.floats.iter().map(|s| s.time).chain(series.histograms.iter().map(|s| s.time))
}

/// Returns whether the open buffer or a chunk spans `time`, and the series has enough samples to
/// estimate its interval.
fn has_neighbors(series: &Series, files: &Files, time: i64) -> bool {
    let open = series.open.as_deref();
    let is_spanned =
        open.and_then(Buffer::span).is_some_and(|(min, max)| (min..=max).contains(&time))
            || series.chunks_at(files, time).next().is_some();
    let closed = series.closed(files).filter(|chunk| chunk.kind != Kind::Exemplar);
    let mut counts =
        open.map(Buffer::len).into_iter().chain(closed.map(|chunk| chunk.count as usize));
    let mut total = 0;
    is_spanned
        && counts.any(|count| {
            total += count;
            total >= NEIGHBORS
        })
}
