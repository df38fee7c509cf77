//! Aggregations that are computed incrementally. Each input row (one series at all steps) is added
//! to a running state, which is kept per group and step.

use varve_model::{Error, Labels};

use super::super::context::Context;
use super::super::row::{Row, absent, is_absent};
use crate::annotations::Annotation;
use crate::ast::Span;
use crate::codec::{decode_steps, encode_steps};
use crate::number::NAN;
use crate::plan::{Aggregation, Node};

/// An aggregation that consumes one row (one series at all steps) at a time.
pub(super) trait Fold: Sync {
    /// The state of one group, covering all steps.
    type State: Send;

    /// Returns the initial state of a group.
    fn start(&self, steps: usize) -> Self::State;

    /// Adds a row to the state of its group.
    fn add(&self, scope: &Scope<'_>, state: &mut Self::State, row: &Row) -> Result<(), Error>;

    /// Writes the result of a group to `row`.
    fn finish(&self, scope: &Scope<'_>, state: Self::State, row: &mut Row) -> Result<(), Error>;

    /// Returns the approximate size of a group's state, in bytes.
    fn memory(steps: usize) -> usize {
        steps * 32
    }
}

/// A fold whose states for disjoint sets of series can be merged.
pub(super) trait Mergeable: Fold {
    /// Appends the encoding of a group's state to `out`.
    fn encode(&self, state: Self::State, out: &mut Vec<u8>);

    /// Decodes the state of a group and merges it into `state`. Returns false if the merged state
    /// may differ from the state that the series would produce in their stored order.
    fn merge(&self, state: &mut Self::State, input: &mut &[u8]) -> Result<bool, Error>;
}

/// A fold whose state is one number per step.
pub(super) trait NumberFold: Fold<State = Vec<f64>> {
    /// Returns the number for the union of two sets of series.
    fn combine(&self, a: f64, b: f64) -> f64;
}

impl<F: NumberFold> Mergeable for F {
    fn encode(&self, state: Vec<f64>, out: &mut Vec<u8>) {
        encode_steps(&state, out);
    }

    fn merge(&self, state: &mut Vec<f64>, input: &mut &[u8]) -> Result<bool, Error> {
        let mut other = vec![0.0; state.len()];
        decode_steps(input, &mut other)?;
        for (a, b) in state.iter_mut().zip(other).filter(|(_, b)| !is_absent(*b)) {
            // `min` and `max` keep the first of two equal values, and the sign of a zero is visible.
            if *a == b && a.is_sign_negative() != b.is_sign_negative() {
                return Ok(false);
            }
            *a = self.combine(*a, b);
        }
        Ok(true)
    }
}

/// The context that a fold is evaluated in.
pub(super) struct Scope<'a> {
    pub(super) ctx: &'a Context<'a>,
    /// Position of the aggregated expression in the query.
    pub(super) span: Span,
    /// Position of the whole aggregation in the query.
    aggregation: Span,
    pub(super) steps: usize,
}

impl Scope<'_> {
    /// Adds an annotation, which replaces an equal annotation of the aggregated expression.
    pub(super) fn annotate(&self, annotation: Annotation) {
        self.ctx.annotate(annotation.emitted_by(self.aggregation));
    }

    /// Adds an annotation that reports that the aggregation ignored histograms.
    pub(super) fn ignored(&self, aggregation: &str) {
        self.annotate(Annotation::histogram_ignored_in_aggregation(aggregation, self.span));
    }
}

/// The fold states of all groups.
pub(super) struct Folds<'a, F: Fold> {
    fold: &'a F,
    scope: Scope<'a>,
    states: Vec<F::State>,
}

impl<'a, F: Fold> Folds<'a, F> {
    pub(super) fn new(ctx: &'a Context<'a>, fold: &'a F, node: &Node, a: &Aggregation) -> Self {
        let scope = Scope { ctx, span: a.arg.span, aggregation: node.span, steps: node.grid.steps };
        Self { fold, scope, states: Vec::new() }
    }

    /// Adds a row to a group. `group` must be an existing index or the next unused one.
    pub(super) fn add(&mut self, group: usize, row: &Row) -> Result<(), Error> {
        self.state(group);
        self.fold.add(&self.scope, &mut self.states[group], row)
    }

    /// Returns the state of a group. `group` must be an existing index or the next unused one.
    pub(super) fn state(&mut self, group: usize) -> &mut F::State {
        if group == self.states.len() {
            self.states.push(self.fold.start(self.scope.steps));
        }
        &mut self.states[group]
    }

    /// Returns the states of all groups.
    pub(super) fn into_states(self) -> Vec<F::State> {
        self.states
    }

    /// Returns one result row per group.
    pub(super) fn finish(self, labels: Vec<(Labels, bool)>) -> Result<Vec<Row>, Error> {
        let mut rows = Vec::with_capacity(labels.len());
        for ((labels, drop_name), state) in labels.into_iter().zip(self.states) {
            let mut row = Row::empty(labels, self.scope.steps);
            row.drop_name = drop_name;
            self.scope.ctx.check()?;
            self.fold.finish(&self.scope, state, &mut row)?;
            rows.push(row);
        }
        Ok(rows)
    }
}

