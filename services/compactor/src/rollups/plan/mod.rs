//! Which days are to be rolled up, which rollups are joined, and which joined ones
//! are divided again, told from what the catalog lists.
//!
//! Rollups of five minutes are joined to weeks, those of an hour to weeks and to 13
//! weeks, aligned to the epoch, when all of that time has been rolled up. So each is
//! written once, and once or twice again.
//!
//! Samples that come late call for a new rollup of their day, which then has to leave
//! the joined block that it is in: that one is divided into weeks, and weeks with
//! such days into days. Until then the day is read raw. To write a block again is
//! worth it
//!
//! - when raw samples of days that call for it are a quarter of the block or more
//!   ([`GROWTH`]). So dividing it and joining it again writes no more than eight
//!   times what is read to make the new rollups.
//! - before raw samples of such a day expire. While those of a week or of 13 weeks are
//!   about to, it is not joined again: that happens once to each of them.
//! - when it is about to be joined with others: once for each time.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_block::{BlockEntry, MAX_SOURCES};
use varve_model::rollup::Resolution;
use varve_model::{TimeRange, TimeRanges};

use crate::plan::{self, DAY_MS, GROWTH, day_end, size};

const WEEK_MS: i64 = 7 * DAY_MS;

/// For how long rollups of a resolution are joined, in milliseconds; the longest
/// time first.
fn periods(resolution: Resolution) -> &'static [i64] {
    match resolution {
        Resolution::Raw => &[],
        Resolution::FiveMinutes => &[WEEK_MS],
        Resolution::Hour => &[13 * WEEK_MS, WEEK_MS],
    }
}

/// What is done to days that ended long ago, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    /// Those that ended by then have rollups.
    pub(super) rolled_up: i64,
    /// Of those that ended by then no more raw samples are taken.
    pub(super) closed: i64,
    /// Of those that ended by then rollups are past their retention.
    pub(super) gone: i64,
    /// Those with fewer samples a series in five minutes get rollups of that resolution
    /// only when they are closed: these would be no smaller than their raw samples.
    pub(super) dense_from: u64,
}

/// The days of a tenant that have rollups or are to get some, by their ends, as a
/// catalog version has them.
#[derive(Debug)]
pub(super) struct Days {
    days: BTreeMap<i64, Day>,
    /// Up to here raw samples have expired.
    raw_horizon: i64,
    deadlines: Deadlines,
}

/// The blocks of one day.
#[derive(Debug, Default)]
pub(super) struct Day {
    pub(super) raw: Vec<BlockEntry>,
    /// Those that are joined have other days, too.
    rollups: Vec<Arc<BlockEntry>>,
    /// Whether a raw block reaches into another day: then there are no rollups, and
    /// raw samples stay.
    is_open: bool,
}

/// Days that are to be rolled up.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Due {
    /// Their ends.
    pub(super) days: Vec<i64>,
    /// Rollups that have some of them, and others.
    pub(super) joined: Vec<BlockEntry>,
}

/// Rollups that are to be joined.
#[derive(Debug, PartialEq)]
pub(super) struct Join {
    /// From the first to the last day that they have.
    days: TimeRange,
    pub(super) blocks: Vec<BlockEntry>,
}

/// Raw blocks of days whose raw samples had expired before, and the rollups of these days.
#[derive(Debug)]
pub(super) struct Backfill {
    /// The end of the first of the days.
    pub(super) day: i64,
    pub(super) raw: Vec<BlockEntry>,
    /// Of both resolutions; each has all of the days.
    pub(super) rollups: Vec<BlockEntry>,
}

/// Rollups of one resolution that have days in common.
struct Span {
    days: TimeRange,
    blocks: Vec<Arc<BlockEntry>>,
}

