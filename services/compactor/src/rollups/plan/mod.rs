//! Decides from the catalog which days to roll up, which rollups to join, and which joined rollups
//! to split.
//!
//! Rollups are built per day and later *joined* into blocks that cover longer periods. All
//! rollups are joined into weeks, and then 5-minute rollups into 4 weeks and 1-hour rollups into 13
//! weeks. Periods are aligned to the epoch and joined once all of their days are rolled up. Each
//! rollup is therefore written once and rewritten once or twice.
//!
//! Once the raw blocks of a week have been merged, the catalog cannot tell which of its days have
//! new samples. The whole week then takes the place of a day.
//!
//! If late samples arrive, their day must be rolled up again. Until then, queries read the raw
//! samples of that day. If the day is part of a joined block, that block is first split into weeks,
//! and the affected weeks into days. Because splitting is expensive, it happens in only three
//! cases:
//!
//! - The raw samples of the affected days are at least a quarter of the joined block's size
//!   (`MAX_SIZE_RATIO`). Splitting and rejoining then writes at most eight times the bytes read to
//!   build the new rollups.
//! - The raw samples of an affected day are about to expire. A period is not rejoined while its raw
//!   samples are expiring, so this happens once per period.
//! - The block is about to be joined with others. This happens once per join.
//!
//! A 1-hour rollup of release 0.1.0 may lack the second moments. Such a rollup is outdated, like a
//! rollup with late samples. It is kept if its day has a quarantined raw block, because it may be
//! the only copy of that block's samples. Rollups with and without moments are never joined, because
//! the result would have none.

mod jobs;

use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use ulid::Ulid;
use varve_block::{BlockEntry, MAX_SOURCES};
use varve_model::rollup::Resolution;
use varve_model::{DAY_MS, TimeRange, TimeRanges, WEEK_MS};

pub(super) use self::jobs::RollupJob;
use crate::plan::{self, MAX_SIZE_RATIO, covers_hashes, cut, is_inside, size};

/// Returns the lengths of the periods into which rollups are joined, longest first, in
/// milliseconds.
fn periods(resolution: Resolution) -> &'static [i64] {
    match resolution {
        Resolution::Raw => &[],
        Resolution::FiveMinutes => &[4 * WEEK_MS, WEEK_MS],
        Resolution::Hour => &[13 * WEEK_MS, WEEK_MS],
    }
}

/// The cutoff times that determine how a day is handled, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    /// Days that ended by this time get rollups.
    pub(super) rolled_up: i64,
    /// Days that ended by this time accept no more raw samples.
    pub(super) closed: i64,
    /// The rollups of days that ended by this time are past their retention.
    pub(super) rollups_expired: i64,
}

/// The days that have or need rollups in one catalog version, keyed by their end time.
#[derive(Debug)]
pub(super) struct Days {
    days: BTreeMap<i64, Day>,
    /// The time up to which raw samples have expired.
    raw_horizon: i64,
    deadlines: Deadlines,
    /// The times that no joined rollup may contain, because the data before them is being removed.
    cutoffs: Vec<i64>,
}

/// The blocks of one day, or of one week if that week has a week block.
#[derive(Debug)]
pub(super) struct Day {
    pub(super) range: TimeRange,
    pub(super) raw: Vec<BlockEntry>,
    /// The rollups that contain this day. Joined rollups also contain other days.
    rollups: Vec<Arc<BlockEntry>>,
    /// Whether a raw block spans this day and another, such as a week block that begins before the
    /// raw horizon. Until that block is split, the day gets no rollups and keeps its raw samples.
    has_spanning_block: bool,
    /// Whether the day's raw samples are about to be removed, so that its rollups must be complete.
    pub(super) is_expiring: bool,
}

/// Days that need to be rolled up.
#[derive(Debug, Default, PartialEq)]
pub(super) struct DueDays {
    /// The range of each [`Day`].
    pub(super) days: Vec<TimeRange>,
    /// The joined rollups that contain these days and must be split first.
    pub(super) joined: Vec<BlockEntry>,
}

/// A set of rollups to join.
#[derive(Debug, PartialEq)]
pub(super) struct Join {
    /// The range from the first to the last day of the rollups.
    days: TimeRange,
    /// The aligned period that contains `days`.
    pub(super) period: TimeRange,
    pub(super) blocks: Vec<BlockEntry>,
}

