//! Tracks the corrections that a histogram quantile function makes to classic histograms whose
//! cumulative bucket counts decrease. The corrections of all steps are summarized in one info
//! annotation per metric name.

use std::collections::BTreeMap;

use super::buckets::Correction;
use crate::annotations::{Annotation, Monotonicity};
use crate::ast::Span;
use crate::eval::context::Context;
use crate::eval::scalar::Scalars;
use crate::plan::Grid;

/// The corrections that one function call made to decreasing bucket counts, by metric name.
pub(super) struct Corrections<'g> {
    grid: &'g Grid,
    /// Position of the histogram argument in the query.
    pub(super) span: Span,
    by_metric: BTreeMap<String, MetricCorrections>,
    /// For each step, whether an earlier quantile has already corrected the buckets.
    done: Vec<bool>,
}

/// The corrections for one metric name.
struct MetricCorrections {
    detail: Monotonicity,
    /// Number of corrected samples at each step.
    counts: Vec<u32>,
}

impl<'g> Corrections<'g> {
    pub(super) fn new(grid: &'g Grid, span: Span) -> Self {
        Self { grid, span, by_metric: BTreeMap::new(), done: vec![false; grid.steps] }
    }

    /// Records that the bucket counts of one histogram of the metric `name` were corrected at
    /// `step`.
    pub(super) fn record(&mut self, step: usize, name: &str, correction: &Correction) {
        if self.done.get(step).is_none_or(|done| *done) {
            return;
        }
        let time = self.grid.time(step);
        let new = Monotonicity {
            min_time: time,
            max_time: time,
            min_bucket: correction.min_bucket,
            max_bucket: correction.max_bucket,
            max_diff: correction.max_diff,
            count: 0,
            first_corrections: 0,
        };
        let steps = self.grid.steps;
        let by_metric = self
            .by_metric
            .entry(name.to_owned())
            .or_insert_with(|| MetricCorrections { detail: new, counts: vec![0; steps] });
        by_metric.detail.merge(&new);
        by_metric.counts[step] += 1;
    }

    /// Marks each step whose quantile is between 0 and 1 as corrected, so that no further
    /// corrections are recorded for that step.
    ///
    /// Prometheus corrects the buckets in place for the first valid quantile, so later quantiles
    /// need no correction.
    pub(super) fn mark_corrected(&mut self, quantiles: &Scalars) {
        for (step, done) in self.done.iter_mut().enumerate() {
            *done |= (0.0..=1.0).contains(&quantiles.at(step));
        }
    }

    /// Adds one annotation per metric name to the query.
    pub(super) fn annotate(self, ctx: &Context<'_>) {
        for (name, MetricCorrections { mut detail, counts }) in self.by_metric {
            detail.count = prometheus_count(&counts);
            detail.first_corrections = counts.iter().find(|n| **n > 0).map_or(0, |n| (*n).into());
            ctx.annotate(Annotation::forced_monotonicity(&name, detail, self.span));
        }
    }
}

/// Returns the number of corrected samples as Prometheus reports it.
///
/// Prometheus doubles its running count at every step after the first correction.
fn prometheus_count(by_step: &[u32]) -> i64 {
    let mut steps = by_step.iter().map(|n| i64::from(*n)).skip_while(|n| *n == 0);
    let first = steps.next().unwrap_or(0);
    steps.fold(first, |count, n| count.wrapping_add(n).wrapping_mul(2))
}

#[cfg(test)]
mod tests {
    use super::prometheus_count;

    #[test]
    fn monotonicity_fix_count_doubles_as_in_prometheus() {
        for (by_step, count) in
            [(&[0, 3][..], 3), (&[1], 1), (&[1, 0], 2), (&[0, 1, 1, 0], 8), (&[], 0)]
        {
            assert_eq!(prometheus_count(by_step), count, "{by_step:?}");
        }
        assert_eq!(prometheus_count(&[1; 100]), -2);
    }
}
