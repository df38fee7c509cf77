//! Combines the evaluations that the results cache requests for overlapping parts.
//!
//! The cache requests the missing steps of a part one range at a time, from the oldest to the newest.
//! A *round* starts when all unfinished parts wait, and evaluates their corresponding ranges together.
//! If the ranges do not correspond, the parts start again, and one round evaluates all their steps.

use std::pin::pin;

use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use futures::future::{BoxFuture, Either, FutureExt, select, try_join_all};
use varve_model::{Error, ErrorKind};
use varve_promql::engine::Query;
use varve_promql::value::QueryOutput;

use crate::cache::EntryUsage;

type Output = Result<QueryOutput, Error>;
/// A function that returns the output of the part with an index, and requests its missing steps.
type WithCache<'f, 'a> = &'f (dyn Fn(usize, EntryUsage, Requests) -> BoxFuture<'a, Output> + Sync);
/// A function that evaluates queries together.
type Evaluate<'f, 'a> =
    &'f (dyn Fn(Vec<Query>) -> BoxFuture<'a, Result<Vec<QueryOutput>, Error>> + Sync);

/// The request of one part for some of its steps.
struct Request {
    part: usize,
    query: Query,
    response: oneshot::Sender<Output>,
}

/// The channel for the requests of one part. `None` reports that the part has finished.
#[derive(Clone)]
pub(crate) struct Requests {
    part: usize,
    sender: mpsc::UnboundedSender<Option<Request>>,
}

impl Requests {
    /// Requests the evaluation of `query`, which has some steps of the part.
    pub(crate) fn send(&self, query: Query) -> impl Future<Output = Output> + Send + use<> {
        let (response, output) = oneshot::channel();
        // If the rounds have ended, the dropped request cancels `output`.
        let _ = self.sender.unbounded_send(Some(Request { part: self.part, query, response }));
        output.map(|output| output.unwrap_or_else(|_| Err(aborted())))
    }
}

fn aborted() -> Error {
    Error::new(ErrorKind::Internal, "the evaluation of overlapping parts was aborted")
}

/// Returns the output of each part.
pub(crate) async fn run(
    parts: &[Query],
    with_cache: WithCache<'_, '_>,
    evaluate: Evaluate<'_, '_>,
) -> Result<Vec<QueryOutput>, Error> {
    for usage in [EntryUsage::Resume, EntryUsage::Replace] {
        let (sender, receiver) = mpsc::unbounded();
        let mut outputs = Vec::new();
        for part in 0..parts.len() {
            let sender = sender.clone();
            let output = with_cache(part, usage, Requests { part, sender: sender.clone() });
            outputs.push(async move {
                let output = output.await;
                let _ = sender.unbounded_send(None);
                output
            });
        }
        let rounds = pin!(serve(parts, receiver, evaluate));
        if let Either::Left((outputs, _)) = select(pin!(try_join_all(outputs)), rounds).await {
            return outputs;
        }
    }
    Err(aborted())
}

/// Runs rounds. Returns only if corresponding steps would be evaluated in different rounds.
async fn serve(
    parts: &[Query],
    mut receiver: mpsc::UnboundedReceiver<Option<Request>>,
    evaluate: Evaluate<'_, '_>,
) {
    // The parts of a subquery have other times than the query, but all parts end with its last step.
    let age = |one: &Request, time: i64| parts[one.part].end_ms.saturating_sub(time);
    let end_age = |one: &Request| {
        let age = age(one, one.query.end_ms);
        if age < one.query.step_ms { 0 } else { age }
    };
    let (mut waiting, mut finished) = (Vec::new(), 0);
    let mut has_run = vec![false; parts.len()];
    while let Some(request) = receiver.next().await {
        finished += usize::from(request.is_none());
        waiting.extend(request);
        if waiting.len() + finished < parts.len() {
            continue;
        }
        let Some(oldest) = waiting.iter().map(end_age).max() else { continue };
        let mut round: Vec<_> =
            waiting.extract_if(.., |one| age(one, one.query.start_ms) >= oldest).collect();
        round.sort_unstable_by_key(|one| one.part);
        for one in &round {
            let is_last = end_age(one) == 0;
            let is_whole = is_last && one.query.start_ms == parts[one.part].start_ms;
            let is_repeated = std::mem::replace(&mut has_run[one.part], true) && is_whole;
            if is_repeated || (is_last && oldest > 0) {
                return;
            }
        }
        let queries = round.iter().map(|one| one.query.clone()).collect();
        let outputs: Vec<Output> = match evaluate(queries).await {
            Ok(outputs) => outputs.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); round.len()],
        };
        for (one, output) in round.into_iter().zip(outputs) {
            let _ = one.response.send(output);
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// The first and the last step of a query.
    type Steps = (i64, i64);
    const ALL: Steps = (0, 105);

    /// Returns the rounds for two parts whose cache requests the given steps.
    fn rounds(missing: [&'static [Steps]; 2]) -> Vec<Vec<Steps>> {
        let query = |(start, end): Steps| Query::range("x", start, end, 10);
        let rounds = Mutex::new(Vec::new());
        let with_cache = |part: usize, usage, requests: Requests| {
            let steps = if usage == EntryUsage::Resume { missing[part] } else { &[ALL] };
            async move {
                for one in steps {
                    requests.send(query(*one)).await?;
                }
                Ok(QueryOutput::default())
            }
            .boxed()
        };
        let evaluate = |queries: Vec<Query>| {
            rounds.lock().push(queries.iter().map(|one| (one.start_ms, one.end_ms)).collect());
            std::future::ready(Ok(vec![QueryOutput::default(); queries.len()])).boxed()
        };
        let parts = [query(ALL), query(ALL)];
        let outputs = futures::executor::block_on(run(&parts, &with_cache, &evaluate));
        assert_eq!(outputs.unwrap().len(), 2);
        rounds.into_inner()
    }

    #[test]
    fn corresponding_steps_are_evaluated_in_one_round() {
        let (first, gap, last) = ((0, 10), (40, 50), (90, 100));
        assert_eq!(rounds([&[], &[]]).len(), 0);
        assert_eq!(rounds([&[], &[(90, 100)]]), [[last]]);
        assert_eq!(rounds([&[(90, 100)], &[ALL]]), [[last, ALL]]);
        assert_eq!(
            rounds([&[(0, 10), (40, 50), (90, 100)], &[(40, 60), (80, 100)]]),
            [vec![first], vec![gap, (40, 60)], vec![last, (80, 100)]]
        );
    }

    #[test]
    fn all_steps_are_evaluated_if_the_missing_ranges_do_not_correspond() {
        assert_eq!(rounds([&[(40, 50), (90, 100)], &[ALL]]), [[ALL, ALL]]);
        assert_eq!(rounds([&[(90, 100), ALL], &[(90, 100)]]), [[(90, 100); 2], [ALL; 2]]);
    }
}
