//! Storage usage of series in a time range, grouped by the values of one label.
//!
//! The ingesters count the series, and the counts are added, if each series is in only one place.
//! This is the case if no block has to be read and the partitions have disjoint hash ranges.
//! Otherwise, every source returns the hashes of its series, so that each series is counted once.
//!
//! Sample and byte counts are always summed, because each sample is either in a block or in a head.
//! There is one exception. If a head drops shipped samples during the read, the blocks are read
//! again at a newer catalog version. Samples that another head has already returned may then be
//! counted twice.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{FutureExt, TryFutureExt, future};
use parking_lot::Mutex;
use varve_block::Estimate;
use varve_model::{Error, HashRange, METRIC_NAME, Matcher, TimeRange};
use varve_promql::source::{MemoryBudget, OverBudget, Reservation};
use varve_wire::{convert, v1};

use crate::Session;
use crate::block_request::Purpose;
use crate::fan_out::{SourceCall, SourceResponse};
use crate::peer::Peer;

/// Maximum memory per series hash, in bytes, including unused table capacity.
const BYTES_PER_HASH: usize = 24;
/// Memory overhead of an entry, in addition to its label value.
const BYTES_PER_ENTRY: usize = 96;

/// Storage usage by label value. Series without the label are listed under the empty value.
pub struct Usage {
    /// The approximate numbers of series, samples and bytes for each label value.
    pub by_value: HashMap<String, Estimate>,
    _charge: Reservation,
}

impl Usage {
    fn new(budget: &Arc<dyn MemoryBudget>) -> Result<Self, OverBudget> {
        Ok(Self { by_value: HashMap::new(), _charge: Reservation::new(budget, 0)? })
    }

    fn add(&mut self, value: String, more: Estimate) -> Result<(), OverBudget> {
        if let Some(known) = self.by_value.get_mut(&value) {
            *known += more;
            return Ok(());
        }
        self._charge.grow(value.len() + BYTES_PER_ENTRY)?;
        self.by_value.insert(value, more);
        Ok(())
    }
}

/// The response of one source.
struct SourceUsage {
    /// The usage, without the series whose hashes the source returned.
    usage: Usage,
    /// The hash ranges of the source's partitions.
    hash_ranges: Vec<v1::HashRange>,
}

/// The series whose hashes any source has returned.
///
/// All sources share this state, and a series is counted when a source first returns it. Reading a
/// source again therefore does not count its series twice.
struct SeenSeries {
    hashes: HashSet<u64, foldhash::fast::RandomState>,
    charge: Reservation,
    /// The number of series by label value.
    counts: Usage,
}

impl SeenSeries {
    fn new(budget: &Arc<dyn MemoryBudget>) -> Result<Arc<Mutex<Self>>, OverBudget> {
        let (charge, counts) = (Reservation::new(budget, 0)?, Usage::new(budget)?);
        Ok(Arc::new(Mutex::new(Self { hashes: HashSet::default(), charge, counts })))
    }

    /// Counts the new series among `hashes` for the label value `value`.
    fn add(&mut self, value: &str, mut hashes: Vec<u64>) -> Result<(), OverBudget> {
        hashes.retain(|hash| !self.hashes.contains(hash));
        if hashes.is_empty() {
            return Ok(());
        }
        self.charge.grow(hashes.len() * BYTES_PER_HASH)?;
        let series = hashes.into_iter().filter(|hash| self.hashes.insert(*hash)).count() as u64;
        self.counts.add(value.to_owned(), Estimate { series, ..Estimate::default() })
    }
}