/// Raw blocks that arrived after the raw samples of their days expired, with the rollups of those
/// days.
#[derive(Debug, PartialEq)]
pub(super) struct Backfill {
    /// The end of the first day.
    pub(super) day: i64,
    pub(super) raw: Vec<BlockEntry>,
    /// The existing 5-minute and 1-hour rollups. Each of them covers all days of the blocks in
    /// `raw`.
    pub(super) rollups: Vec<BlockEntry>,
}

/// A group of rollups of one resolution whose time ranges overlap.
struct Span {
    days: TimeRange,
    blocks: Vec<Arc<BlockEntry>>,
}

impl Days {
    /// Groups `blocks` by day, keeping the days that are old enough for rollups. Imported rollups are
    /// omitted, because they are neither rebuilt nor joined.
    pub(super) fn new(blocks: Vec<BlockEntry>, raw_horizon: i64, deadlines: Deadlines) -> Self {
        let is_readable = |block: &BlockEntry| block.quarantine_reason.is_none();
        let weeks = blocks.iter().filter(|block| block.is_raw_week() && is_readable(block));
        let weeks: HashSet<TimeRange> =
            weeks.map(|block| block.range).filter(|week| week.start >= raw_horizon).collect();
        let widen = |day: TimeRange| weeks.get(&day.whole(WEEK_MS)).copied().unwrap_or(day);
        let mut days: BTreeMap<i64, Day> = BTreeMap::new();
        for block in blocks.into_iter().filter(|block| !block.is_imported_rollup()).map(Arc::new) {
            let mut ranges: Vec<TimeRange> =
                cut(whole_days(block.range), DAY_MS).into_iter().map(widen).collect();
            ranges.dedup();
            for range in &ranges {
                let day = days.entry(range.end).or_insert_with(|| Day::new(*range));
                if block.resolution != Resolution::Raw.ms() {
                    day.rollups.push(Arc::clone(&block));
                } else if ranges.len() == 1 || !is_readable(&block) {
                    day.raw.push(BlockEntry::clone(&block));
                } else {
                    day.has_spanning_block = true;
                }
            }
        }
        days.retain(|end, _| *end <= deadlines.rolled_up);
        let closed = days.range_mut(..=deadlines.closed.max(raw_horizon));
        closed.for_each(|(_, day)| day.is_expiring = true);
        Self { days, raw_horizon, deadlines, cutoffs: Vec::new() }
    }

    /// Prevents the joining of periods that contain one of the `cutoffs`.
    pub(super) fn avoid_cutoffs(&mut self, cutoffs: impl IntoIterator<Item = i64>) {
        self.cutoffs.extend(cutoffs);
    }

    /// Prevents the joining of the periods of the oldest day, which the size limit removes first.
    pub(super) fn avoid_oldest_day(&mut self) {
        let oldest = self.days.values().next().map(|day| day.range.start.saturating_add(1));
        self.avoid_cutoffs(oldest);
    }

    /// Records that the raw samples in `range` are about to be removed to free space.
    pub(super) fn evict(&mut self, range: TimeRange) {
        let evicted = self.days.iter_mut().filter(|(end, _)| range.contains(**end));
        evicted.for_each(|(_, day)| day.is_expiring = true);
        self.avoid_cutoffs([range.end]);
    }

    /// Returns the days after the raw horizon whose raw samples are about to be removed, in order.
    pub(super) fn expiring(&self) -> Vec<&Day> {
        let days = self.days.values();
        days.filter(|day| day.is_expiring && day.range.end > self.raw_horizon).collect()
    }

    /// Returns whether an [open](Self::open) day has raw blocks that are about to be removed.
    pub(super) fn has_expiring_blocks(&self) -> bool {
        let expiring = self.open(TimeRange::ALL).filter(|(_, day)| day.is_expiring);
        expiring.flat_map(|(_, day)| &day.raw).any(|block| block.quarantine_reason.is_none())
    }

    /// Records that the raw samples after the time `start` are kept, although their retention has
    /// ended.
    pub(super) fn postpone_expiry(&mut self, start: i64) {
        self.deadlines.closed = start;
        let kept = self.days.values_mut().filter(|day| day.range.end > start);
        kept.for_each(|day| day.is_expiring = false);
    }

