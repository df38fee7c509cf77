//! The `sum` and `avg` aggregations over floats or histograms. If a group contains both floats and
//! histograms at a step, the group has no result at that step.

use std::marker::PhantomData;
use varve_model::Error;

use super::super::histogram::aggregate::Total as Histograms;
use super::super::kahan::{Accumulator, Mean};
use super::super::row::Row;
use super::columns::{Accumulators, Sums};
use super::fold::{Fold, Mergeable, Scope};
use crate::annotations::Annotation;
use crate::codec::Codec;
use crate::eval::attempt::Restart;

/// Largest magnitude that a shard adds up. A sum of larger finite values may overflow, and whether
/// it does depends on their order.
const MAX_SHARDED_VALUE: f64 = 1e290;

/// The implementation of `sum` and `avg`. `R` is the accumulator type for floats. If `mean` is
/// true, histograms are averaged instead of summed.
pub(super) struct Total<R> {
    mean: bool,
    floats: PhantomData<R>,
}

/// The `sum` aggregation.
pub(super) const SUM: Total<Sums> = Total { mean: false, floats: PhantomData };
/// The `avg` aggregation.
pub(super) const AVG: Total<Vec<Option<Mean>>> = Total { mean: true, floats: PhantomData };

/// The accumulators of one group, one per step.
pub(super) struct State<R> {
    steps: usize,
    floats: R,
    /// One accumulator per step. Only allocated once the group has a histogram.
    histograms: Option<Vec<Option<Box<Histograms>>>>,
}

impl<R: Accumulators> Fold for Total<R> {
    type State = State<R>;

    fn start(&self, steps: usize) -> State<R> {
        State { steps, floats: R::new(steps), histograms: None }
    }

    fn memory(steps: usize) -> usize {
        steps * size_of::<Option<R::Item>>()
    }

    fn add(&self, scope: &Scope<'_>, state: &mut State<R>, row: &Row) -> Result<(), Error> {
        let is_shard = scope.ctx.shard.is_some();
        let is_huge = |v: &f64| (MAX_SHARDED_VALUE..f64::INFINITY).contains(&v.abs());
        let steps = row.float_steps();
        let cells = &row.floats[steps.clone()];
        if is_shard && cells.iter().any(is_huge) {
            return Err(scope.ctx.restart(Restart::Unsharded(None)));
        }
        let State { floats, histograms: totals, .. } = state;
        match totals {
            None => floats.add(steps.start, cells),
            // Once a step has incompatible histograms, all further samples of that step are ignored.
            Some(totals) => {
                for (step, v) in steps.zip(cells) {
                    if floats.get(step).is_some()
                        || totals[step].as_ref().is_none_or(|t| !t.failed())
                    {
                        floats.add(step, &[*v]);
                    }
                }
            }
        }
        let Some(histograms) = &row.histograms else { return Ok(()) };
        let totals = totals.get_or_insert_with(|| {
            let mut totals = Vec::new();
            totals.resize_with(scope.steps, || None);
            totals
        });
        for (step, (total, h)) in totals.iter_mut().zip(histograms.iter()).enumerate() {
            let Some(h) = h else { continue };
            match total {
                None => {
                    let mut new = Histograms::new(h, self.mean);
                    // Histograms are not summed if the step already has a float. A shard sums them
                    // anyway, because they may precede the float in the order of all series.
                    if floats.get(step).is_some() && !is_shard {
                        new.fail();
                    }
                    *total = Some(Box::new(new));
                }
                Some(total) => {
                    let failed = total.failed();
                    total.add(h);
                    if total.failed() && !failed {
                        let metric = row.labels.metric_name();
                        let text = Annotation::mixed_exponential_custom(metric, scope.span);
                        scope.annotate(text);
                    }
                }
            }
        }
        Ok(())
    }

    fn finish(&self, scope: &Scope<'_>, state: State<R>, row: &mut Row) -> Result<(), Error> {
        let mut histograms = state.histograms.unwrap_or_default().into_iter();
        for step in 0..state.steps {
            let total = histograms.next().flatten();
            if let Some(total) = &total {
                total.annotate_reconciled(&|a| scope.annotate(a), scope.span);
            }
            match (state.floats.get(step), total) {
                (Some(_), Some(_)) => {
                    let text = Annotation::mixed_floats_histograms_aggregation(scope.span);
                    scope.annotate(text);
                }
                (Some(float), None) => row.floats[step] = float.value(),
                (None, Some(total)) if total.failed() => {}
                (None, Some(total)) => {
                    let annotate = |a| scope.annotate(a);
                    if let Some(h) = total.finish_compact(&annotate, scope.span, "") {
                        row.set_histogram(step, h);
                    }
                }
                (None, None) => {}
            }
        }
        Ok(())
    }
}

impl<R: Accumulators> Mergeable for Total<R> {
    fn encode(&self, state: State<R>, out: &mut Vec<u8>) {
        let floats: Vec<_> = (0..state.steps).map(|step| state.floats.get(step)).collect();
        (floats, state.histograms).encode(out);
    }

    fn merge(&self, state: &mut State<R>, input: &mut &[u8]) -> Result<bool, Error> {
        let (floats, histograms): (Vec<Option<R::Item>>, Option<Vec<_>>) = Codec::decode(input)?;
        for (step, other) in (0..state.steps).zip(floats) {
            let (Some(other), mut merged) = (other, state.floats.get(step)) else { continue };
            merged.iter_mut().for_each(|merged| merged.merge(other));
            state.floats.set(step, merged.unwrap_or(other));
        }
        if let Some(histograms) = histograms {
            let totals = state.histograms.get_or_insert_default();
            totals.resize_with(state.steps, || None);
            merge_steps(totals, histograms, |total, other| total.merge(&other));
        }
        let mut steps = state
            .histograms
            .iter()
            .flatten()
            .zip((0..state.steps).map(|step| state.floats.get(step)));
        Ok(steps.all(|(total, float)| {
            total.as_ref().is_none_or(|total| !total.depends_on_order(float.is_some()))
        }))
    }
}

/// Merges the accumulator of each step in `from` into the accumulator of the same step in `into`.
fn merge_steps<T>(into: &mut [Option<T>], from: Vec<Option<T>>, merge: impl Fn(&mut T, T)) {
    for (into, from) in into.iter_mut().zip(from) {
        match (into, from) {
            (Some(into), Some(from)) => merge(into, from),
            (into @ None, from) => *into = from,
            (Some(_), None) => {}
        }
    }
}
