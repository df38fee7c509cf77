//! Counts the active series of a tenant, in total and by group.
//!
//! A release removes every series that has no samples left. A deletion releases all samples of a
//! partition, so it also removes series that are still being written. Such a *released series* keeps
//! its place in the counts until it is written again or becomes inactive. Only its hash is stored.
//! After a deletion, its footprint also stays charged, so that new series cannot take its memory.

use hashbrown::HashMap;
use varve_model::{HashRange, Labels};

use crate::dictionary::Dictionary;
use crate::group_counts::GroupCounts;
use crate::hash_counts::HashCounts;
use crate::page_activity::INACTIVE;
use crate::series::Series;

/// Number of periods after the start of a deletion in which a release is attributed to it.
const DELETION_PERIODS: usize = 2;

/// The counts that a tenant's series limits are compared with.
#[derive(Debug, Default)]
pub(crate) struct ActiveCounts {
    hashes: HashCounts,
    /// The counts of each grouping that is in use.
    pub(crate) groupings: Vec<GroupCounts>,
    /// The recently released series, by [`Labels::hash64`].
    released: HashMap<u64, ReleasedSeries>,
    /// The sum of the footprints in `released`, in bytes.
    pub(crate) released_footprint: u64,
    /// The remaining periods in which released series keep their footprint.
    deletion_periods: usize,
}

#[derive(Clone, Copy, Debug)]
struct ReleasedSeries {
    /// The age of an active series, or the number of periods since an inactive series was released.
    age: u8,
    is_active: bool,
    /// The memory that stays charged for the return of an active series, in bytes.
    footprint: u32,
}

impl ActiveCounts {
    /// Returns the number of active series in `range`, in constant time. The result is an upper
    /// bound if the range has less than 1/256 of all hashes.
    pub(crate) fn series_in(&self, range: HashRange) -> u64 {
        self.hashes.get(range)
    }

    /// Returns the complete counts of the groups by the labels `by` in `range`, if they exist.
    pub(crate) fn grouping(&self, by: &[String], range: HashRange) -> Option<&GroupCounts> {
        let grouping = self.groupings.iter().find(|grouping| grouping.is_for(by, range))?;
        grouping.mark_used();
        grouping.is_complete().then_some(grouping)
    }

    /// Records that `series` has become active or inactive.
    pub(crate) fn update(&mut self, series: &Series, dictionary: &Dictionary, is_active: bool) {
        match is_active {
            true => self.hashes.add(series.first_hash()),
            false => self.hashes.remove(series.first_hash()),
        }
        for grouping in &mut self.groupings {
            grouping.update(series, dictionary, is_active);
        }
    }

    /// Records that a deletion of any tenant's series is about to release the head's samples.
    pub(crate) fn start_deletion(&mut self) {
        self.deletion_periods = DELETION_PERIODS;
    }

    /// Records that the head has removed a series of the given age, which has freed `footprint` bytes.
    pub(crate) fn add_released(&mut self, labels: &Labels, age: usize, footprint: u64) {
        let (hash, is_active) = (labels.hash64(), age < INACTIVE);
        let footprint = if self.deletion_periods > 0 { footprint } else { 0 };
        let footprint = u32::try_from(footprint).unwrap_or(u32::MAX);
        if !is_active {
            self.restore_released(hash, false);
        } else if self
            .insert_released(hash, ReleasedSeries { age: age as u8, is_active, footprint })
        {
            self.groupings.iter_mut().for_each(|g| g.update_released(labels, hash, age, 1));
        }
    }

    /// Records a released series of which only the hash is known. It is not counted in its groups.
    pub(crate) fn restore_released(&mut self, hash: u64, is_active: bool) {
        self.insert_released(hash, ReleasedSeries { age: 0, is_active, footprint: 0 });
    }

    /// Records a released series in the totals. Returns whether its hash is new.
    fn insert_released(&mut self, hash: u64, series: ReleasedSeries) -> bool {
        let is_new = self.released.try_insert(hash, series).is_ok();
        if is_new && series.is_active {
            self.hashes.add(hash);
            self.released_footprint += u64::from(series.footprint);
        }
        is_new
    }

    /// Removes the record of a released series that the head creates again. `hash` is its
    /// [`Labels::hash64`].
    pub(crate) fn remove_released(&mut self, labels: &Labels, hash: u64) {
        if let Some(ReleasedSeries { age, is_active: true, footprint }) =
            self.released.remove(&hash)
        {
            self.hashes.remove(hash);
            self.released_footprint -= u64::from(footprint);
            self.groupings.iter_mut().for_each(|g| g.update_released(labels, hash, age.into(), -1));
        }
    }

    /// Returns whether a released series is active, or `None` if it was not released recently.
    pub(crate) fn is_released_active(&self, labels: &Labels) -> Option<bool> {
        self.find_released(labels).map(|series| series.is_active)
    }

    /// Returns the bytes that stay charged for a released series, or 0.
    pub(crate) fn released_footprint_of(&self, labels: &Labels) -> u64 {
        self.find_released(labels).map_or(0, |series| series.footprint.into())
    }

    fn find_released(&self, labels: &Labels) -> Option<&ReleasedSeries> {
        if self.released.is_empty() {
            return None;
        }
        self.released.get(&labels.hash64())
    }

    /// Returns the sorted hashes of the released series that are active, or that are inactive.
    pub(crate) fn released(&self, is_active: bool) -> Vec<u64> {
        let matching = self.released.iter().filter(|(_, series)| series.is_active == is_active);
        let mut hashes: Vec<u64> = matching.map(|(hash, _)| *hash).collect();
        hashes.sort_unstable();
        hashes
    }

    /// Adds `periods` to the ages of the released series, and drops the unused groupings.
    pub(crate) fn advance(&mut self, periods: usize) {
        self.released.retain(|hash, series| {
            series.age += periods.min(INACTIVE) as u8;
            let has_expired = usize::from(series.age) >= INACTIVE;
            if has_expired && series.is_active {
                self.hashes.remove(*hash);
                self.released_footprint -= u64::from(series.footprint);
            }
            !has_expired
        });
        self.released.shrink_to_fit();
        self.deletion_periods = self.deletion_periods.saturating_sub(periods);
        self.groupings.retain_mut(|grouping| grouping.advance(periods));
    }
}