impl Session {
    /// Returns the storage usage of the matching series that have samples in `range`, grouped by
    /// the values of label `by`.
    ///
    /// # Errors
    /// Fails if a source fails or the series do not fit in the memory budget.
    pub async fn usage(
        self: &Arc<Self>,
        matchers: &[Matcher],
        range: TimeRange,
        by: &str,
    ) -> Result<Usage, Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let seen = SeenSeries::new(&budget)?;
        let call = |count_only| usage_call((matchers, by, count_only), &budget, &seen);
        let parts = match self.count_in_heads(matchers, range, call(true)).await? {
            Some(parts) => parts,
            None => self.gather(range, matchers, Purpose::Usage, call(false)).await?,
        };
        let mut all = std::mem::replace(&mut seen.lock().counts, Usage::new(&budget)?);
        for (value, estimate) in parts.into_iter().flat_map(|part| part.usage.by_value) {
            all.add(value, estimate)?;
        }
        Ok(all)
    }

    /// Sends `count` to the ingesters. Returns `None` if a series may be in several places.
    async fn count_in_heads(
        self: &Arc<Self>,
        matchers: &[Matcher],
        range: TimeRange,
        count: SourceCall<SourceUsage>,
    ) -> Result<Option<Vec<SourceUsage>>, Error> {
        let has_blocks = Arc::new(AtomicBool::new(false));
        let is_abandoned = Arc::clone(&has_blocks);
        let call: SourceCall<Option<SourceUsage>> = Arc::new(move |peer, scope| {
            // The counts are useless once a block has to be read, so no further source is called.
            is_abandoned.fetch_or(!scope.blocks.is_empty(), Ordering::Relaxed);
            if is_abandoned.load(Ordering::Relaxed) {
                return future::ok(SourceResponse { released_at: 0, value: None }).boxed();
            }
            let wrap = |SourceResponse { released_at, value }| SourceResponse {
                released_at,
                value: Some(value),
            };
            count(peer, scope).map_ok(wrap).boxed()
        });
        let parts = self.gather(range, matchers, Purpose::Usage, call).await?;
        let parts: Vec<SourceUsage> = parts.into_iter().flatten().collect();
        let is_exact = !has_blocks.load(Ordering::Relaxed)
            && are_disjoint(parts.iter().flat_map(|part| &part.hash_ranges));
        Ok(is_exact.then_some(parts))
    }

    /// Returns the number of distinct series in `hashes` that the heads hold, by metric name.
    pub(crate) async fn distinct_head_series(
        self: &Arc<Self>,
        hashes: HashRange,
    ) -> Result<Usage, Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let seen = SeenSeries::new(&budget)?;
        let usage = usage_call((&[], METRIC_NAME, false), &budget, &seen);
        let call: SourceCall<SourceUsage> = Arc::new(move |peer, scope| {
            usage(peer, v1::Scope { hash_range: convert::hash_range(hashes), ..scope })
        });
        self.query_heads(0, TimeRange::ALL, &call).await?;
        let counts = std::mem::replace(&mut seen.lock().counts, Usage::new(&budget)?);
        Ok(counts)
    }
}

/// Returns whether no two of the ranges have a hash in common. An invalid range counts as the range
/// of all hashes.
pub(crate) fn are_disjoint<'a>(ranges: impl Iterator<Item = &'a v1::HashRange>) -> bool {
    let read = |range: &v1::HashRange| convert::read_hash_range(Some(*range)).unwrap_or_default();
    let mut ranges: Vec<HashRange> = ranges.map(read).collect();
    ranges.sort_unstable();
    ranges.is_sorted_by(|a, b| a.last() < b.first())
}

/// Returns the call that requests the usage of a source. The call adds series hashes to `seen`.
fn usage_call(
    (matchers, by, count_only): (&[Matcher], &str, bool),
    budget: &Arc<dyn MemoryBudget>,
    seen: &Arc<Mutex<SeenSeries>>,
) -> SourceCall<SourceUsage> {
    let (matchers, by) = (convert::matchers(matchers), by.to_owned());
    let (budget, seen) = (Arc::clone(budget), Arc::clone(seen));
    Arc::new(move |Peer { mut client, call_timeout, .. }, scope| {
        let (scope, matchers, by) = (Some(scope), matchers.clone(), by.clone());
        let request = v1::UsageRequest { scope, matchers, by, count_only };
        let (budget, seen) = (Arc::clone(&budget), Arc::clone(&seen));
        Box::pin(async move {
            let failed = |s| varve_wire::status::error("usage", &s);
            let response = call_timeout.wait(client.usage(request).map_err(failed)).await?;
            let (mut frames, mut released_at) = (response.into_inner(), 0);
            let mut found = SourceUsage { usage: Usage::new(&budget)?, hash_ranges: Vec::new() };
            while let Some(frame) = call_timeout.wait(frames.message().map_err(failed)).await? {
                released_at = released_at.max(frame.header.map_or(0, |h| h.released_at));
                found.hash_ranges.extend(frame.hash_ranges);
                let size =
                    |v: &v1::ValueUsage| BYTES_PER_ENTRY + v.value.len() + 8 * v.series.len();
                let _held = Reservation::new(&budget, frame.values.iter().map(size).sum())?;
                for v1::ValueUsage { value, series, samples, bytes, counted_series } in frame.values
                {
                    seen.lock().add(&value, series)?;
                    found.usage.add(value, Estimate { series: counted_series, samples, bytes })?;
                }
            }
            Ok(SourceResponse { released_at, value: found })
        })
    })
}
