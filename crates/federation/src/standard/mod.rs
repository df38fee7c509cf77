//! Evaluates a part of a query as standard PromQL in a cluster with another engine: Prometheus, a
//! Thanos querier, or a Varve cluster that declines `/api/v1/execute` (docs/design/federation.md).
//!
//! The result must equal a local evaluation of the cluster's samples. Whenever that is in doubt, a
//! step fails with [`Failure::Unsupported`], and the caller reads the samples instead.

mod annotations;
mod dialect;
mod engine;
mod labels;
mod rewrite;
mod support;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};
use varve_model::{Error, TimeRange};
use varve_promql::ast::{AggregateOp, Expr, ExprKind};
use varve_promql::engine::{Query, ReadLimits};
use varve_promql::part::{Part, weight_averages};
use varve_promql::source::{Reservation, Selection};
use varve_promql::value::QueryOutput;

pub(crate) use self::dialect::Dialect;
pub(crate) use self::engine::{
    Assumptions, QueryCall, RemoteEngine, RemoteOutput, declined, result_value,
};
use self::labels::LabelRules;
use crate::client::{Failure, is_promql_annotation, missing_data};
use crate::cluster::Cluster;
use crate::{Evaluator, Request};

/// How long a dialect is used without a new probe. A configuration reload can change it.
const DIALECT_TTL: Duration = Duration::from_secs(5);

/// The state that the standard queries of one cluster share.
#[derive(Default)]
pub(crate) struct EngineState {
    /// The result of the last probe, and the time at which it expires.
    probed: Mutex<Option<(Option<Dialect>, Instant)>>,
    /// Held during a probe, so that concurrent queries share it.
    probe_lock: tokio::sync::Mutex<()>,
    /// Whether the last check of [`Assumptions`] succeeded. Otherwise, a query waits for its own
    /// check, because the cluster would probably evaluate the query in vain.
    assumptions_held: AtomicBool,
}

impl EngineState {
    /// Returns the result of the last probe, unless it has expired.
    fn fresh_dialect(&self) -> Option<Option<Dialect>> {
        let probed = self.probed.lock();
        probed.as_ref().filter(|(_, expiry)| Instant::now() < *expiry).map(|(d, _)| d.clone())
    }
}

/// A part of a query for one cluster.
#[derive(Clone, Copy)]
pub(crate) struct StandardQuery<'a> {
    pub(crate) request: &'a Request,
    /// Index of the cluster in the configuration.
    pub(crate) cluster: usize,
    pub(crate) query: &'a Query,
    pub(crate) evaluator: &'a Evaluator,
}

