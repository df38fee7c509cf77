//! Chooses whether a selector reads raw samples or rollups (downsampled data) for each part of its
//! time range.
//!
//! Most blocks store the raw samples of a series in rows of two hours, so the resolution is chosen
//! for each two-hour period. A rollup is usable if no range of the query starts or ends inside one
//! of the rollup's windows. Each period uses the coarsest usable rollup, or raw samples if no
//! rollup is usable. Where raw samples have expired, the finest rollup with the needed columns is
//! used. A window that the query only partly covers is then read whole.
//!
//! A range may also start in the last minute of a window. The `tails` module then checks each
//! series. If the query allows estimates, periods without a usable rollup use the coarsest allowed
//! rollup, and no series is checked.
//!
//! The one-hour rollups of release 0.1.0 may lack the second moments. Until the compactor has
//! rebuilt them, the functions that need the moments read raw samples.
//!
//! Samples that arrive after a rollup was built are called late samples and are missing from the
//! rollup. A raw block has late samples if its `data_version` is greater than the rollup's
//! `source_version`. The series in such a block are read from raw blocks (see the `late` module).
//! Compaction can merge the late samples into a block that contains all series. All series are then
//! read from raw blocks until the rollup is rebuilt.
//!
//! Imported rollups have no raw samples, so they are always read. They fill only the windows in which
//! a series has no other data. A partly filled one-hour window would hide the imported five-minute
//! windows in its gaps, so their periods use one-hour rollups only if no finer data remains.

mod coverage;

use varve_block::BlockEntry;
use varve_model::rollup::{Resolution, RollupNeeds, ha};
use varve_model::{DAY_MS, Deletion, TimeRange, TimeRanges, WINDOW_MS, window_end};
use varve_promql::source::Rollups;

use self::coverage::Coverage;

/// The rollup resolutions, coarsest first.
const ROLLUPS: [Resolution; 2] = [Resolution::Hour, Resolution::FiveMinutes];

/// The time ranges to read at each resolution. The default plan reads only raw samples.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ResolutionPlan {
    hour: TimeRanges,
    five_minutes: TimeRanges,
    /// The time ranges in which imported rollups are read.
    pub(crate) imported: TimeRanges,
    /// The ranges in which rollups are used although raw samples still exist.
    pub(crate) replaced: TimeRanges,
    /// The time ranges of the chosen rollups, each with the catalog version that its rollups were
    /// built from. Raw samples that were committed after that version are missing from the rollups.
    source_versions: Vec<(TimeRange, u64)>,
    /// The window tails in `replaced` that must be checked for each series.
    pub(crate) tails: TimeRanges,
    /// The time ranges of the raw week blocks.
    weeks: TimeRanges,
    /// The rollup columns to read.
    pub(crate) needs: RollupNeeds,
}

/// Expands `range` to whole two-hour periods, aligned to UTC. Except for week blocks, blocks store
/// the raw samples of a series in one row per period.
pub(crate) fn whole_rows(range: TimeRange) -> TimeRange {
    let first = TimeRange::aligned(range.start.saturating_add(1), WINDOW_MS);
    TimeRange::new(first.start, window_end(range.end))
}

/// Returns the two-hour periods of `times` in which `allowed` permits rollups of `resolution`.
fn usable(allowed: &Rollups, resolution: Resolution, times: &TimeRanges) -> TimeRanges {
    let unusable = times.as_slice().iter().flat_map(|t| allowed.unusable_ranges(resolution, *t));
    times.without(&unusable.map(whole_rows).collect())
}