/// The `count` aggregation.
pub(super) struct Count;

impl Fold for Count {
    type State = Vec<f64>;

    fn start(&self, steps: usize) -> Vec<f64> {
        vec![0.0; steps]
    }

    fn add(&self, _: &Scope<'_>, counts: &mut Vec<f64>, row: &Row) -> Result<(), Error> {
        let steps = row.float_steps();
        for (count, v) in counts[steps.clone()].iter_mut().zip(&row.floats[steps]) {
            *count += f64::from(u8::from(!is_absent(*v)));
        }
        if let Some(histograms) = &row.histograms {
            for ((count, h), v) in counts.iter_mut().zip(histograms).zip(&row.floats) {
                *count += f64::from(u8::from(h.is_some() && is_absent(*v)));
            }
        }
        Ok(())
    }

    fn finish(&self, _: &Scope<'_>, counts: Vec<f64>, row: &mut Row) -> Result<(), Error> {
        for (to, count) in row.floats.iter_mut().zip(counts).filter(|(_, c)| *c > 0.0) {
            *to = count;
        }
        Ok(())
    }
}

impl NumberFold for Count {
    fn combine(&self, a: f64, b: f64) -> f64 {
        a + b
    }
}

/// The `group` aggregation.
pub(super) struct Present;

impl Fold for Present {
    type State = Vec<f64>;

    fn start(&self, steps: usize) -> Vec<f64> {
        vec![absent(); steps]
    }

    fn add(&self, _: &Scope<'_>, state: &mut Vec<f64>, row: &Row) -> Result<(), Error> {
        for (step, state) in state.iter_mut().enumerate() {
            if row.has(step) {
                *state = 1.0;
            }
        }
        Ok(())
    }

    fn finish(&self, _: &Scope<'_>, state: Vec<f64>, row: &mut Row) -> Result<(), Error> {
        row.floats.copy_from_slice(&state);
        Ok(())
    }
}

impl NumberFold for Present {
    fn combine(&self, _: f64, present: f64) -> f64 {
        present
    }
}

/// The `min` and `max` aggregations. The result is only NaN if all values are NaN.
pub(super) struct Extreme {
    pub(super) max: bool,
}

impl Fold for Extreme {
    type State = Vec<f64>;

    fn start(&self, steps: usize) -> Vec<f64> {
        vec![absent(); steps]
    }

    fn add(&self, scope: &Scope<'_>, state: &mut Vec<f64>, row: &Row) -> Result<(), Error> {
        if row.has_histograms() {
            scope.ignored(if self.max { "max" } else { "min" });
        }
        let steps = row.float_steps();
        let cells = state[steps.clone()].iter_mut().zip(&row.floats[steps]);
        for (best, v) in cells.filter(|(_, v)| !is_absent(**v)) {
            *best = self.combine(*best, *v);
        }
        Ok(())
    }

    fn finish(&self, _: &Scope<'_>, state: Vec<f64>, row: &mut Row) -> Result<(), Error> {
        row.floats.copy_from_slice(&state);
        Ok(())
    }
}

impl NumberFold for Extreme {
    fn combine(&self, best: f64, v: f64) -> f64 {
        // Before the first value, `best` holds the marker for "no sample", which is a NaN. The
        // `is_nan` check therefore also accepts the first value.
        let better = if self.max { best < v } else { best > v };
        if better || best.is_nan() { v } else { best }
    }
}

/// The `stddev` and `stdvar` aggregations, using Welford's algorithm.
pub(super) struct Variance {
    pub(super) root: bool,
}

/// The count, the mean and the sum of squared deviations from the mean.
#[derive(Clone, Copy, Default)]
pub(super) struct Moments {
    count: f64,
    mean: f64,
    squares: f64,
}

impl Fold for Variance {
    type State = Vec<Moments>;

    fn start(&self, steps: usize) -> Vec<Moments> {
        vec![Moments::default(); steps]
    }

    fn add(&self, scope: &Scope<'_>, state: &mut Vec<Moments>, row: &Row) -> Result<(), Error> {
        if row.has_histograms() {
            scope.ignored(if self.root { "stddev" } else { "stdvar" });
        }
        for (m, v) in state.iter_mut().zip(&row.floats).filter(|(_, v)| !is_absent(**v)) {
            m.count += 1.0;
            if m.count == 1.0 {
                m.mean = *v;
                m.squares = if v.is_finite() { 0.0 } else { NAN };
            } else {
                let delta = v - m.mean;
                m.mean += delta / m.count;
                m.squares += delta * (v - m.mean);
            }
        }
        Ok(())
    }

    fn finish(&self, _: &Scope<'_>, state: Vec<Moments>, row: &mut Row) -> Result<(), Error> {
        for (to, m) in row.floats.iter_mut().zip(state).filter(|(_, m)| m.count > 0.0) {
            let variance = m.squares / m.count;
            *to = if self.root { variance.sqrt() } else { variance };
        }
        Ok(())
    }
}
