//! Cache keys for query results that are computed only from blocks. Comparing two keys shows the
//! time ranges in which the blocks or the active deletions have changed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};

use varve_bucket::Snapshot;
use varve_model::rollup::Resolution;
use varve_model::{DAY_MS, Error, TimeRange, TimeRanges};
use varve_promql::source::Selection;

use crate::error;
use crate::select::with_start;

/// A summary of the blocks and deletions that the selectors of a query read, by time range.
#[derive(Debug)]
pub struct ShippedDataKey {
    /// The summarized snapshot. Its version number could be reused after a rollback.
    snapshot: Weak<Snapshot>,
    /// The summarized days.
    days: TimeRanges,
    /// A hash of all blocks and deletions that have the same time range.
    hashes: BTreeMap<TimeRange, u64>,
    raw_horizon: i64,
    /// The days in which results may be approximated from rollups.
    approximated: TimeRanges,
}

impl ShippedDataKey {
    /// Returns the key for `selections`. `previous` must be a key for the same selectors, and is
    /// returned if it already summarizes their days in `snapshot`.
    pub(crate) async fn of(
        snapshot: &Arc<Snapshot>,
        selections: &[Selection],
        previous: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, Error> {
        let days: TimeRanges =
            selections.iter().map(|one| with_start(one.range).whole(DAY_MS)).collect();
        let weak = Arc::downgrade(snapshot);
        let is_current =
            |key: &&Arc<Self>| key.snapshot.ptr_eq(&weak) && key.days.intersection(&days) == days;
        if let Some(previous) = previous.filter(is_current) {
            return Ok(Arc::clone(previous));
        }
        let raw_horizon = snapshot.raw_horizon();
        let allows_estimates = selections.iter().any(|one| one.rollups.allows_estimates);
        let (mut hashes, mut approximated) = (BTreeMap::<_, u64>::new(), Vec::new());
        let mut add = |range: TimeRange, hash: u64| {
            if days.overlaps(range) {
                let sum = hashes.entry(range).or_default();
                *sum = sum.wrapping_add(hash);
            }
        };
        for range in days.as_slice() {
            let blocks = snapshot.blocks(*range).await.map_err(error::catalog)?;
            // A block that also overlaps an earlier range has already been added.
            let earlier = days.intersection(&TimeRange::new(i64::MIN, range.start).into());
            for block in blocks.iter().filter(|block| !earlier.overlaps(block.range)) {
                let (is_raw, is_usable) =
                    (block.resolution == 0, block.quarantine_reason.is_none());
                let hash = hash((block.id, is_usable, block.data_version, block.source_version));
                if allows_estimates || block.range.start < raw_horizon || block.is_imported_rollup()
                {
                    // Any block can change the resolution of its range, and thus an approximation.
                    add(block.range, hash);
                    approximated.extend((!is_raw).then(|| block.range.whole(DAY_MS)));
                } else if selections.iter().any(|one| block.matches_names(&one.matchers)) {
                    // Rounding lets the blocks of all partitions share one hash.
                    let span = block.span().whole(Resolution::FiveMinutes.ms());
                    add(if is_raw { span } else { block.range }, hash);
                }
            }
        }
        for listed in snapshot.deletions() {
            if selections.iter().any(|one| listed.deletion.may_match(&one.matchers)) {
                add(listed.deletion.range, hash((listed.id, listed.deletion.version)));
            }
        }
        let approximated = approximated.into_iter().collect();
        Ok(Arc::new(Self { snapshot: weak, days, hashes, raw_horizon, approximated }))
    }

    /// Returns the times at which results for this key may differ from results for `previous`.
    /// Only the days that both keys summarize are compared.
    pub(crate) fn changes_since(&self, previous: &Self) -> TimeRanges {
        let mut changes = Vec::new();
        for (one, other) in [(self, previous), (previous, self)] {
            let differs =
                |&(range, hash): &(&TimeRange, &u64)| other.hashes.get(range) != Some(hash);
            changes.extend(one.hashes.iter().filter(differs).map(|(range, _)| *range));
            changes.push(TimeRange::new(one.raw_horizon, other.raw_horizon));
        }
        let common = self.days.intersection(&previous.days);
        previous
            .affected_by(&self.affected_by(&common.intersection(&changes.into_iter().collect())))
    }

    /// Returns the times at which results may change if the samples at `times` change.
    ///
    /// An approximation reads whole rollup windows. A late sample also switches a whole row of its
    /// series to raw samples, and a row covers up to one day.
    pub(crate) fn affected_by(&self, times: &TimeRanges) -> TimeRanges {
        let approximated = times.intersection(&self.approximated);
        times.union(&approximated.as_slice().iter().map(|range| range.whole(DAY_MS)).collect())
    }

    /// Returns the approximate memory size of the key, in bytes.
    pub fn memory(&self) -> usize {
        // The nodes of a B-tree are at least half full.
        let hashes = 2 * self.hashes.len() * size_of::<(TimeRange, u64)>();
        let ranges = size_of_val(self.days.as_slice()) + size_of_val(self.approximated.as_slice());
        size_of::<Self>() + size_of::<Snapshot>() + hashes + ranges
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