impl Days {
    /// Those that ended in time, of a catalog whose raw samples have expired up to
    /// `raw_horizon`.
    pub(super) fn new(blocks: Vec<BlockEntry>, raw_horizon: i64, deadlines: Deadlines) -> Self {
        let mut days: BTreeMap<i64, Day> = BTreeMap::new();
        for block in blocks {
            if block.resolution != Resolution::Raw.ms() {
                let block = Arc::new(block);
                for day in cut(whole_days(block.range), DAY_MS) {
                    days.entry(day.end).or_default().rollups.push(Arc::clone(&block));
                }
            } else if let Some(end) = plan::day_of(block.range) {
                days.entry(end).or_default().raw.push(block);
            } else {
                for day in cut(whole_days(block.range), DAY_MS) {
                    days.entry(day.end).or_default().is_open = true;
                }
            }
        }
        days.retain(|end, _| *end <= deadlines.rolled_up);
        Self { days, raw_horizon, deadlines }
    }

    pub(super) fn get(&self, end: i64) -> Option<&Day> {
        self.days.get(&end)
    }

    /// The days in a range, less those whose raw samples have expired: their rollups
    /// are all that is left, and raw blocks that come there later are a [`Backfill`].
    pub(super) fn open(&self, range: TimeRange) -> impl Iterator<Item = (i64, &Day)> {
        let days = self.days.iter().map(|(end, day)| (*end, day));
        days.skip_while(move |(end, _)| *end <= range.start)
            .take_while(move |(end, _)| *end <= range.end)
            .filter(|(end, day)| *end > self.raw_horizon || day.rollups.is_empty())
    }

    /// The first backfill after a day, with as many raw blocks as one compaction reads.
    pub(super) fn backfill(&self, after: i64) -> Option<Backfill> {
        let expired = TimeRange::new(after, self.raw_horizon.min(self.deadlines.closed));
        let days = self.days.iter().filter(|(end, _)| expired.contains(**end));
        let mut days = days.filter(|(_, day)| {
            let is_whole = day.rollups.iter().all(|block| block.set_aside.is_none());
            is_whole && (1..MAX_SOURCES).contains(&day.rollups.len())
        });
        let (end, first) = days.find(|(_, day)| day.readable().next().is_some())?;
        let alike = days.map(|(_, day)| day).take_while(|day| day.rollups == first.rollups);
        let raw = first.readable().chain(alike.flat_map(Day::readable));
        Some(Backfill {
            day: *end,
            raw: raw.take(MAX_SOURCES - first.rollups.len()).cloned().collect(),
            rollups: first.rollups.iter().map(|block| BlockEntry::clone(block)).collect(),
        })
    }

    /// Which days are to be rolled up to a resolution, those of a joined rollup
    /// together.
    pub(super) fn due(&self, resolution: Resolution) -> Vec<Due> {
        let soon: TimeRanges = self.joins(resolution, None).iter().map(|join| join.days).collect();
        let spans = self.spans(resolution);
        let rolled_up: TimeRanges = spans.iter().map(|span| span.days).collect();
        let others = self.open(TimeRange::new(self.deadlines.gone, i64::MAX));
        let others =
            others.filter(|(end, day)| !rolled_up.contains(*end) && day.is_due(resolution));
        let Deadlines { closed, dense_from, .. } = self.deadlines;
        let others = others.filter(|(end, day)| {
            resolution == Resolution::Hour || *end <= closed || day.density() >= dense_from
        });
        let mut due: Vec<Due> =
            others.map(|(end, _)| Due { days: vec![end], ..Due::default() }).collect();
        due.extend(
            spans.iter().filter_map(|span| self.due_of(span, resolution, soon.overlaps(span.days))),
        );
        due.sort_by_key(|due| due.days.first().copied());
        due
    }

    /// Which days of a span are to be rolled up anew. All that late samples came to,
    /// when there is no better time for it.
    fn due_of(&self, span: &Span, resolution: Resolution, is_last: bool) -> Option<Due> {
        let kept = TimeRange::new(span.days.start.max(self.deadlines.gone), span.days.end);
        let stale = self.open(kept).filter(|(_, day)| day.is_due(resolution));
        let stale: Vec<(i64, &Day)> = stale.collect();
        let joined = span.blocks.iter().filter(|block| plan::day_of(block.range).is_none());
        let joined: Vec<BlockEntry> = joined.map(|block| BlockEntry::clone(block)).collect();
        if joined.iter().any(|block| block.set_aside.is_some()) {
            // It cannot be divided: either raw samples make up for all of it, or it stays.
            let is_whole = stale.len() as i64 * DAY_MS == span.days.end - span.days.start;
            return is_whole
                .then(|| Due { days: stale.iter().map(|(end, _)| *end).collect(), joined });
        }
        let is_last = is_last || stale.iter().any(|(end, _)| *end <= self.deadlines.closed);
        let late = |day: &Day| !day.knows_most(resolution);
        let bytes: u64 =
            stale.iter().filter(|(_, day)| late(day)).map(|(_, day)| day.raw_size()).sum();
        let is_worth_it = bytes.saturating_mul(GROWTH) >= size(&joined);
        let wanted = |day: &Day| is_last || (is_worth_it && late(day));
        let days: Vec<i64> =
            stale.iter().filter(|(_, day)| wanted(day)).map(|(end, _)| *end).collect();
        (!days.is_empty()).then_some(Due { days, joined })
    }