impl ResolutionPlan {
    /// Chooses the resolutions for reading `range` from `blocks`, which must belong to one catalog
    /// version.
    ///
    /// Raw samples up to the time `raw_horizon` have expired. `deletions` lists the deletion
    /// requests that may affect the selected series. `allowed` specifies which rollups may replace
    /// raw samples.
    pub(crate) fn new(
        blocks: &[BlockEntry],
        deletions: &[Deletion],
        raw_horizon: i64,
        range: TimeRange,
        allowed: &Rollups,
    ) -> Self {
        let imported = blocks.iter().filter(|b| b.is_imported_rollup());
        let TimeRange { start, end } = ha::context(range);
        let times = |b: &BlockEntry| TimeRange::new(start.max(b.range.start), end.min(b.range.end));
        let imported = imported.map(times).filter(|t| !t.is_empty()).map(whole_rows).collect();
        let mut plan = Self { needs: allowed.needs, imported, ..Self::default() };
        // The kept samples show where other data takes precedence over imported windows.
        plan.needs.samples |= !plan.imported.is_empty();
        let rollups = || blocks.iter().filter(|b| b.is_derived_rollup());
        let (Some(start), Some(end)) =
            (rollups().map(|b| b.range.start).min(), rollups().map(|b| b.range.end).max())
        else {
            return plan;
        };
        // The requested range may be unbounded, so limit it to the period for which rollups exist.
        let range = TimeRange::new(range.start.max(start), range.end.min(end));
        if range.is_empty() {
            return plan;
        }
        let expired = TimeRanges::from(TimeRange::new(i64::MIN, raw_horizon));
        let [hour, five_minutes] = ROLLUPS.map(|r| Coverage::new(blocks, deletions, r, &expired));
        let coverage = |resolution| match resolution {
            Resolution::Hour => &hour,
            _ => &five_minutes,
        };
        let mut left = TimeRanges::from(whole_rows(range));
        let available = |resolution: Resolution| {
            let is_finer =
                |b: &&BlockEntry| b.is_imported_rollup() && b.resolution < resolution.ms();
            let finer = blocks.iter().filter(is_finer).map(|b| whole_rows(b.range)).collect();
            coverage(resolution).providing(allowed.needs).without(&finer)
        };
        for resolution in ROLLUPS {
            let times = left.intersection(&available(resolution));
            // Without raw samples, a dense tail must be estimated, so prefer the finest rollup.
            let unchecked = usable(allowed, resolution, &times.intersection(&expired));
            let relaxed = allowed.with_checked_tails(resolution);
            let checked = usable(&relaxed, resolution, &times.without(&expired));
            plan.assign(resolution, &checked.union(&unchecked), &mut left);
        }
        if allowed.allows_estimates {
            let any_ranges = Rollups { ranges: Vec::new(), ..*allowed };
            for resolution in ROLLUPS {
                let times = left.intersection(&available(resolution)).without(&expired);
                let times = usable(&any_ranges, resolution, &times);
                plan.needs.samples |= !times.is_empty();
                plan.assign(resolution, &times, &mut left);
            }
        }
        // A row of a week block covers a day. Once that row is decoded, rollups only add work.
        plan.weeks = blocks.iter().filter(|b| b.is_raw_week()).map(|b| b.range).collect();
        let rows = left.intersection(&plan.weeks).without(&expired);
        let days: TimeRanges = rows.as_slice().iter().map(|time| time.whole(DAY_MS)).collect();
        plan.hour = plan.hour.without(&days);
        plan.five_minutes = plan.five_minutes.without(&days);
        // Where raw samples have expired, use a rollup even if the result is approximate. Prefer
        // rollups that cover all series, then rollups with the needed columns, then the finer
        // resolution.
        let mut choices: Vec<(bool, bool, Resolution)> = Vec::new();
        for resolution in ROLLUPS {
            let lacks = !resolution.has(allowed.needs);
            choices.extend([(false, lacks, resolution), (true, lacks, resolution)]);
        }
        choices.sort_unstable();
        for (in_part, _, resolution) in choices {
            let coverage = coverage(resolution);
            let all = if in_part { &coverage.partial } else { &coverage.complete };
            let available = left.intersection(&expired).intersection(all);
            // The kept samples show when a series existed within a window, and substitute for
            // missing columns.
            plan.needs.samples |= !available.is_empty();
            plan.assign(resolution, &available, &mut left);
        }
        for resolution in ROLLUPS {
            let times = plan.of(resolution);
            let used = coverage(resolution)
                .source_versions
                .iter()
                .filter(|(time, _)| times.overlaps(*time));
            let used: Vec<_> = used.copied().collect();
            plan.source_versions.extend(used);
        }
        plan.replaced = plan.hour.union(&plan.five_minutes).without(&expired);
        for resolution in ROLLUPS {
            let tails = allowed.tails(resolution, &plan.of(resolution).without(&expired));
            plan.needs.samples |= !tails.is_empty();
            if !allowed.allows_estimates {
                plan.tails = plan.tails.union(&tails);
            }
        }
        plan
    }

