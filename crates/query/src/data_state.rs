//! Finds the times at which a cached query result is invalid, because a head has matching samples
//! or the blocks have changed.

use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use varve_model::rollup::Resolutions;
use varve_model::{Error, Matcher, TimeRange, TimeRanges};
use varve_promql::source::Selection;
use varve_wire::convert;

use crate::estimate::estimate_call;
use crate::seam::{self, SeamAction};
use crate::select::with_start;
use crate::{Session, ShippedDataKey};

/// Maximum number of selectors for which the heads are queried concurrently.
const MAX_CONCURRENT_SELECTORS: usize = 8;

/// The current state of the data that the selectors of a query read.
#[derive(Debug)]
pub struct DataState {
    /// The key of the blocks and deletions.
    pub key: Arc<ShippedDataKey>,
    /// The times at which results may differ from the results for the previous key.
    pub changed: TimeRanges,
    /// For each selection, the times at which results may depend on samples in a head.
    pub unshipped: Vec<TimeRanges>,
}

/// The samples that the heads have for one selector.
struct Unshipped {
    matchers: Arc<[Matcher]>,
    times: TimeRanges,
    released_at: u64,
}

impl Session {
    /// Returns the state of the data that `selections` read. `previous` must be an earlier key for
    /// the same selectors.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read or an ingester is unavailable.
    pub async fn data_state(
        self: &Arc<Self>,
        selections: &[Selection],
        previous: Option<&Arc<ShippedDataKey>>,
    ) -> Result<DataState, Error> {
        // pin the version before querying any head.
        let mut snapshot = self.pin().await?;
        let version = self.reader.catalog.settled_version(&snapshot);
        let calls: Vec<_> = distinct_reads(selections)
            .into_iter()
            .map(|(matchers, range)| self.unshipped(matchers, range, version))
            .collect();
        let heads: Vec<Unshipped> =
            stream::iter(calls).buffer_unordered(MAX_CONCURRENT_SELECTORS).try_collect().await?;
        let released_at = heads.iter().map(|head| head.released_at).max().unwrap_or(0);
        let released_at = released_at.max(self.released_by_expired_groups().await?);
        if let SeamAction::Repin(version) = seam::check(snapshot.version(), released_at) {
            let range = selections.iter().map(|one| one.range).reduce(TimeRange::hull);
            snapshot = self.repin_after_release(version, range.unwrap_or(TimeRange::ALL)).await?;
        }
        let key = ShippedDataKey::of(&snapshot, selections, previous).await?;
        let previous = previous.filter(|previous| !Arc::ptr_eq(previous, &key));
        let changed = previous.map(|previous| key.changes_since(previous)).unwrap_or_default();
        let unshipped = |selection: &Selection| {
            let heads = heads.iter().filter(|head| head.matchers == selection.matchers);
            let times: TimeRanges = heads.flat_map(|head| head.times.as_slice()).copied().collect();
            key.affected_by(&times)
        };
        Ok(DataState { unshipped: selections.iter().map(unshipped).collect(), changed, key })
    }

    /// Queries the heads for matching samples that are not in the blocks of catalog `version`.
    async fn unshipped(
        self: &Arc<Self>,
        matchers: Arc<[Matcher]>,
        range: TimeRange,
        version: u64,
    ) -> Result<Unshipped, Error> {
        let responses = self.query_heads(version, range, &estimate_call(&matchers)).await?;
        let released_at = responses.iter().map(|head| head.released_at).max().unwrap_or(0);
        let mut times = TimeRanges::EMPTY;
        for head in responses.iter().filter(|head| head.value.series > 0) {
            times =
                times.union(&head.value.times.as_ref().map_or(range.into(), convert::read_times));
        }
        Ok(Unshipped { matchers, times, released_at })
    }

    /// Adds `steps` to the number of steps that came from the results cache. They were computed
    /// from blocks of the given resolutions.
    pub fn reuse(&self, steps: u64, resolutions: Resolutions) {
        self.update_coverage(|coverage| {
            *coverage.cached_steps.get_or_insert(0) += steps;
            coverage.resolutions = coverage.resolutions.union(resolutions);
        });
    }
}

/// Returns the matchers and ranges of `selections`. Overlapping ranges with equal matchers are merged.
fn distinct_reads(selections: &[Selection]) -> Vec<(Arc<[Matcher]>, TimeRange)> {
    let mut reads: Vec<(Arc<[Matcher]>, TimeRange)> = Vec::new();
    for Selection { matchers, .. } in selections {
        if reads.iter().all(|(known, _)| known != matchers) {
            let same = selections.iter().filter(|other| other.matchers == *matchers);
            let times: TimeRanges = same.map(|other| with_start(other.range)).collect();
            reads.extend(times.as_slice().iter().map(|range| (Arc::clone(matchers), *range)));
        }
    }
    reads
}
