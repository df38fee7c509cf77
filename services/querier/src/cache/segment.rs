//! Segments, which record the annotations and the reads of consecutive steps from one evaluation.

use varve_model::rollup::Resolutions;
use varve_model::{TimeRange, TimeRanges};
use varve_promql::annotations::Annotations;
use varve_promql::value::{QueryOutput, QueryStats};

use super::grid::{Grid, count};

/// Consecutive steps from one evaluation, without their values.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) steps: TimeRange,
    /// Whether the evaluation included the previous step. If not, the first step was treated
    /// specially, and is valid only at the start of a query.
    has_previous_step: bool,
    /// The annotations of the whole evaluation.
    pub(super) annotations: Annotations,
    /// Whether the segment has lost steps that may have caused some of `annotations`.
    pub(super) is_slice: bool,
    pub(super) resolutions: Resolutions,
    /// Number of series that the whole evaluation read.
    pub(super) series_read: u64,
    samples: Vec<StepSamples>,
}

/// The sample counts of one step.
#[derive(Clone, Copy)]
struct StepSamples {
    used: u64,
    /// The samples that no earlier step has used.
    read: u64,
}

impl Segment {
    /// Creates the segment for `steps`, which are the last steps of `output`.
    pub(super) fn new(
        grid: &Grid<'_>,
        steps: TimeRange,
        output: &QueryOutput,
        resolutions: Resolutions,
    ) -> Self {
        let has_previous_step = steps.start > grid.steps.start;
        let QueryStats { samples_per_step, samples_read_per_step, series, .. } = &output.stats;
        let samples = samples_per_step.iter().zip(samples_read_per_step);
        let samples = samples.map(|(used, read)| StepSamples { used: *used, read: *read });
        Self {
            steps,
            has_previous_step,
            annotations: output.annotations.clone(),
            is_slice: false,
            resolutions,
            series_read: *series,
            samples: samples.skip(usize::from(has_previous_step)).collect(),
        }
    }

    /// Returns the approximate memory size of the segment, in bytes.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.annotations.memory() + size_of_val(&*self.samples)
    }

    /// Returns the part of the segment that consists of `steps`, for use in `grid`.
    fn slice(&self, grid: &Grid<'_>, steps: TimeRange) -> Self {
        let step_ms = grid.query.step_ms;
        let skipped = count(TimeRange::new(self.steps.start, steps.start), step_ms);
        let samples = self.samples.iter().skip(skipped).take(count(steps, step_ms));
        let has_previous_step = steps.start > grid.steps.start;
        Self {
            steps,
            has_previous_step,
            annotations: self.annotations.clone(),
            is_slice: self.is_slice
                || (steps, has_previous_step) != (self.steps, self.has_previous_step),
            samples: samples.copied().collect(),
            ..*self
        }
    }
}

/// Returns the parts of `segments` that are in `steps` and that `grid` can use.
pub(super) fn within<'a>(
    grid: &Grid<'_>,
    segments: impl IntoIterator<Item = &'a Segment>,
    steps: &TimeRanges,
) -> Vec<Segment> {
    let mut parts = Vec::new();
    for segment in segments {
        let mut usable = segment.steps;
        if !segment.has_previous_step && usable.start > grid.steps.start {
            usable.start += grid.query.step_ms;
        }
        let common = TimeRanges::from(usable).intersection(steps);
        parts.extend(common.as_slice().iter().map(|steps| segment.slice(grid, *steps)));
    }
    parts
}

/// Returns the steps of `segments`.
pub(super) fn steps<'a>(segments: impl IntoIterator<Item = &'a Segment>) -> TimeRanges {
    segments.into_iter().map(|segment| segment.steps).collect()
}

/// Returns upper bounds on the sample counts of a query that consists of the sorted `segments`.
pub(super) fn sample_stats(segments: &[&Segment]) -> QueryStats {
    let samples = segments.iter().flat_map(|segment| &segment.samples);
    let (used, mut read): (Vec<u64>, Vec<u64>) = samples.map(|step| (step.used, step.read)).unzip();
    if let Some(first) = read.first_mut() {
        // The first step of a query reads all samples that it uses.
        *first = used[0].max(*first);
    }
    QueryStats {
        samples: used.iter().sum(),
        samples_per_step: used,
        samples_read: read.iter().sum(),
        samples_read_per_step: read,
        ..QueryStats::default()
    }
}

/// Returns the resolutions of the blocks from which `segments` were computed.
pub(super) fn resolutions<'a>(segments: impl IntoIterator<Item = &'a Segment>) -> Resolutions {
    segments.into_iter().fold(Resolutions::default(), |all, one| all.union(one.resolutions))
}