    /// Returns the day that ends at `end`, unless one of its raw blocks belongs to several days.
    pub(super) fn get(&self, end: i64) -> Option<&Day> {
        self.days.get(&end).filter(|day| !day.has_spanning_block)
    }

    /// Returns the days that overlap `range` and can be rolled up from raw samples.
    ///
    /// A day is omitted if its raw samples have expired and it has rollups. Raw blocks that arrive
    /// for such a day are handled by a [`Backfill`].
    pub(super) fn open(&self, range: TimeRange) -> impl Iterator<Item = (i64, &Day)> {
        let days = self.days.range((Bound::Excluded(range.start), Bound::Unbounded));
        days.map(|(end, day)| (*end, day))
            .take_while(move |(_, day)| day.range.start < range.end)
            .filter(|(end, day)| *end > self.raw_horizon || day.rollups.is_empty())
    }

    /// Returns whether a due rollup of `day` would only speed up queries. That is not the case if it
    /// is about to replace raw samples, or if it updates a rollup that has its moments.
    pub(super) fn is_optional(&self, day: &Day, resolution: Resolution) -> bool {
        day.range.end > self.deadlines.closed
            && day.rollups_of(resolution).all(|block| block.lacks_moments && !day.is_expiring)
    }

    /// Returns the IDs of all readable raw blocks.
    pub(super) fn raw_block_ids(&self) -> HashSet<Ulid> {
        self.days.values().flat_map(Day::readable).map(|block| block.id).collect()
    }

    /// Finds the first day after the time `after` that has raw blocks although its raw samples have
    /// expired. Returns these blocks with the rollups to merge them into. Raw blocks of later days
    /// with the same rollups are included, up to the number that one compaction can read.
    pub(super) fn backfill(&self, after: i64) -> Option<Backfill> {
        let expired = TimeRange::new(after, self.raw_horizon.min(self.deadlines.closed));
        let days = self.days.iter().filter(|(end, _)| expired.contains(**end));
        let mut days = days.filter(|(_, day)| {
            let is_whole = day.rollups.iter().all(|block| block.quarantine_reason.is_none());
            // A backfill divides the rollups by hash.
            let is_disjoint =
                |resolution| plan::depth(day.rollups_of(resolution).map(Arc::as_ref)) <= 1;
            is_whole
                && (1..MAX_SOURCES).contains(&day.rollup_depth())
                && super::ROLLUPS.into_iter().all(is_disjoint)
        });
        let (end, first) = days.find(|(_, day)| day.readable().next().is_some())?;
        let same_rollups = days.map(|(_, day)| day).take_while(|day| day.rollups == first.rollups);
        let raw = first.readable().chain(same_rollups.flat_map(Day::readable));
        Some(Backfill {
            day: *end,
            raw: raw.take(MAX_SOURCES - first.rollup_depth()).cloned().collect(),
            rollups: first.rollups.iter().map(|block| BlockEntry::clone(block)).collect(),
        })
    }

    /// Returns the days to roll up to `resolution`. Days of the same joined rollup are returned
    /// together.
    pub(super) fn due(&self, resolution: Resolution) -> Vec<DueDays> {
        let about_to_join: TimeRanges =
            self.joins(resolution, None).iter().map(|join| join.days).collect();
        let spans = self.spans(resolution);
        let rolled_up: TimeRanges = spans.iter().map(|span| span.days).collect();
        let others = self.open(TimeRange::new(self.deadlines.rollups_expired, i64::MAX));
        let others =
            others.filter(|(_, day)| !rolled_up.overlaps(day.range) && day.is_due(resolution));
        let mut due: Vec<DueDays> = others
            .map(|(_, day)| DueDays { days: vec![day.range], ..DueDays::default() })
            .collect();
        due.extend(
            spans.iter().filter_map(|span| {
                self.due_days(span, resolution, about_to_join.overlaps(span.days))
            }),
        );
        due.sort_by_key(|due| due.days.first().copied());
        due
    }

