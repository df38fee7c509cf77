//! Samples as Prometheus counts them (util/stats): those that each step looks
//! at, and those of them that no step before has looked at.

use std::sync::{Arc, Mutex, PoisonError};

use varve_model::{Counts as Buckets, Error, Histogram};

use super::context::{Context, Hold};
use super::row::{Row, is_absent};
use crate::plan::{Grid, Scope, ScopeId, ScopeKind};

/// Counts of one grid, a number a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Samples that a step looks at.
    pub(crate) touched: Vec<u64>,
    /// Those that are new.
    pub(crate) read: Vec<u64>,
    /// Series that were read for all steps.
    pub(crate) series: u64,
}

/// The counts of all grids of a query.
#[derive(Debug, Default)]
pub(crate) struct SampleStats(Vec<Mutex<(Counts, Option<Hold>)>>);

/// Samples that a histogram counts as, by the room that it takes in Prometheus.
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

    /// Counts the samples of a selector's row; `whole` says whether histograms
    /// count by their size.
    pub(crate) fn row(&mut self, row: &Row, whole: bool) {
        for counts in [&mut self.touched, &mut self.read] {
            for (count, v) in counts.iter_mut().zip(&row.floats) {
                *count += u64::from(!is_absent(*v));
            }
            for (count, h) in counts.iter_mut().zip(row.histograms.iter().flatten()) {
                *count += h.as_ref().map_or(0, |h| if whole { size(h) } else { 1 });
            }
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

    /// Adds what windows over the steps of a subquery hold: each all that lies
    /// in it, and as new what is in no window before it. Windows only move on.
    fn windows(
        &mut self,
        window: impl Fn(usize) -> (i64, i64),
        (child, inner): (&Self, &Grid),
        gaps: bool,
    ) {
        let (mut first, mut next, mut held) = (0, 0, 0);
        for step in 0..self.touched.len() {
            let (start, end) = window(step);
            while next < inner.steps && inner.time(next) <= end {
                held += child.touched[next];
                if gaps || inner.time(next) > start {
                    self.read[step] += child.read[next];
                }
                next += 1;
            }
            while first < next && inner.time(first) <= start {
                held -= child.touched[first];
                first += 1;
            }
            self.touched[step] += held;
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
            to.1 = Some(ctx.hold(16 * steps, 0)?);
            to.0 = Counts::new(steps);
        }
        to.0.add(counts);
        Ok(())
    }

    /// All counts, in those of the query's own grid. `gaps` says whether what is
    /// read of subqueries counts where it lies between two windows.
    pub(crate) fn total(&self, scopes: &[Scope], gaps: bool) -> Counts {
        let take = |m: &Mutex<(Counts, Option<Hold>)>| {
            let mut taken = m.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut taken.0)
        };
        let mut all: Vec<Counts> = self.0.iter().map(take).collect();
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
    fn samples_of_subqueries_belong_to_the_windows_that_hold_them() {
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
