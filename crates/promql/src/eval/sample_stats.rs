//! Sample statistics, counted as in Prometheus (util/stats).
//!
//! Each step has two counts: all samples that it uses, and the samples that no earlier step has
//! used.

use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use varve_model::{Counts as Buckets, Error, Histogram};

use super::context::{Context, MemoryGuard};
use super::row::{Row, is_absent, vectorized};
use crate::plan::{Grid, Scope, ScopeId, ScopeKind};

/// The sample counts for each step of one grid (a sequence of evaluation times).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// Number of samples that each step uses.
    pub(crate) touched: Vec<u64>,
    /// For each step, the number of samples that no earlier step has used.
    pub(crate) read: Vec<u64>,
    /// Number of series read, in total for all steps.
    pub(crate) series: u64,
}

/// The sample counts of a query, kept separately for each grid. A grid is the sequence of
/// evaluation times of the query, a subquery or a step-invariant subexpression.
#[derive(Debug, Default)]
pub(crate) struct SampleStats(Vec<Mutex<(Counts, Option<MemoryGuard>)>>);

/// Returns how many samples a histogram counts as, based on its memory size in Prometheus.
pub(crate) fn size(h: &Arc<Histogram>) -> u64 {
    let (positive, negative) = match &h.counts {
        Buckets::Int { positive, negative, .. } => (positive.len(), negative.len()),
        Buckets::Float { positive, negative, .. } => (positive.len(), negative.len()),
    };
    let words = h.positive_spans.len()
        + h.negative_spans.len()
        + h.custom_bounds.len()
        + positive
        + negative;
    (168 + 8 * words as u64 + 8) / 16
}

impl Counts {
    pub(crate) fn new(steps: usize) -> Self {
        Self { touched: vec![0; steps], read: vec![0; steps], series: 0 }
    }

    /// Counts the samples in a selector's row as `touched`. If `by_size` is false, a histogram
    /// counts as one sample.
    pub(crate) fn row(&mut self, row: &Row, by_size: bool) {
        let steps = row.float_steps();
        let (touched, cells) = (&mut self.touched[steps.clone()], &row.floats[steps]);
        vectorized(
            cells.len(),
            #[inline(always)]
            || {
                for (touched, v) in touched.iter_mut().zip(cells) {
                    *touched += u64::from(!is_absent(*v));
                }
            },
        );
        for (step, h) in row.histograms.as_deref().unwrap_or_default().iter().enumerate() {
            self.touched[step] += h.as_ref().map_or(0, |h| if by_size { size(h) } else { 1 });
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        let each = |to: &mut [u64], from: &[u64]| {
            to.iter_mut().zip(from).for_each(|(to, from)| *to += from);
        };
        each(&mut self.touched, &other.touched);
        each(&mut self.read, &other.read);
        self.series += other.series;
    }

    /// Adds the sample counts of a subquery (`child`) to the steps of the enclosing expression.
    /// `window` returns the time range that each enclosing step reads from the subquery. These
    /// ranges must only move forward.
    ///
    /// All samples in a range count as `touched`. Samples that are in no earlier range also count
    /// as `read`.
    fn windows(
        &mut self,
        window: impl Fn(usize) -> (i64, i64),
        (child, inner): (&Self, &Grid),
        gaps: bool,
    ) {
        let (mut first, mut next, mut in_window) = (0, 0, 0);
        for step in 0..self.touched.len() {
            let (start, end) = window(step);
            while next < inner.steps && inner.time(next) <= end {
                in_window += child.touched[next];
                if gaps || inner.time(next) > start {
                    self.read[step] += child.read[next];
                }
                next += 1;
            }
            while first < next && inner.time(first) <= start {
                in_window -= child.touched[first];
                first += 1;
            }
            self.touched[step] += in_window;
        }
    }
}

impl SampleStats {
    pub(crate) fn new(scopes: usize) -> Self {
        let mut all = Vec::new();
        all.resize_with(scopes, Mutex::default);
        Self(all)
    }

    /// Adds to the counts of a grid.
    pub(crate) fn add(
        &self,
        ctx: &Context<'_>,
        scope: ScopeId,
        counts: &Counts,
    ) -> Result<(), Error> {
        let mut to = self.0[scope].lock().unwrap_or_else(PoisonError::into_inner);
        if to.1.is_none() {
            let steps = counts.touched.len();
            to.1 = Some(ctx.reserve(16 * steps, 0)?);
            to.0 = Counts::new(steps);
        }
        to.0.add(counts);
        Ok(())
    }

    /// Takes the counts of each grid. They are empty for a grid whose nodes read nothing.
    pub(crate) fn take(&self) -> Vec<Counts> {
        let take = |m: &Mutex<(Counts, Option<MemoryGuard>)>| {
            let mut locked = m.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut locked.0)
        };
        self.0.iter().map(take).collect()
    }

    /// Returns the counts of all grids, attributed to the steps of the query's own grid.
    ///
    /// If `gaps` is true, samples that a subquery reads between two range windows are counted too.
    pub(crate) fn total(&self, scopes: &[Scope], gaps: bool) -> Counts {
        let mut all = self.take();
        let series = all.iter().map(|counts| counts.series).sum();
        for i in (1..all.len()).rev() {
            let (scope, child) = (scopes[i], std::mem::take(&mut all[i]));
            let grid = scopes[scope.parent].grid;
            if child.touched.is_empty() || grid.steps == 0 {
                continue;
            }
            let to = &mut all[scope.parent];
            to.touched.resize(grid.steps, 0);
            to.read.resize(grid.steps, 0);
            match scope.kind {
                ScopeKind::Query => {}
                ScopeKind::Once => {
                    let touched: u64 = child.touched.iter().sum();
                    to.touched.iter_mut().for_each(|n| *n += touched);
                    to.read[0] += child.read.iter().sum::<u64>();
                }
                ScopeKind::Subquery { lookup, range } => {
                    let window = |step| {
                        let end = lookup.of(grid.time(step));
                        (end.saturating_sub(range), end)
                    };
                    to.windows(window, (&child, &scope.grid), gaps);
                }
            }
        }
        let mut whole = all.swap_remove(0);
        let steps = scopes[0].grid.steps;
        whole.touched.resize(steps, 0);
        whole.read.resize(steps, 0);
        Counts { series, ..whole }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subquery_samples_are_attributed_to_containing_windows() {
        let child = Counts { touched: vec![1, 2, 4, 8], read: vec![1, 2, 4, 8], series: 0 };
        let inner = Grid::range(10, 40, 10);
        let check = |windows: &[(i64, i64)], gaps, touched: &[u64], read: &[u64]| {
            let mut counts = Counts::new(windows.len());
            counts.windows(|step| windows[step], (&child, &inner), gaps);
            assert_eq!((&*counts.touched, &*counts.read), (touched, read), "{windows:?}");
        };
        check(&[(0, 20), (10, 30), (20, 40)], false, &[3, 6, 12], &[3, 4, 8]);
        check(&[(0, 40), (0, 40)], false, &[15, 15], &[15, 0]);
        check(&[(0, 10), (30, 40)], false, &[1, 8], &[1, 8]);
        check(&[(0, 10), (30, 40)], true, &[1, 8], &[1, 14]);
    }
}