    /// Returns the days of `span` that should be rolled up again because they have late samples.
    ///
    /// Normally, a day is selected only if its late samples are large enough to justify the work.
    /// All days with late samples are selected if `is_last_chance` is set (the span is about to be
    /// joined with others), or if the raw samples of one of these days are about to be removed.
    fn due_days(
        &self,
        span: &Span,
        resolution: Resolution,
        is_last_chance: bool,
    ) -> Option<DueDays> {
        let retained =
            TimeRange::new(span.days.start.max(self.deadlines.rollups_expired), span.days.end);
        let stale = self.open(retained).filter(|(_, day)| day.is_due(resolution));
        let stale: Vec<(i64, &Day)> = stale.collect();
        let joined = span.blocks.iter().filter(|block| {
            plan::day_of(block.range).is_none() && !stale.iter().any(|(_, day)| day.contains(block))
        });
        let joined: Vec<BlockEntry> = joined.map(|block| BlockEntry::clone(block)).collect();
        if joined.iter().any(|block| block.quarantine_reason.is_some()) {
            // A quarantined rollup cannot be split. Replace it only if raw samples cover all of its
            // days.
            let is_replaceable =
                |day: &Day| !day.rollups_of(resolution).any(|block| day.is_irreplaceable(block));
            let days = stale.iter().filter(|(_, day)| is_replaceable(day));
            let days: Vec<TimeRange> = days.map(|(_, day)| day.range).collect();
            let missing = TimeRanges::from(span.days).without(&days.iter().copied().collect());
            return missing.is_empty().then_some(DueDays { days, joined });
        }
        let is_last_chance = is_last_chance || stale.iter().any(|(_, day)| day.is_expiring);
        let late = |day: &Day| !day.includes_most(resolution);
        let bytes: u64 =
            stale.iter().filter(|(_, day)| late(day)).map(|(_, day)| day.raw_size()).sum();
        let is_worth_it = bytes.saturating_mul(MAX_SIZE_RATIO) >= size(&joined);
        let is_selected = |day: &Day| is_last_chance || (is_worth_it && late(day));
        let days: Vec<TimeRange> =
            stale.iter().filter(|(_, day)| is_selected(day)).map(|(_, day)| day.range).collect();
        (!days.is_empty()).then_some(DueDays { days, joined })
    }

    /// Returns the groups of rollups that are ready to be joined into longer blocks.
    ///
    /// A rollup qualifies only if it includes all raw samples that its days had at catalog version
    /// `source_version`. If `source_version` is `None`, a rollup qualifies if it is up to date or
    /// about to be rebuilt.
    pub(super) fn joins(&self, resolution: Resolution, source_version: Option<u64>) -> Vec<Join> {
        let mut left = self.spans(resolution);
        left.retain(|span| span.blocks.iter().all(|block| block.quarantine_reason.is_none()));
        let is_current = |(_, day): (_, &Day)| match source_version {
            Some(source_version) => day.is_covered(resolution, source_version),
            None => day.is_covered(resolution, u64::MAX) || day.is_due(resolution),
        };
        left.retain(|span| self.open(span.days).all(is_current));
        left.retain(|span| !self.open(span.days).any(|(_, day)| day.has_damaged_gap(resolution)));
        let mut joins = Vec::new();
        for length in periods(resolution) {
            let period = |span: &Span| TimeRange::aligned(span.days.end, *length);
            let (ready, rest): (Vec<Span>, _) = left.into_iter().partition(|span| {
                period(span).start <= span.days.start && self.is_ready(period(span))
            });
            let touch = |a: &Span, b: &Span| {
                a.days.end == b.days.start
                    && period(a) == period(b)
                    && a.lacks_moments() == b.lacks_moments()
            };
            for run in ready.chunk_by(touch) {
                push_worthwhile_joins(run, period(&run[0]), &mut joins);
            }
            left = rest;
        }
        joins
    }

    /// Returns whether the rollups of `period` may be joined. All of its days must be old enough
    /// for rollups, and its raw samples must have either all expired or not yet started to expire.
    /// The period must not contain a cutoff.
    fn is_ready(&self, period: TimeRange) -> bool {
        let Deadlines { rolled_up, closed, .. } = self.deadlines;
        let stays = period.end <= self.raw_horizon || period.start >= closed.max(self.raw_horizon);
        let is_cut = self.cutoffs.iter().any(|cutoff| is_inside(*cutoff, period));
        period.end <= rolled_up && stays && !is_cut
    }