impl StandardQuery<'_> {
    /// Has the cluster evaluate the part. Returns `None` if the part must be evaluated from samples.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable and partial results are not allowed.
    pub(crate) async fn evaluate(self) -> Result<Option<(QueryOutput, Reservation)>, Error> {
        let Self { query, evaluator: Evaluator { engine, .. }, .. } = self;
        let expr = engine.parse(query)?;
        let is_standard = support::is_standard(engine.options(), query, &expr);
        let Some(part) = query.part.as_ref().filter(|_| is_standard) else { return Ok(None) };
        let last = self.cluster().engine.probed.lock().clone().and_then(|(dialect, _)| dialect);
        let Some(last) = last else {
            let Some(dialect) = self.dialect().await? else { return Ok(None) };
            return self.evaluate_part(&dialect, part, &expr).await;
        };
        // An expired dialect is confirmed while the query runs, which saves a round trip.
        let (current, output) =
            try_join(self.dialect(), self.evaluate_part(&last, part, &expr)).await?;
        Ok(output.filter(|_| current.is_some_and(|current| current == last)))
    }

    fn cluster(&self) -> &Cluster {
        &self.request.federation.clusters[self.cluster]
    }

    /// Returns the dialect of the cluster, or `None` if the cluster must not evaluate queries.
    async fn dialect(&self) -> Result<Option<Dialect>, Error> {
        let Cluster { engine: state, client, config, .. } = self.cluster();
        if let Some(dialect) = state.fresh_dialect() {
            return Ok(dialect);
        }
        let probe = async {
            let _guard = state.probe_lock.lock().await;
            if let Some(dialect) = state.fresh_dialect() {
                return Ok(dialect);
            }
            let dialect = Dialect::probe(&**client, &self.request.origin, config.timeout.0).await;
            let dialect = unless_declined(dialect)?;
            *state.probed.lock() = Some((dialect.clone(), Instant::now() + DIALECT_TTL));
            Ok(dialect)
        };
        self.call(probe).await
    }

    /// Evaluates `expr`. The sum and the count of an average could come from different reads of the
    /// cluster, so the cluster computes the average itself.
    async fn evaluate_part(
        &self,
        dialect: &Dialect,
        part: &Part,
        expr: &Expr,
    ) -> Result<Option<(QueryOutput, Reservation)>, Error> {
        if !part.divides_average {
            return self.evaluate_in(dialect, part, expr).await;
        }
        let mut count = expr.clone();
        if let ExprKind::Aggregate(aggregation) = &mut count.kind {
            aggregation.op = AggregateOp::Count;
        }
        let [averages, counts] =
            [expr, &count].map(|expr| Box::pin(self.evaluate_in(dialect, part, expr)));
        let (Some((averages, mut reserved)), Some((counts, _guard))) =
            try_join(averages, counts).await?
        else {
            return Ok(None);
        };
        reserved.grow(counts.value.memory())?;
        let value = weight_averages(averages.value, counts.value);
        Ok(value.map(|value| (QueryOutput { value, ..averages }, reserved)))
    }

    async fn evaluate_in(
        &self,
        dialect: &Dialect,
        part: &Part,
        expr: &Expr,
    ) -> Result<Option<(QueryOutput, Reservation)>, Error> {
        let Self { request, query, evaluator: Evaluator { engine, budget, .. }, .. } = self;
        let Cluster { engine: state, client, config, .. } = self.cluster();
        if !dialect.supports(query, expr) {
            return Ok(None);
        }
        let rules =
            LabelRules::new(dialect, &request.replica_labels, &part.labels, &request.access);
        let Some(text) = rewrite::standard_text(expr, &rules, part.is_shared, engine.options())
        else {
            return Ok(None);
        };
        let stored = |selection: Selection| {
            Some((rules.stored_matchers(&selection.matchers)?, selection.range))
        };
        let Some(reads) = engine.selections(query).into_iter().map(stored).collect() else {
            return Ok(None);
        };
        let assumptions = Assumptions { reads, absent_labels: rules.absent_labels() };
        let remote = Query { text: text.into(), part: None, ..(*query).clone() };
        let (origin, timeout) = (&request.origin, config.timeout.0);
        let call = QueryCall { origin, query: &remote, timeout, budget };
        let check = async {
            let result = client.check(call, &assumptions).await;
            state.assumptions_held.store(result.is_ok(), Ordering::Relaxed);
            result
        };
        let run = async {
            if state.assumptions_held.load(Ordering::Relaxed) {
                return Ok(try_join(check, client.query(call)).await?.1);
            }
            check.await?;
            client.query(call).await
        };
        let Some(output) = self.call(async { unless_declined(run.await) }).await? else {
            return Ok(None);
        };
        let RemoteOutput { value, annotations, stats, reserved } = output;
        let (annotations, warnings): (Vec<_>, _) =
            annotations.into_iter().partition(|text| is_promql_annotation(text));
        request.accept(self.cluster, &missing_data(warnings));
        // The coordinator enforces the limits on the sum of the statistics of all members.
        let stats =
            stats.or_else(|| (query.limits == ReadLimits::default()).then(Default::default));
        let annotations = annotations::restore(&annotations, expr, &remote.text);
        Ok(stats.zip(annotations).map(|(stats, annotations)| {
            (QueryOutput { value, annotations, stats, ..QueryOutput::default() }, reserved)
        }))
    }

    /// Runs `work` as a call to the cluster. Returns `None` if the cluster is missing.
    async fn call<T>(
        &self,
        work: impl Future<Output = Result<Option<T>, Failure>>,
    ) -> Result<Option<T>, Error> {
        let range = TimeRange::new(self.query.start_ms, self.query.end_ms);
        self.request.call(self.cluster, range, |_| work).await.map(Option::flatten)
    }
}

/// Returns `None` for any failure of a reachable cluster. Only the local engine reports a PromQL error
/// exactly, and reading the samples can succeed where the cluster's query limits are exceeded.
fn unless_declined<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    let cause = match result {
        Ok(value) => return Ok(Some(value)),
        Err(Failure::Unsupported(cause)) => cause,
        Err(Failure::Refused(error)) => error.message,
        Err(unavailable) => return Err(unavailable),
    };
    tracing::debug!(cause, "a federated cluster cannot evaluate a query, reading samples instead");
    Ok(None)
}