    /// Which rollups are to be joined: those that know all raw samples of their days
    /// that were listed by version `seen`; without it, also those that are about to.
    pub(super) fn joins(&self, resolution: Resolution, seen: Option<u64>) -> Vec<Join> {
        let mut left = self.spans(resolution);
        left.retain(|span| span.blocks.iter().all(|block| block.set_aside.is_none()));
        let knows = |(_, day): (_, &Day)| match seen {
            Some(seen) => day.is_covered(resolution, seen),
            None => day.is_covered(resolution, u64::MAX) || day.is_due(resolution),
        };
        left.retain(|span| self.open(span.days).all(knows));
        let mut joins = Vec::new();
        for length in periods(resolution) {
            let period = |span: &Span| TimeRange::aligned(span.days.end, *length);
            let (ready, rest): (Vec<Span>, _) = left.into_iter().partition(|span| {
                period(span).start <= span.days.start && self.is_ready(period(span))
            });
            let touch = |a: &Span, b: &Span| a.days.end == b.days.start && period(a) == period(b);
            for run in ready.chunk_by(touch) {
                worth_joining(run, &mut joins);
            }
            left = rest;
        }
        joins
    }

    /// Whether all of a period has been rolled up, and its raw samples are not
    /// expiring.
    fn is_ready(&self, period: TimeRange) -> bool {
        let Deadlines { rolled_up, closed, .. } = self.deadlines;
        let stays = period.end <= self.raw_horizon || period.start >= closed.max(self.raw_horizon);
        period.end <= rolled_up && stays
    }

    /// The rollups of a resolution in order of time.
    fn spans(&self, resolution: Resolution) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for (end, day) in &self.days {
            for block in day.of(resolution) {
                let days = whole_days(block.range);
                if days.start + DAY_MS != *end {
                    // It was there on its first day.
                    continue;
                }
                match spans.last_mut().filter(|last| days.start < last.days.end) {
                    Some(last) => {
                        last.days.end = last.days.end.max(days.end);
                        last.blocks.push(Arc::clone(block));
                    }
                    None => spans.push(Span { days, blocks: vec![Arc::clone(block)] }),
                }
            }
        }
        spans
    }
}

impl Span {
    fn size(&self) -> u64 {
        self.blocks.iter().map(|block| block.size()).sum()
    }
}

impl Day {
    /// Raw blocks with samples that can be read.
    pub(super) fn readable(&self) -> impl Iterator<Item = &BlockEntry> {
        self.raw.iter().filter(|block| block.set_aside.is_none() && block.samples > 0)
    }

    /// Samples that a series has in five minutes, on average.
    fn density(&self) -> u64 {
        let window = Resolution::FiveMinutes.ms().unsigned_abs();
        let windows = |b: &BlockEntry| b.series * (b.max_time.abs_diff(b.min_time) / window + 1);
        let samples: u64 = self.readable().map(|block| block.samples).sum();
        samples / self.readable().map(windows).sum::<u64>().max(1)
    }

    fn raw_size(&self) -> u64 {
        self.readable().map(BlockEntry::size).sum()
    }

    /// The rollups of a resolution.
    pub(super) fn of(&self, resolution: Resolution) -> impl Iterator<Item = &Arc<BlockEntry>> {
        self.rollups.iter().filter(move |block| block.resolution == resolution.ms())
    }