    /// Expands two-hour `periods` to the raw rows that contain them, as far as rollups replace these
    /// rows.
    pub(crate) fn replaced_rows(&self, periods: &TimeRanges) -> TimeRanges {
        let in_weeks = periods.intersection(&self.weeks);
        let days = in_weeks.as_slice().iter().map(|time| time.whole(DAY_MS)).collect();
        periods.union(&days).intersection(&self.replaced)
    }

    fn assign(&mut self, resolution: Resolution, times: &TimeRanges, left: &mut TimeRanges) {
        let of = match resolution {
            Resolution::Hour => &mut self.hour,
            _ => &mut self.five_minutes,
        };
        *of = of.union(times);
        *left = left.without(times);
    }

    /// Returns the ranges in which rollups of `resolution` are used. Always empty for raw samples.
    pub(crate) fn of(&self, resolution: Resolution) -> &TimeRanges {
        const NEVER: &TimeRanges = &TimeRanges::EMPTY;
        match resolution {
            Resolution::Raw => NEVER,
            Resolution::FiveMinutes => &self.five_minutes,
            Resolution::Hour => &self.hour,
        }
    }

    /// Returns whether the plan reads only raw samples.
    pub(crate) fn is_raw(&self) -> bool {
        self.hour.is_empty() && self.five_minutes.is_empty() && self.imported.is_empty()
    }

    /// Extends `range` to whole hours where imported rollups are read. A raw sample hides its
    /// imported window even if the sample is outside `range`, or at the start of the window.
    pub(crate) fn raw_range(&self, range: TimeRange) -> TimeRange {
        let window = |time| self.imported.contains(time).then(|| Resolution::Hour.window(time));
        TimeRange::new(
            window(range.start.saturating_add(1))
                .map_or(range.start, |first| first.start.saturating_sub(1)),
            window(range.end).map_or(range.end, |last| last.end),
        )
    }

    /// Returns the time ranges to read from `block` when a selector requests `range`.
    pub(crate) fn times(&self, block: &BlockEntry, range: TimeRange) -> TimeRanges {
        let (span, range) = (TimeRanges::from(block.span()), self.raw_range(range));
        match Resolution::from_ms(block.resolution) {
            // Skip a block with an unknown resolution. A newer Varve version must have written it.
            None => TimeRanges::EMPTY,
            Some(Resolution::Raw) if self.is_late(block) => span.intersection(&range.into()),
            Some(Resolution::Raw) => span.intersection(&range.into()).without(&self.replaced),
            // Do not clip to `range`, because a rollup window that overlaps either end of `range`
            // is read whole.
            Some(_) if block.is_imported_rollup() => span.intersection(&self.imported),
            Some(resolution) => span.intersection(self.of(resolution)),
        }
    }

    /// Returns whether a raw block has samples that the rollup chosen for their time range lacks.
    /// They were committed after the rollup was built, or were quarantined before.
    fn is_late(&self, block: &BlockEntry) -> bool {
        let unknown = |(time, version): &(TimeRange, u64)| {
            block.data_version > *version && time.overlaps(&block.range)
        };
        let mut missing = block.missing_rollups.iter().filter_map(|ms| Resolution::from_ms(*ms));
        self.source_versions.iter().any(unknown)
            || missing.any(|resolution| self.of(resolution).overlaps(block.span()))
    }

    /// Returns whether rollups replace a raw block's samples in at least part of its range.
    pub(crate) fn is_replaced(&self, block: &BlockEntry) -> bool {
        let is_raw = block.resolution == Resolution::Raw.ms();
        is_raw && !self.is_late(block) && self.replaced.overlaps(block.span())
    }
}

#[cfg(test)]
mod dashboard_tests;
#[cfg(test)]
mod tests;
