//! Evaluation of the parts of one divided query over one tenant. Like the selectors of an undivided
//! query, the overlapping selectors of different parts share a read.
//!
//! The shards of different parts cannot share a read. Such parts therefore run without shards, unless
//! their read is both long and large.

use std::sync::Arc;

use futures::stream::{self, StreamExt};
use tokio::sync::Mutex;
use varve_model::Error;
use varve_promql::engine::Query;
use varve_promql::source::{
    Delegate, Overlap, PartOutputs, SelectRequest, Selection, overlap_classes,
};
use varve_promql::value::QueryOutput;
use varve_query::Session;

use crate::local::LocalEvaluator;

/// Maximum time range of a selector that shares its read however large that is, in milliseconds.
const MAX_UNSHARDED_RANGE_MS: i64 = 3_600_000;

/// The first and the last step that the results cache lacks, or `None` for all steps.
type Steps = Option<(i64, i64)>;
/// A selection and the index of its part.
type PartSelection = (usize, Selection);

/// The evaluator for the parts of one query.
pub(crate) struct PartEvaluator {
    pub(crate) session: Arc<Session>,
    local: LocalEvaluator,
    parts: Vec<Query>,
    /// The evaluators whose sources hold the shared reads.
    by_steps: Mutex<Vec<(Steps, LocalEvaluator)>>,
}

impl LocalEvaluator {
    /// Returns the evaluator for the parts of one query.
    pub(crate) fn for_parts(&self, parts: &[Query]) -> PartEvaluator {
        let (session, local) = (Arc::clone(&self.session), self.clone());
        PartEvaluator { session, local, parts: parts.to_vec(), by_steps: Mutex::default() }
    }
}

impl PartEvaluator {
    /// Evaluates one of the parts on the polling thread.
    pub(crate) async fn run(&self, part: &Query) -> Result<QueryOutput, Error> {
        if self.parts.len() < 2 || part.part.as_ref().is_some_and(|part| part.estimates_only) {
            return self.local.run(part).await;
        }
        let evaluate = |query: Query| {
            Box::pin(async move {
                let steps = Some((query.start_ms, query.end_ms));
                let steps = steps.filter(|steps| *steps != (part.start_ms, part.end_ms));
                self.evaluator_for(steps).await?.run_uncached(query).await
            })
        };
        self.local.run_with_cache(part, evaluate).await
    }

    /// Returns the evaluator with which all parts evaluate `steps`.
    async fn evaluator_for(&self, steps: Steps) -> Result<LocalEvaluator, Error> {
        let mut by_steps = self.by_steps.lock().await;
        if let Some((_, evaluator)) = by_steps.iter().find(|(own, _)| *own == steps) {
            return Ok(evaluator.clone());
        }
        let mut evaluator = self.local.clone();
        let mut classes = classes_of_several_parts(self.selections(steps));
        if !classes.is_empty() {
            evaluator.series = self.session.source_for(Vec::new());
        }
        while let Some(mut class) = classes.pop() {
            let overlap = Overlap::new(class.iter().map(|(_, one)| one.clone()).collect(), true);
            let is_short = |(_, one): &PartSelection| one.length_ms() <= MAX_UNSHARDED_RANGE_MS;
            if class.iter().all(is_short) || !needs_shards(&evaluator, &overlap).await? {
                evaluator.common_matchers.extend(class.into_iter().map(|(_, one)| one.matchers));
                evaluator.series.share(overlap);
            } else {
                class.retain(is_short);
                classes.extend(classes_of_several_parts(class));
            }
        }
        by_steps.push((steps, evaluator.clone()));
        Ok(evaluator)
    }

    /// Returns the selections with which the parts evaluate `steps`.
    fn selections(&self, steps: Steps) -> Vec<PartSelection> {
        let mut all = Vec::new();
        for (index, part) in self.parts.iter().enumerate() {
            let (start_ms, end_ms) = steps.unwrap_or((part.start_ms, part.end_ms));
            if part.start_ms <= start_ms && end_ms <= part.end_ms {
                let own = self.local.engine.selections(&Query { start_ms, end_ms, ..part.clone() });
                all.extend(own.into_iter().map(|one| (index, one)));
            }
        }
        all
    }
}

/// Returns the classes of overlapping selections that belong to more than one part.
fn classes_of_several_parts(all: Vec<PartSelection>) -> Vec<Vec<PartSelection>> {
    let selectors: Vec<_> = all.iter().map(|(_, one)| vec![one.clone()]).collect();
    let mut classes = overlap_classes(&selectors);
    classes.retain(|class| class.iter().any(|at| all[*at].0 != all[class[0]].0));
    classes.iter().map(|class| class.iter().map(|at| all[*at].clone()).collect()).collect()
}

/// Returns whether the read of `overlap` is large. The evaluator's source keeps a small read.
async fn needs_shards(evaluator: &LocalEvaluator, overlap: &Overlap) -> Result<bool, Error> {
    let Some(sharder) = evaluator.sharder() else { return Ok(false) };
    let request = |selection: &Selection| SelectRequest {
        selection: selection.clone(),
        budget: evaluator.session.budget(),
        reads: Arc::default(),
        overlap: Some(overlap.clone()),
    };
    Ok(sharder.plan(overlap.selections.iter().map(request).collect()).await?.is_some())
}

impl Delegate for LocalEvaluator {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let evaluator = Arc::new(self.for_parts(&parts));
        let run = move |part: Query| {
            let evaluator = Arc::clone(&evaluator);
            async move {
                let _slot = evaluator.local.tenant_slots.acquire().await;
                evaluator.run(&part).await
            }
        };
        stream::iter(parts).then(run).boxed()
    }
}
