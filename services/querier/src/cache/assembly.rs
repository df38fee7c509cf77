//! Assembles the result of a query from cached segments and from evaluations of the other steps.
//!
//! An annotation does not record its steps. The annotations of a sliced segment are therefore
//! known to apply only if an unsliced segment has them too. Otherwise its steps are evaluated again,
//! one period at a time, so that a later slice affects only one period.

use std::cmp::Reverse;
use std::sync::Arc;

use varve_model::rollup::Resolution;
use varve_model::{Error, Series, TimeRange, TimeRanges};
use varve_promql::annotations::Annotations;
use varve_promql::concatenation::Concatenation;
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, Reservation};
use varve_promql::value::{QueryOutput, QueryStats, QueryValue, matrix_memory};
use varve_query::Session;

use super::corrections;
use super::entry::Entry;
use super::grid::Grid;
use super::segment::{self, Segment};

/// Maximum number of separate ranges of cached steps in a result. Each gap needs an evaluation.
const MAX_CACHED_RANGES: usize = 8;

/// The parts of a query result.
pub(super) struct Assembly<'a> {
    session: &'a Session,
    grid: &'a Grid<'a>,
    entry: &'a Entry,
    /// The segments that are used from the entry.
    pub(super) cached: Vec<Segment>,
    /// The segments that were evaluated for this query, with their values.
    evaluated: Vec<(Segment, Vec<Series>)>,
    peak_samples: u64,
    reserved: Reservation,
}

impl<'a> Assembly<'a> {
    /// Starts a result with the `valid` steps of `entry`.
    pub(super) fn new(
        session: &'a Session,
        grid: &'a Grid<'a>,
        entry: &'a Entry,
        valid: &TimeRanges,
    ) -> Result<Self, Error> {
        let mut ranges = segment::steps(&entry.segments).intersection(valid).as_slice().to_vec();
        ranges.sort_unstable_by_key(|steps| Reverse(steps.end - steps.start));
        let longest: TimeRanges = ranges.into_iter().take(MAX_CACHED_RANGES).collect();
        let cached = segment::within(grid, &entry.segments, &longest);
        let budget: Arc<dyn MemoryBudget> = session.budget();
        let reserved = Reservation::new(&budget, 0)?;
        Ok(Self { session, grid, entry, cached, evaluated: Vec::new(), peak_samples: 0, reserved })
    }

    /// Evaluates all steps that the entry cannot serve. Returns `false` if only a single evaluation
    /// of the whole query can produce its annotations.
    pub(super) async fn complete<F: Future<Output = Result<QueryOutput, Error>>>(
        &mut self,
        evaluate: &impl Fn(Query) -> F,
    ) -> Result<bool, Error> {
        while self.can_join_annotations() {
            let Some(steps) = self.missing_steps().or_else(|| self.unconfirmed_steps()) else {
                return Ok(true);
            };
            let others = TimeRanges::from(self.grid.steps).without(&steps.into());
            self.cached = segment::within(self.grid, &self.cached, &others);
            self.evaluate(steps, evaluate).await?;
        }
        Ok(false)
    }

    /// Returns the segments that were evaluated for this query.
    pub(super) fn evaluated(&self) -> impl Iterator<Item = &Segment> {
        self.evaluated.iter().map(|(segment, _)| segment)
    }

    /// Returns all segments, sorted by time.
    pub(super) fn segments(&self) -> Vec<&Segment> {
        let mut all: Vec<_> = self.cached.iter().chain(self.evaluated()).collect();
        all.sort_unstable_by_key(|segment| segment.steps);
        all
    }

    /// Returns upper bounds on the statistics of the whole query.
    pub(super) fn stats(&self) -> QueryStats {
        let cached: u64 = self.cached.iter().map(|segment| segment.series_read).sum();
        let evaluated: u64 = self.evaluated().map(|segment| segment.series_read).sum();
        QueryStats {
            series: cached.min(self.entry.series_read) + evaluated,
            peak_samples: self.peak_samples,
            ..segment::sample_stats(&self.segments())
        }
    }