    /// Returns the rollups of `resolution` in time order, grouped by overlap.
    fn spans(&self, resolution: Resolution) -> Vec<Span> {
        let all = self.days.values().flat_map(|day| day.rollups_of(resolution));
        let mut blocks: Vec<&Arc<BlockEntry>> = all.collect();
        blocks.sort_by_key(|block| (block.range.start, block.id));
        blocks.dedup_by_key(|block| block.id);
        let mut spans: Vec<Span> = Vec::new();
        for block in blocks {
            let days = whole_days(block.range);
            match spans.last_mut().filter(|last| days.start < last.days.end) {
                Some(last) => {
                    last.days.end = last.days.end.max(days.end);
                    last.blocks.push(Arc::clone(block));
                }
                None => spans.push(Span { days, blocks: vec![Arc::clone(block)] }),
            }
        }
        spans
    }
}

impl Span {
    fn lacks_moments(&self) -> bool {
        self.blocks.iter().any(|block| block.lacks_moments)
    }

    fn size(&self) -> u64 {
        self.blocks.iter().map(|block| block.size()).sum()
    }
}

impl Day {
    fn new(range: TimeRange) -> Self {
        let (raw, rollups) = Default::default();
        Self { range, raw, rollups, has_spanning_block: false, is_expiring: false }
    }

    /// Returns whether `block` covers no other day.
    pub(super) fn contains(&self, block: &BlockEntry) -> bool {
        self.range.start <= block.range.start && block.range.end <= self.range.end
    }

    /// Returns the raw blocks that have samples and are not quarantined.
    pub(super) fn readable(&self) -> impl Iterator<Item = &BlockEntry> {
        self.raw.iter().filter(|block| block.quarantine_reason.is_none() && block.samples > 0)
    }

    fn quarantined(&self) -> impl Iterator<Item = &BlockEntry> {
        self.raw.iter().filter(|block| block.quarantine_reason.is_some())
    }

    fn has_quarantined_block(&self) -> bool {
        self.quarantined().next().is_some()
    }

    /// Returns whether `rollup` may be the only copy of the samples of a quarantined raw block.
    fn is_irreplaceable(&self, rollup: &BlockEntry) -> bool {
        self.quarantined().any(|raw| rollup.matches_hashes(raw.min_hash, raw.max_hash))
    }

    /// Returns whether the rollups of `resolution` lack samples of a quarantined raw block. A join
    /// would close that gap, and queries would stop reporting the missing samples.
    fn has_damaged_gap(&self, resolution: Resolution) -> bool {
        let days = cut(self.range, DAY_MS);
        self.quarantined().any(|raw| {
            let has_rollups = |day| self.has_rollups_in(resolution, raw, day, raw.data_version);
            days.iter().any(|day| raw.overlaps(day) && !has_rollups(day))
        })
    }

    fn rollup_depth(&self) -> usize {
        plan::depth(self.rollups.iter().map(Arc::as_ref))
    }

    /// Returns the largest of the readable raw blocks.
    pub(super) fn largest_block(&self) -> Option<&BlockEntry> {
        self.readable().max_by_key(|block| (block.size(), block.id))
    }

    /// Returns the total size of the readable raw blocks, in bytes.
    pub(super) fn raw_size(&self) -> u64 {
        self.readable().map(BlockEntry::size).sum()
    }

    /// Returns the day's rollups of `resolution`.
    pub(super) fn rollups_of(
        &self,
        resolution: Resolution,
    ) -> impl Iterator<Item = &Arc<BlockEntry>> {
        self.rollups.iter().filter(move |block| block.resolution == resolution.ms())
    }

    /// Returns whether the day's rollups of `resolution` include all readable raw samples that were
    /// in the catalog at version `source_version`.
    pub(super) fn is_covered(&self, resolution: Resolution, source_version: u64) -> bool {
        let data_version = self
            .readable()
            .map(|block| block.data_version)
            .filter(|data_version| *data_version <= source_version);
        !self.has_spanning_block
            && data_version.max().is_none_or(|data_version| self.includes(resolution, data_version))
    }

    /// Returns whether rollups of `resolution` exist for all raw blocks, and all of them include
    /// the data of version `data_version`. The rollups also need their moments, if all raw blocks
    /// are readable. An irreplaceable rollup needs only the data of its own hash range.
    fn includes(&self, resolution: Resolution, data_version: u64) -> bool {
        let needs_moments = !self.has_quarantined_block();
        let has_own_data = |block: &BlockEntry| {
            let mut own =
                self.readable().filter(|raw| raw.matches_hashes(block.min_hash, block.max_hash));
            own.all(|raw| block.source_version >= raw.data_version)
        };
        let includes = |block: &Arc<BlockEntry>| {
            block.quarantine_reason.is_none()
                && (block.source_version >= data_version
                    || (self.is_irreplaceable(block) && has_own_data(block)))
                && !(needs_moments && block.lacks_moments)
        };
        self.rollups_of(resolution).next().is_some()
            && self.rollups_of(resolution).all(includes)
            && self.readable().all(|raw| self.has_rollups_for(resolution, raw))
    }

