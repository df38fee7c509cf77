//! Counts the active series of a tenant, in total and by group.
//!
//! A release removes every series that has no samples left. A deletion releases all samples of a
//! partition, so it also removes series that are still being written. Such a *released series* keeps
//! its place in the counts until it is written again or becomes inactive. It also keeps its labels,
//! which a new grouping and a later deletion need, also in the series files. After a deletion, its
//! whole footprint stays charged, so that new series cannot take its memory.
//!
//! A series that another head has handed over is recorded like a released series.

use std::num::NonZeroU64;

use hashbrown::HashMap;
use varve_model::{HashRange, Labels};

use crate::activity::EndedSeries;
use crate::activity::ended::EndedHashes;
use crate::activity::group_counts::GroupCounts;
use crate::activity::page::INACTIVE;
use crate::activity::released_groups::UnlabeledSeries;
use crate::index::dictionary::{Dictionary, Pair};
use crate::index::hash_counts::HashCounts;
use crate::index::shared_labels::{PairKeys, SharedLabels, SharedPairs};
use crate::series::Series;
use crate::series::end::SeriesEnd;
use crate::series::writer::Writer;
use crate::state::footprint;
use crate::{MovedSeries, SeriesOrigin};

/// Number of periods after the start of a deletion in which a release is attributed to it.
const DELETION_PERIODS: usize = 2;
/// Distance from the tenant's newest sample at which a released series has ended, in milliseconds.
/// During a backlog, series end much faster than their ages advance.
const MAX_LAG_MS: i64 = 30 * 60_000;

/// The counts that a tenant's series limits are compared with.
#[derive(Debug, Default)]
pub(crate) struct ActiveCounts {
    hashes: HashCounts,
    /// The counts of each grouping that is in use.
    pub(crate) groupings: Vec<GroupCounts>,
    /// The active released series, by [`Labels::hash64`].
    released: HashMap<u64, ReleasedSeries>,
    /// The number of series in `released` by hash range.
    released_hashes: HashCounts,
    /// The groups of the series in `released` that were loaded without their labels.
    pub(crate) unlabeled: UnlabeledSeries,
    ended: EndedHashes,
    /// The label pairs of `released`.
    released_pairs: SharedPairs,
    /// The sum of the footprints in `released`, in bytes.
    released_footprint: u64,
    /// The remaining periods in which released series keep their footprint.
    deletion_periods: usize,
}

/// An active series that a head has removed or handed over.
pub(crate) struct RemovedSeries {
    pub(crate) labels: Labels,
    pub(crate) age: usize,
    pub(crate) end: SeriesEnd,
    /// The footprint that the removal has freed, in bytes.
    pub(crate) footprint: u64,
    /// The part of `footprint` for names and pairs.
    pub(crate) of_pairs: u64,
}

#[derive(Debug, Default)]
struct ReleasedSeries {
    age: u8,
    /// The memory that stays charged, in bytes.
    footprint: u32,
    /// Whether the series is expected to return, because a deletion or a handover made the record.
    is_reserved: bool,
    /// The labels, unless the series was loaded without them, or was handed over while memory was scarce.
    labels: Option<PairKeys>,
    /// The newest sample, unless the series was loaded from a manifest.
    end: SeriesEnd,
    /// The former reference of the series, under which the series files keep its labels for a restart.
    reference: Option<NonZeroU64>,
}

impl ActiveCounts {
    /// Returns the number of active series in `range`, in constant time. The result is an upper
    /// bound if the range has less than 1/256 of all hashes.
    pub(crate) fn series_in(&self, range: HashRange) -> u64 {
        self.hashes.get(range)
    }

    /// Returns the memory that is charged for released series, in bytes.
    pub(crate) fn footprint(&self) -> u64 {
        self.released_footprint + self.unlabeled.footprint() + self.ended.footprint()
    }

