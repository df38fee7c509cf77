//! Divides the steps of a part among the stores of a member.
//!
//! A store evaluates the steps that read only its own periods. The other steps, such as a `rate`
//! across a bound, are evaluated from the samples of all stores.

use std::ops::Range;
use std::sync::Arc;

use futures::stream::{self, StreamExt};
use varve_model::{Error, ErrorKind};
use varve_promql::engine::{Query, is_query_error};
use varve_promql::source::{Delegate, PartOutputs, Reservation};
use varve_promql::value::QueryOutput;

use super::Timeline;
use crate::Evaluator;

/// The evaluator for a member with several stores or with time bounds.
#[derive(Clone)]
pub(crate) struct BoundedDelegate {
    pub(crate) timeline: Arc<Timeline>,
    /// The evaluator of each store of `timeline`.
    pub(crate) stores: Vec<Arc<dyn Delegate>>,
    /// The evaluator for the samples of all stores.
    pub(crate) combined: Arc<dyn Delegate>,
    pub(crate) evaluator: Evaluator,
}

impl Delegate for BoundedDelegate {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        // The last list of fragments is for the combined evaluator.
        let mut fragments = vec![Vec::new(); self.stores.len() + 1];
        let mut routes = Vec::new();
        for part in parts {
            let mut route = Vec::new();
            for (store, fragment) in self.fragments(&part) {
                let at = store.unwrap_or(self.stores.len());
                fragments[at].push(fragment.clone());
                route.push((at, fragment));
            }
            routes.push((part, route));
        }
        let start = |(delegate, fragments): (&Arc<dyn Delegate>, Vec<Query>)| match fragments.len()
        {
            0 => stream::empty().boxed(),
            _ => delegate.evaluate(fragments).fuse().boxed(),
        };
        let delegates = self.stores.iter().chain([&self.combined]);
        let outputs: Vec<_> = delegates.zip(fragments).map(start).collect();
        let state = (self.clone(), routes.into_iter(), outputs);
        let joined = stream::unfold(state, |(this, mut routes, mut outputs)| async move {
            let (part, route) = routes.next()?;
            let output = this.join(part, &route, &mut outputs).await;
            Some((output, (this, routes, outputs)))
        });
        joined.boxed()
    }
}

impl BoundedDelegate {
    /// Returns the store that has all samples for `query`, if there is one.
    fn store_for(&self, query: &Query) -> Option<usize> {
        let selections = self.evaluator.engine.selections(query);
        self.timeline.only_store(selections.into_iter().map(|selection| selection.range))
    }

    /// Divides a part into ranges of steps, each with the store that can evaluate it.
    fn fragments(&self, part: &Query) -> Vec<(Option<usize>, Query)> {
        let store = self.store_for(part);
        // The plans of several whole queries cannot be joined.
        let has_plan = part.analyze && part.part.is_none();
        if store.is_some() || has_plan || self.evaluator.engine.splittable(part).is_none() {
            return vec![(store, part.clone())];
        }
        let store_for = |steps: Range<usize>| self.store_for(&part.for_steps(steps));
        let (mut fragments, mut first, count) = (Vec::new(), 0, part.steps());
        while first < count {
            let store = store_for(first..first + 1);
            // The combined evaluator is correct for any steps, so its search may skip a period.
            let continues = |last: usize| match store {
                Some(_) => store_for(first..last + 1) == store,
                None => store_for(last..last + 1).is_none(),
            };
            let (mut end, mut limit) = (first + 1, count);
            while end < limit {
                let middle = end.midpoint(limit);
                (end, limit) = if continues(middle) { (middle + 1, limit) } else { (end, middle) };
            }
            fragments.push((store, part.for_steps(first..end)));
            first = end;
        }
        fragments
    }

    /// Concatenates the outputs of a part's fragments. `route` lists the fragments, each with the
    /// stream that yields its output.
    async fn join(
        &self,
        part: Query,
        route: &[(usize, Query)],
        outputs: &mut [PartOutputs],
    ) -> Result<QueryOutput, Error> {
        if let [(only, _)] = route {
            return next_output(&mut outputs[*only]).await;
        }
        let mut all = Some(QueryOutput::default());
        let mut reserved = Reservation::new(&self.evaluator.budget, 0)?;
        for (at, fragment) in route {
            match next_output(&mut outputs[*at]).await {
                Ok(output) => {
                    reserved.grow(output.value.memory())?;
                    if let Some(all) = &mut all {
                        all.append(fragment, output);
                    }
                }
                // Only an evaluation of all steps finds the error that Prometheus reports.
                Err(error) if is_query_error(&error) => all = None,
                Err(error) => return Err(error),
            }
        }
        let has_exact_counts = |QueryOutput { annotations, .. }: &QueryOutput| {
            let splittable = || self.evaluator.engine.splittable(&part);
            !annotations.has_overlaps()
                && (annotations.monotonicity().is_none()
                    || splittable().is_some_and(|one| one.has_one_quantile_call))
        };
        match all.filter(has_exact_counts) {
            Some(all) => Ok(all),
            None => next_output(&mut self.combined.evaluate(vec![part])).await,
        }
    }
}

/// Returns the output of the next part.
pub(crate) async fn next_output(outputs: &mut PartOutputs) -> Result<QueryOutput, Error> {
    let missing = || Error::new(ErrorKind::Internal, "a time range of the query has no result");
    outputs.next().await.unwrap_or_else(|| Err(missing()))
}
