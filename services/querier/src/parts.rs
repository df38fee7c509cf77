//! Evaluation of the parts of one divided query over one tenant. Parts with overlapping selectors are
//! evaluated together, so that they share reads and shards like the selectors of an undivided query.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::stream::{self, StreamExt};
use tokio::sync::OwnedSemaphorePermit;
use varve_model::Error;
use varve_promql::engine::Query;
use varve_promql::source::{Delegate, MemoryBudget, PartOutputs, Reservation, overlap_classes};
use varve_promql::value::QueryOutput;

use crate::local::LocalEvaluator;
use crate::rounds;

/// Approximate memory for the syntax tree and the plan of a part, per byte of its text.
const PLAN_BYTES_PER_TEXT_BYTE: usize = 64;

/// The output of a part, and the reservation of its memory.
type HeldOutput = (QueryOutput, Reservation);

/// The parts of one query while they are evaluated.
struct Parts {
    local: LocalEvaluator,
    parts: Vec<Query>,
    /// The index of the part whose output is returned next.
    next: usize,
    /// The indexes of parts that overlap each other, by the first of these indexes.
    classes: HashMap<usize, Vec<usize>>,
    /// The outputs that were computed together with an earlier part.
    early_outputs: HashMap<usize, HeldOutput>,
    _plans_guard: Option<Reservation>,
    _tenant_slot: Option<OwnedSemaphorePermit>,
}

impl Parts {
    /// Waits for a tenant slot, and finds the overlapping parts.
    async fn start(local: LocalEvaluator, mut parts: Vec<Query>) -> Self {
        let slot = Arc::clone(&local.tenant_slots).acquire_owned().await.ok();
        let (mut classes, plans_guard) = (HashMap::new(), reserve_plans(&local, &parts));
        if plans_guard.is_some() {
            local.engine.parse_parts(&mut parts);
            let selections: Vec<_> = parts.iter().map(|one| local.engine.selections(one)).collect();
            let overlapping = overlap_classes(&selections).into_iter().filter(|all| all.len() > 1);
            classes.extend(overlapping.map(|class| (class[0], class)));
        }
        let early_outputs = HashMap::new();
        Self {
            local,
            parts,
            next: 0,
            classes,
            early_outputs,
            _plans_guard: plans_guard,
            _tenant_slot: slot,
        }
    }

    /// Returns the output of the part with the index `at`. Computes on the polling thread.
    async fn output(&mut self, at: usize) -> Result<QueryOutput, Error> {
        if let Some(class) = self.classes.remove(&at) {
            match self.run_together(&class).await {
                Ok(outputs) => self.early_outputs.extend(class.into_iter().zip(outputs)),
                // Each part must report its own PromQL error, and needs less memory on its own.
                Err(error) if error.kind.is_execution() => {}
                Err(error) => return Err(error),
            }
        }
        match self.early_outputs.remove(&at) {
            Some((output, _guard)) => Ok(output),
            None => self.local.run(&self.parts[at]).await,
        }
    }

    async fn run_together(&self, class: &[usize]) -> Result<Vec<HeldOutput>, Error> {
        let local = &self.local;
        let parts: Vec<_> = class.iter().map(|at| self.parts[*at].clone()).collect();
        let with_cache = |at: usize, usage, requests: rounds::Requests| {
            local.run_with_cache((&parts[at], usage), move |query| requests.send(query)).boxed()
        };
        let evaluate =
            |queries: Vec<Query>| async move { local.run_uncached(&queries).await }.boxed();
        let outputs = rounds::run(&parts, &with_cache, &evaluate).await?;
        let budget: Arc<dyn MemoryBudget> = local.session.budget();
        let hold = |output: QueryOutput| {
            let guard = Reservation::new(&budget, output.value.memory())?;
            Ok((output, guard))
        };
        outputs.into_iter().map(hold).collect()
    }
}

/// Reserves the memory for planning all parts at once. Returns `None` if they are evaluated separately.
fn reserve_plans(local: &LocalEvaluator, parts: &[Query]) -> Option<Reservation> {
    let [_, _, ..] = parts else { return None };
    let length = |query: &Query| {
        let span = query.part.as_ref().filter(|part| !part.estimates_only)?.span;
        Some(span.end.saturating_sub(span.start) as usize)
    };
    let bytes = parts.iter().map(length).sum::<Option<usize>>()? * PLAN_BYTES_PER_TEXT_BYTE;
    Reservation::new(&(local.session.budget() as _), bytes).ok()
}

impl Delegate for LocalEvaluator {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let unfinished = |all: Parts| (all.next < all.parts.len()).then_some(all);
        // The last output releases the tenant slot, even if the stream is not polled again.
        let next = move |all: Option<Parts>| async move {
            let mut all = all?;
            let output = all.output(all.next).await;
            all.next += 1;
            Some((output, unfinished(all)))
        };
        let started = stream::once(Parts::start(self.clone(), parts));
        started.flat_map(move |all| stream::unfold(unfinished(all), next)).boxed()
    }
}