    /// Estimates the part of [`Self::footprint`] for the active series outside `range`.
    pub(crate) fn footprint_outside(&self, range: HashRange) -> u64 {
        self.released_hashes.part_outside(range, self.released_footprint)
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

    /// Records that the head has removed an active series. `hash` is its [`Labels::hash64`].
    pub(crate) fn add_released(&mut self, hash: u64, reference: u64, removed: RemovedSeries) {
        let RemovedSeries { labels, age, end, footprint: freed, of_pairs } = removed;
        let is_reserved = self.deletion_periods > 0;
        let reserved = if is_reserved { freed } else { 0 };
        let footprint = footprint::of_released(of_pairs, labels.len()).max(reserved);
        let labels = self.released_pairs.add(&labels, |_| {});
        self.add_with_labels(hash, labels, (age, end), (footprint, is_reserved));
        self.set_reference(hash, reference);
    }

    /// Restores the labels of an active released series from a series file, and ignores other series.
    /// `newest` is an upper bound of its timestamps.
    pub(crate) fn restore_labels(
        &mut self,
        reference: u64,
        labels: impl FnOnce() -> Labels,
        newest: i64,
    ) {
        if self.released.is_empty() {
            return;
        }
        let labels = labels();
        let hash = labels.hash64();
        if self.released.contains_key(&hash) {
            let series = MovedSeries { labels, age: Some(0), newest, writer: 0, interval: 0 };
            self.add_moved(&series, true);
            self.set_reference(hash, reference);
            self.released.entry(hash).and_modify(|series| series.is_reserved = false);
        }
    }

    fn set_reference(&mut self, hash: u64, reference: u64) {
        if let Some(series) = self.released.get_mut(&hash) {
            series.reference = NonZeroU64::new(reference);
        }
    }

    /// Returns the former reference and the hash of each released series whose labels the series files
    /// must keep, in no particular order.
    pub(crate) fn released_references(&self) -> Vec<(u64, u64)> {
        let all = self.released.iter();
        all.filter_map(|(hash, series)| Some((series.reference?.get(), *hash))).collect()
    }

    /// Returns the label pairs of a released series, sorted by name, unless they are unknown.
    pub(crate) fn pairs_of_released(&self, hash: u64) -> Option<Vec<Pair>> {
        Some(self.labels_of_released(hash)?.iter().cloned().collect())
    }

    /// Returns the labels of a released series, unless they are unknown.
    pub(crate) fn labels_of_released(&self, hash: u64) -> Option<SharedLabels<'_>> {
        self.labels_of(self.released.get(&hash)?)
    }

    fn labels_of<'a>(&'a self, series: &'a ReleasedSeries) -> Option<SharedLabels<'a>> {
        Some(self.released_pairs.labels(series.labels.as_ref()?))
    }

    /// Records a series that another head has handed over, and that this head lacks. An existing
    /// record only gains missing labels and newer writes.
    pub(crate) fn add_moved(&mut self, moved: &MovedSeries, keeps_labels: bool) {
        let hash = moved.labels.hash64();
        let age = moved.age.map(|age| age as usize).filter(|age| *age < INACTIVE);
        if self.ended.contains(hash) {
            return;
        }
        let writer = Writer::from_u32(moved.writer);
        let end = SeriesEnd { newest: moved.newest, writer, interval: moved.interval };
        if let Some(known) = self.released.get_mut(&hash) {
            let Some(age) = age else { return };
            if known.labels.is_some() || !keeps_labels {
                if known.end.newest < end.newest {
                    (known.age, known.end, known.is_reserved) = (age as u8, end, true);
                }
                return;
            }
        }
        let empty =
            ReleasedSeries { footprint: footprint::RECORD_BYTES, ..ReleasedSeries::default() };
        match age {
            Some(age) if keeps_labels => {
                let mut of_pairs = 0;
                let count = |pair: &Pair| of_pairs += footprint::of_pair(pair.value.len());
                let labels = self.released_pairs.add(&moved.labels, count);
                let footprint = footprint::of_released(of_pairs, moved.labels.len());
                self.add_with_labels(hash, labels, (age, end), (footprint, true));
            }
            Some(age) => {
                let age = age as u8;
                let series = ReleasedSeries { age, is_reserved: true, end, ..empty };
                self.replace_released(hash, series);
            }
            None => self.ended.insert(hash),
        }
    }

    /// Records an active series, and charges `footprint` bytes for it.
    fn add_with_labels(
        &mut self,
        hash: u64,
        labels: PairKeys,
        (age, end): (usize, SeriesEnd),
        (footprint, is_reserved): (u64, bool),
    ) {
        let series = ReleasedSeries {
            age: age as u8,
            footprint: u32::try_from(footprint).unwrap_or(u32::MAX),
            is_reserved,
            labels: Some(labels),
            end,
            reference: None,
        };
        self.replace_released(hash, series);
    }

    /// Records a released series of which only the hash is known.
    pub(crate) fn add_released_hash(&mut self, hash: u64, is_active: bool) {
        if is_active {
            let footprint = footprint::RECORD_BYTES;
            self.replace_released(hash, ReleasedSeries { footprint, ..ReleasedSeries::default() });
        } else {
            self.remove_released(hash);
            self.ended.insert(hash);
        }
    }

    fn replace_released(&mut self, hash: u64, series: ReleasedSeries) {
        self.remove_released(hash);
        self.hashes.add(hash);
        self.released_hashes.add(hash);
        self.released_footprint += u64::from(series.footprint);
        if let Some(keys) = &series.labels {
            let labels = self.released_pairs.labels(keys);
            self.groupings.iter_mut().for_each(|g| g.update_released(labels, hash, true));
        }
        self.released.insert(hash, series);
    }