    /// Returns whether rollups of `resolution` exist for all days and hashes of `raw`. A deletion or
    /// retention may have removed the rollup of only one day or hash range.
    fn has_rollups_for(&self, resolution: Resolution, raw: &BlockEntry) -> bool {
        let mut days = cut(whole_days(raw.range), DAY_MS);
        days.retain(|day| !raw.is_raw_week() || raw.overlaps(day));
        days.iter().all(|day| self.has_rollups_in(resolution, raw, day, 0))
    }

    /// Returns whether the rollups of `resolution` cover the hashes of `raw` in `day`. Rollups that
    /// were built before catalog version `min_version` are ignored.
    fn has_rollups_in(
        &self,
        resolution: Resolution,
        raw: &BlockEntry,
        day: &TimeRange,
        min_version: u64,
    ) -> bool {
        let rollups = self.rollups_of(resolution).filter(|block| block.range.overlaps(day));
        let rollups = rollups.filter(|block| block.source_version >= min_version);
        covers_hashes(rollups.map(Arc::as_ref), raw.min_hash..=raw.max_hash)
    }

    /// Returns whether the rollups of `resolution` include the day's large raw blocks. Small blocks
    /// of late samples are ignored, because they do not justify a new rollup on their own.
    fn includes_most(&self, resolution: Resolution) -> bool {
        let most = self.readable().filter(|block| block.has_significant_share(self.readable()));
        self.includes(resolution, most.map(|block| block.data_version).max().unwrap_or_default())
    }
}

/// Adds to `joins` the groups of consecutive rollups in `run` that are worth joining. A rollup that
/// is more than `MAX_SIZE_RATIO` times as large as the others together is not joined with them.
fn push_worthwhile_joins(run: &[Span], period: TimeRange, joins: &mut Vec<Join>) {
    let Some((largest, size)) =
        run.iter().map(Span::size).enumerate().max_by_key(|(_, size)| *size)
    else {
        return;
    };
    let others = run.iter().map(Span::size).sum::<u64>() - size;
    if run.len() > 1 && size > others.saturating_mul(MAX_SIZE_RATIO) {
        push_worthwhile_joins(&run[..largest], period, joins);
        push_worthwhile_joins(&run[largest..=largest], period, joins);
        push_worthwhile_joins(&run[largest + 1..], period, joins);
        return;
    }
    let blocks = run.iter().flat_map(|span| &span.blocks).map(|block| BlockEntry::clone(block));
    let blocks: Vec<BlockEntry> = blocks.collect();
    if plan::needs_join(&blocks) {
        let days = TimeRange::new(run[0].days.start, run[run.len() - 1].days.end);
        joins.push(Join { days, period, blocks });
    }
}

/// Returns the time ranges into which a joined rollup is split, so that `days` can be rolled up
/// again. Each element of `days` is a day or a week. Only weeks that contain one of the single days
/// are split into days.
pub(super) fn parts(range: TimeRange, days: &[TimeRange]) -> Vec<TimeRange> {
    let has_some = |week: &TimeRange| days.iter().any(|day| !day.is_week() && week.overlaps(day));
    let weeks = cut(whole_days(range), WEEK_MS).into_iter();
    weeks.flat_map(|week| if has_some(&week) { cut(week, DAY_MS) } else { vec![week] }).collect()
}

/// Returns the time ranges that are left of `range` after removing each day that overlaps
/// `removed`.
pub(crate) fn without_days(range: TimeRange, removed: &TimeRanges) -> Vec<TimeRange> {
    let mut days = cut(whole_days(range), DAY_MS);
    days.retain(|day| removed.overlaps(*day));
    let mut parts = parts(range, &days);
    parts.retain(|part| !days.contains(part));
    parts
}

/// Extends `range` to whole days.
pub(super) fn whole_days(range: TimeRange) -> TimeRange {
    range.whole(DAY_MS)
}

#[cfg(test)]
mod tests;
