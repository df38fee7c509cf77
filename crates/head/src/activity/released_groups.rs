//! Keeps released series in the counts of their groups across a restart.
//!
//! The series files lack the labels of a released series if a seal had to free a full disk, or if
//! the series was handed over. The manifest therefore stores the [`group_hash`] of each limited group
//! of each series, which takes a few bytes regardless of the labels.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use parking_lot::RwLock;
use smallvec::SmallVec;
use varve_model::{METRIC_NAME, TenantId};

use crate::activity::SERIES_PER_LOCK;
use crate::activity::group_counts::group_hash;
use crate::state::State;

/// Bytes per entry of [`UnlabeledSeries`].
const ENTRY_BYTES: u64 = 64;

/// The sorted positions of each group's series in a list of released series, by [`group_hash`].
pub(crate) type ReleasedGroups = BTreeMap<u64, Vec<u64>>;

/// The groups of the released series that were loaded without their labels, by the hash of the series.
#[derive(Debug, Default)]
pub(crate) struct UnlabeledSeries(HashMap<u64, SmallVec<u64, 2>>);

impl UnlabeledSeries {
    /// Restores the result of [`collect`] for the same `hashes`.
    pub(crate) fn new(hashes: &[u64], groups: &ReleasedGroups) -> Self {
        let mut series = Self::default();
        for (group, positions) in groups {
            for hash in positions.iter().filter_map(|at| hashes.get(usize::try_from(*at).ok()?)) {
                series.0.entry(*hash).or_default().push(*group);
            }
        }
        series
    }

    /// Returns the hash and the groups of each series, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &[u64])> {
        self.0.iter().map(|(hash, groups)| (*hash, &groups[..]))
    }

    /// Removes a series and returns its groups.
    pub(super) fn remove(&mut self, hash: u64) -> Option<SmallVec<u64, 2>> {
        let groups = self.0.remove(&hash)?;
        self.0.shrink_to(2 * self.0.len());
        Some(groups)
    }

    /// Returns the memory of the entries, in bytes.
    pub(super) fn footprint(&self) -> u64 {
        ENTRY_BYTES * self.0.len() as u64
    }
}

/// Returns the groups of a tenant's released series in `hashes`, by metric name and by each of the
/// tenant's limited groupings. Holds the lock for a few series at a time.
pub(crate) fn collect(state: &RwLock<State>, id: &TenantId, hashes: &[u64]) -> ReleasedGroups {
    let mut groupings = state.read().groupings.get(id.as_str()).cloned().unwrap_or_default();
    groupings.push(vec![METRIC_NAME.to_owned()]);
    groupings.sort_unstable();
    groupings.dedup();
    let (mut groups, mut positions) = (ReleasedGroups::new(), 0..);
    for hashes in hashes.chunks(SERIES_PER_LOCK) {
        let state = state.read();
        let Some(active) = state.tenants.get(id).map(|tenant| &tenant.active) else { break };
        for (hash, position) in hashes.iter().zip(&mut positions) {
            let add = |group: u64| groups.entry(group).or_default().push(position);
            match active.labels_of_released(*hash) {
                Some(labels) => {
                    groupings
                        .iter()
                        .map(|by| group_hash(by, |name| labels.get(name)))
                        .for_each(add);
                }
                None => active.unlabeled.0.get(hash).into_iter().flatten().copied().for_each(add),
            }
        }
    }
    groups
}