    /// Removes the record of the released series with the [`Labels::hash64`] `hash`, if it exists.
    pub(crate) fn remove_released(&mut self, hash: u64) {
        let Some(series) = self.released.remove(&hash) else { return self.ended.remove(hash) };
        self.released.shrink_to(2 * self.released.len());
        self.hashes.remove(hash);
        self.released_hashes.remove(hash);
        self.released_footprint -= u64::from(series.footprint);
        if let Some(keys) = series.labels {
            let labels = self.released_pairs.labels(&keys);
            self.groupings.iter_mut().for_each(|g| g.update_released(labels, hash, false));
            self.released_pairs.remove(keys);
        } else if let Some(groups) = self.unlabeled.remove(hash) {
            self.groupings.iter_mut().for_each(|g| g.update_unlabeled(&groups, hash, false));
        }
    }

    /// Deactivates a released series that satisfies the matchers of `ended`, if it has ended.
    pub(crate) fn deactivate_released(&mut self, hash: u64, ended: EndedSeries<'_>) {
        if let Some(series) = self.released.get(&hash)
            && let Some(labels) = self.labels_of(series)
            && ended.includes(series.end.newest, || labels.to_labels())
        {
            self.add_released_hash(hash, false);
        }
    }

    /// Returns the hash and the labels of each released series whose labels are known.
    pub(crate) fn released_labels(&self) -> impl Iterator<Item = (u64, SharedLabels<'_>)> {
        self.released.iter().filter_map(|(hash, series)| Some((*hash, self.labels_of(series)?)))
    }

    /// Returns whether a released series is active, or `None` if it was not released recently.
    pub(crate) fn is_released_active(&self, labels: &Labels) -> Option<bool> {
        let hash = self.has_released().then(|| labels.hash64())?;
        let is_active = self.released.contains_key(&hash);
        (is_active || self.ended.contains(hash)).then_some(is_active)
    }

    /// Returns the origin with which an active released series returns, and the bytes that are
    /// charged for it. Returns `None` for any other series.
    pub(crate) fn released_charge(&self, labels: &Labels) -> Option<(SeriesOrigin, u64)> {
        let series = self.released.get(&(!self.released.is_empty()).then(|| labels.hash64())?)?;
        let origin = if series.is_reserved { SeriesOrigin::Moved } else { SeriesOrigin::Released };
        Some((origin, series.footprint.into()))
    }

    /// Returns the number of active released series.
    pub(crate) fn released_count(&self) -> u64 {
        self.released.len() as u64
    }

    /// Returns the newest sample of a released series. Its writer has no server if it is unknown.
    pub(crate) fn released_end(&self, labels: &Labels) -> Option<SeriesEnd> {
        let hash = self.has_released().then(|| labels.hash64())?;
        let active = self.released.get(&hash).map(|series| series.end);
        active.or_else(|| self.ended.contains(hash).then(SeriesEnd::default))
    }

    /// Returns the state to hand over for a released series, unless its labels are unknown.
    pub(crate) fn to_moved(&self, hash: u64) -> Option<MovedSeries> {
        let series = self.released.get(&hash)?;
        Some(MovedSeries {
            labels: self.labels_of(series)?.to_labels(),
            age: Some(series.age.into()),
            newest: series.end.newest,
            writer: series.end.writer.to_u32(),
            interval: series.end.interval,
        })
    }

    fn has_released(&self) -> bool {
        !self.released.is_empty() || !self.ended.is_empty()
    }

    /// Returns the sorted hashes of the released series that are active, or that are inactive.
    pub(crate) fn released(&self, is_active: bool) -> Vec<u64> {
        let mut hashes: Vec<u64> = match is_active {
            true => self.released.keys().copied().collect(),
            false => self.ended.iter().collect(),
        };
        hashes.sort_unstable();
        hashes
    }

    /// Adds `periods` to the ages of the released series, and drops the unused groupings. Returns
    /// the hashes that the caller must pass to [`Self::remove_expired`]. `max_time` is the
    /// tenant's newest timestamp.
    pub(crate) fn advance(&mut self, periods: usize, max_time: i64) -> Vec<u64> {
        let mut expired = Vec::new();
        for (hash, series) in &mut self.released {
            series.age = (usize::from(series.age) + periods).min(INACTIVE) as u8;
            if series.has_expired() || series.is_behind(max_time) {
                expired.push(*hash);
            }
        }
        self.ended.advance(periods);
        self.deletion_periods = self.deletion_periods.saturating_sub(periods);
        self.groupings.retain_mut(|grouping| grouping.advance(periods));
        expired
    }

    /// Removes the released series in `hashes` that are still expired, and deactivates those that are
    /// still behind.
    pub(crate) fn remove_expired(&mut self, hashes: &[u64], max_time: i64) {
        for hash in hashes {
            match self.released.get(hash) {
                Some(series) if series.has_expired() => self.remove_released(*hash),
                Some(series) if series.is_behind(max_time) => self.add_released_hash(*hash, false),
                _ => {}
            }
        }
    }
}

impl ReleasedSeries {
    fn is_behind(&self, max_time: i64) -> bool {
        !self.is_reserved
            && self.end.newest != 0
            && self.end.newest.saturating_add(MAX_LAG_MS) < max_time
    }

    fn has_expired(&self) -> bool {
        usize::from(self.age) >= INACTIVE
    }
}
