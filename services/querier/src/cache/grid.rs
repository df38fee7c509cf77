//! The steps of a range query, and the data on which they depend.
//!
//! A sequence of steps is a left-open [`TimeRange`]. It ends at the last step, and starts at the
//! step before the first one.

use varve_model::{DAY_MS, TimeRange, TimeRanges};
use varve_promql::engine::{Engine, Query, Splittable};
use varve_promql::source::Selection;

/// The largest time and step that can be cached, in milliseconds. Their sums cannot overflow.
const MAX_TIME_MS: i64 = 1 << 60;
/// Maximum number of periods into which a query is divided.
const MAX_PERIODS: i64 = 32;

/// Returns all steps of a query, or `None` unless it has several steps.
pub(super) fn steps_of(query: &Query) -> Option<TimeRange> {
    let Query { start_ms, end_ms, step_ms, .. } = *query;
    let is_supported = (2..MAX_TIME_MS).contains(&step_ms)
        && [start_ms, end_ms].iter().all(|time| (-MAX_TIME_MS..MAX_TIME_MS).contains(time));
    (is_supported && end_ms - start_ms >= step_ms)
        .then(|| TimeRange::new(start_ms - step_ms, end_ms - (end_ms - start_ms) % step_ms))
}

/// Returns the number of steps in `steps`.
pub(super) fn count(steps: TimeRange, step_ms: i64) -> usize {
    ((steps.end - steps.start) / step_ms) as usize
}

/// A range query whose steps can be evaluated separately.
pub(super) struct Grid<'a> {
    pub(super) query: &'a Query,
    pub(super) steps: TimeRange,
    pub(super) selections: Vec<Selection>,
    /// Whether the counts of corrected classic histograms can be combined across evaluations.
    pub(super) can_join_corrections: bool,
    /// The amount by which the alignment of subqueries can shift the reads of a step, in milliseconds.
    jitter_ms: i64,
}

impl<'a> Grid<'a> {
    /// Returns the grid of a query, or `None` if the query cannot be cached.
    pub(super) fn of(engine: &Engine, query: &'a Query) -> Option<Self> {
        let (steps, options) = (steps_of(query)?, engine.options());
        let Splittable { selections, subquery_steps_ms, has_one_quantile_call } =
            engine.splittable(query)?;
        (!selections.is_empty()).then_some(Self {
            query,
            steps,
            selections,
            // With delayed name removal, each metric has its own count.
            can_join_corrections: has_one_quantile_call && !options.delayed_name_removal,
            jitter_ms: subquery_steps_ms,
        })
    }

    /// Returns the query for the steps from `first_ms` to `last_ms`.
    pub(super) fn query_for(&self, first_ms: i64, last_ms: i64) -> Query {
        // A query that ends at its start would be evaluated as an instant query.
        Query { start_ms: first_ms, end_ms: last_ms.max(first_ms + 1), ..self.query.clone() }
    }

    /// Returns the steps that do not depend on any of the times in `changes`, which yields one item
    /// per selection.
    pub(super) fn unaffected_by<'t>(
        &self,
        changes: impl IntoIterator<Item = &'t TimeRanges>,
    ) -> TimeRanges {
        let affected = self.selections.iter().zip(changes).flat_map(|(selection, changes)| {
            let (before, after) = self.reach(selection);
            changes.as_slice().iter().map(move |change| {
                let start = self.step_at(change.start.saturating_sub(after));
                TimeRange::new(start, self.step_at(change.end.saturating_add(before)))
            })
        });
        TimeRanges::from(self.steps).without(&affected.collect())
    }

    /// Returns the leading `steps` that are in the same period. A period is one day, unless the query
    /// or the range of a selector is too long to evaluate each day separately.
    pub(super) fn first_period(&self, steps: TimeRange) -> TimeRange {
        let reaches = self.selections.iter().map(|selection| self.reach(selection));
        let longest = reaches.map(|(before, after)| before.saturating_add(after)).max();
        let length = longest.unwrap_or(0).max((self.steps.end - self.steps.start) / MAX_PERIODS);
        let period_ms = TimeRange::aligned(length.clamp(1, MAX_TIME_MS), DAY_MS).end;
        let period = TimeRange::aligned(steps.start + self.query.step_ms, period_ms);
        TimeRange::new(steps.start, self.step_at(period.end).min(steps.end))
    }

    /// Returns how far before and after its own time a step depends on the samples of a selection.
    ///
    /// The reach includes the reads of the previous step. These determine the counter reset hints
    /// of histograms, and a subquery is also evaluated between two steps.
    fn reach(&self, selection: &Selection) -> (i64, i64) {
        let Query { start_ms, step_ms, .. } = *self.query;
        let before = (start_ms + step_ms).saturating_sub(selection.range.start);
        let after = selection.range.end.saturating_sub(self.steps.end);
        (before.saturating_add(self.jitter_ms), after.saturating_add(self.jitter_ms))
    }

    /// Returns the last step at or before `time`, within the bounds of [`Self::steps`].
    fn step_at(&self, time: i64) -> i64 {
        let time = time.clamp(self.steps.start, self.steps.end);
        time - (time - self.steps.start) % self.query.step_ms
    }
}