    /// Whether rollups of a resolution stand for all raw samples that can be read and
    /// were listed by version `seen`.
    pub(super) fn is_covered(&self, resolution: Resolution, seen: u64) -> bool {
        let born = self.readable().map(|block| block.born).filter(|born| *born <= seen);
        !self.is_open && born.max().is_none_or(|born| self.knows(resolution, born))
    }

    /// Whether there are rollups of a resolution, and all know what was born then.
    fn knows(&self, resolution: Resolution, born: u64) -> bool {
        let knows = |block: &Arc<BlockEntry>| block.set_aside.is_none() && block.seen >= born;
        self.of(resolution).next().is_some() && self.of(resolution).all(knows)
    }

    /// The same but for late samples in blocks of their own: for their sake alone the
    /// day is not written again.
    fn knows_most(&self, resolution: Resolution) -> bool {
        let most = self.readable().filter(|block| block.has_most(self.readable()));
        self.knows(resolution, most.map(|block| block.born).max().unwrap_or_default())
    }

    /// Whether rollups can be made, and would know more than those that there are.
    fn is_due(&self, resolution: Resolution) -> bool {
        // Rollups may know what can be read no more.
        let is_whole =
            self.rollups.is_empty() || self.raw.iter().all(|block| block.set_aside.is_none());
        // More blocks are to be compacted first.
        let is_compacted = self.readable().count() <= MAX_SOURCES;
        !self.is_open && is_whole && is_compacted && !self.is_covered(resolution, u64::MAX)
    }
}

/// Of rollups that follow each other, those that are worth joining: none that is
/// more than [`GROWTH`] times as large as all others.
fn worth_joining(run: &[Span], joins: &mut Vec<Join>) {
    let Some((largest, size)) =
        run.iter().map(Span::size).enumerate().max_by_key(|(_, size)| *size)
    else {
        return;
    };
    let others = run.iter().map(Span::size).sum::<u64>() - size;
    if run.len() > 1 && size > others.saturating_mul(GROWTH) {
        worth_joining(&run[..largest], joins);
        worth_joining(&run[largest..=largest], joins);
        worth_joining(&run[largest + 1..], joins);
        return;
    }
    let blocks = run.iter().flat_map(|span| &span.blocks).map(|block| BlockEntry::clone(block));
    let blocks: Vec<BlockEntry> = blocks.collect();
    if !plan::jobs(blocks.clone(), true).is_empty() {
        let days = TimeRange::new(run[0].days.start, run[run.len() - 1].days.end);
        joins.push(Join { days, blocks });
    }
}

/// The times into which a joined rollup is divided, so that some of its days, told by
/// their ends, can be rolled up anew: weeks, and days of weeks that have such days.
pub(super) fn parts(range: TimeRange, days: &[i64]) -> Vec<TimeRange> {
    let has_some = |week: &TimeRange| days.iter().any(|day| week.contains(*day));
    let weeks = cut(whole_days(range), WEEK_MS).into_iter();
    weeks.flat_map(|week| if has_some(&week) { cut(week, DAY_MS) } else { vec![week] }).collect()
}

/// The times into which a joined rollup is divided when the days that have some of
/// these moments leave it; none when all do.
pub(crate) fn without_days(range: TimeRange, gone: &TimeRanges) -> Vec<TimeRange> {
    let days = cut(whole_days(range), DAY_MS).into_iter().filter(|day| gone.overlaps(*day));
    let days: Vec<i64> = days.map(|day| day.end).collect();
    let mut parts = parts(range, &days);
    parts.retain(|part| !days.iter().any(|day| part.contains(*day)));
    parts
}

/// The days that a range touches.
pub(super) fn whole_days(range: TimeRange) -> TimeRange {
    TimeRange::new(day_end(range.start.saturating_add(1)) - DAY_MS, day_end(range.end))
}

/// Cuts a range at the multiples of `length`, in milliseconds.
fn cut(range: TimeRange, length: i64) -> Vec<TimeRange> {
    let (mut parts, mut start) = (Vec::new(), range.start);
    while start < range.end {
        let end = TimeRange::aligned(start + 1, length).end.min(range.end);
        parts.push(TimeRange::new(start, end));
        start = end;
    }
    parts
}

#[cfg(test)]
mod tests;