    /// Returns the result of the query.
    pub(super) fn output(&mut self, stats: QueryStats) -> Result<QueryOutput, Error> {
        let cached = segment::steps(&self.cached);
        let cached = cached.as_slice().iter().map(|steps| (*steps, &*self.entry.series));
        let evaluated = self.evaluated.iter().map(|(segment, series)| (segment.steps, &**series));
        let mut parts: Vec<_> = cached.chain(evaluated).collect();
        parts.sort_unstable_by_key(|(steps, _)| *steps);
        // The result is a copy of the evaluated series and of some cached series.
        self.reserved.grow(self.reserved.bytes() + matrix_memory(&self.entry.series))?;
        let value = QueryValue::Matrix(Concatenation::of_steps(parts));
        let (mut annotations, segments) = (self.confirmed_annotations(), self.segments());
        if segments.len() > 1 {
            let count = corrections::count(&segments, self.grid.steps.end, self.grid.query.step_ms);
            annotations.set_monotonicity_count(count);
        }
        Ok(QueryOutput { value, annotations, stats, ..QueryOutput::default() })
    }

    /// Returns the first consecutive steps that are in no segment.
    fn missing_steps(&self) -> Option<TimeRange> {
        let missing = TimeRanges::from(self.grid.steps).without(&segment::steps(self.segments()));
        missing.as_slice().first().copied()
    }

    /// Returns the annotations that are known to apply to the query.
    fn confirmed_annotations(&self) -> Annotations {
        let mut all = Annotations::default();
        for segment in self.segments().into_iter().filter(|segment| !segment.is_slice) {
            all.merge(segment.annotations.clone());
        }
        all
    }

    /// Returns one period of cached steps whose annotations may not apply to the query.
    fn unconfirmed_steps(&self) -> Option<TimeRange> {
        let confirmed = self.confirmed_annotations();
        // Later steps stay longer in the range of a dashboard, where they can confirm annotations.
        let mut slices = self.cached.iter().filter(|segment| segment.is_slice);
        let segment = slices.rfind(|segment| !confirmed.includes(&segment.annotations))?;
        Some(self.grid.first_period(segment.steps))
    }

    /// Returns whether the annotations of the segments can be combined into the annotations of the
    /// whole query.
    fn can_join_annotations(&self) -> bool {
        let segments = self.segments();
        if matches!(segments[..], [only] if only.steps == self.grid.steps && !only.is_slice) {
            return true;
        }
        // An approximation names the coarsest rollups that its series has anywhere in the query.
        let resolutions = segment::resolutions(segments.iter().copied());
        let reads_hours = resolutions.iter().any(|resolution| resolution == Resolution::Hour);
        !segments.iter().any(|Segment { annotations, .. }| {
            annotations.has_overlaps()
                || (annotations.monotonicity().is_some() && !self.grid.can_join_corrections)
                || (reads_hours && annotations.has_approximation(Resolution::FiveMinutes))
        })
    }

    /// Evaluates `steps`. Only the first step of a query is treated specially, so the evaluation
    /// starts one step early if the query has that step.
    async fn evaluate<F: Future<Output = Result<QueryOutput, Error>>>(
        &mut self,
        steps: TimeRange,
        evaluate: &impl Fn(Query) -> F,
    ) -> Result<(), Error> {
        let grid = self.grid;
        let output =
            evaluate(grid.query_for(steps.start.max(grid.query.start_ms), steps.end)).await?;
        let segment = Segment::new(grid, steps, &output, self.session.coverage().resolutions);
        let QueryValue::Matrix(series) = output.value else {
            return Err(Error::execution(
                "failed to evaluate range query: the result is not a matrix",
            ));
        };
        self.reserved.grow(matrix_memory(&series))?;
        self.peak_samples = self.peak_samples.max(output.stats.peak_samples);
        self.evaluated.push((segment, series));
        Ok(())
    }
}
