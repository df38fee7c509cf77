//! Has a remote cluster evaluate parts of a query over its own series.
//!
//! A Varve cluster with the same engine receives all parts in one request. Any other cluster receives
//! each part that it evaluates identically as a standard PromQL query. The remaining parts are
//! evaluated locally from the cluster's samples.

use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::task::JoinSet;
use varve_model::{Error, ErrorKind, TimeRange};
use varve_promql::engine::Query;
use varve_promql::source::{Delegate, PartOutputs, Reservation};
use varve_promql::value::QueryOutput;
use varve_runtime::trace;

use crate::Request;
use crate::divided::SampleDelegate;
use crate::execute::EncodedOutputs;
use crate::standard::StandardQuery;

/// Maximum number of standard queries that one query runs in a cluster at a time.
const MAX_CONCURRENT_QUERIES: usize = 8;

/// The evaluator for the series of a remote cluster.
#[derive(Clone)]
pub(crate) struct RemoteDelegate {
    pub(crate) request: Arc<Request>,
    /// Index of the cluster in the configuration.
    pub(crate) cluster: usize,
    pub(crate) samples: SampleDelegate,
}

/// The response of a cluster to all parts.
enum Response {
    /// The cluster is missing from a partial result.
    Missing,
    Executed(EncodedOutputs),
    /// The output of each part that the cluster has evaluated as a standard query.
    Standard(Vec<Option<(QueryOutput, Reservation)>>),
}

impl Delegate for RemoteDelegate {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let (this, samples) = (self.clone(), self.samples.clone());
        // Dropping the `JoinSet` cancels the calls.
        let mut running = JoinSet::new();
        running.spawn(trace::inherit(async move {
            let response = this.call(&parts).await?;
            let selections = |part| this.samples.evaluator.engine.selections(part);
            let read = || parts.iter().flat_map(selections).map(|one| one.range).collect();
            this.request.record_read(this.cluster, read);
            Ok((response, parts))
        }));
        let outputs = async move {
            let failed = || Error::new(ErrorKind::Internal, "a federated call failed unexpectedly");
            let result = running.join_next().await.and_then(Result::ok);
            let (response, parts): (Response, Vec<Query>) =
                result.unwrap_or_else(|| Err(failed()))?;
            Ok::<_, Error>(match response {
                // A part such as `absent(x)` has a result without any series.
                Response::Missing => samples.evaluate(parts),
                Response::Executed(mut outputs) => {
                    stream::iter(parts).map(move |part| outputs.next(&part)).boxed()
                }
                Response::Standard(outputs) => {
                    let output = move |(part, output)| match output {
                        Some((output, _reserved)) => stream::iter([Ok(output)]).boxed(),
                        None => samples.evaluate(vec![part]),
                    };
                    stream::iter(parts.into_iter().zip(outputs)).flat_map(output).boxed()
                }
            })
        };
        stream::once(outputs).try_flatten().boxed()
    }
}

impl RemoteDelegate {
    async fn call(&self, parts: &[Query]) -> Result<Response, Error> {
        let (request, at, evaluator) = (&self.request, self.cluster, &self.samples.evaluator);
        let (start, end) =
            (parts.iter().map(|p| p.start_ms).min(), parts.iter().map(|p| p.end_ms).max());
        let range = TimeRange::new(start.unwrap_or_default(), end.unwrap_or_default());
        let executed = request.call(at, range, |cluster| async {
            let timeout = cluster.config.timeout.0;
            let Some((body, _reserved)) =
                cluster.client.execute(&request.origin, parts, evaluator, timeout).await?
            else {
                return Ok(None);
            };
            EncodedOutputs::read(&body, &evaluator.budget).map(Some)
        });
        if request.federation.clusters[at].client.may_execute() {
            match executed.await? {
                None => return Ok(Response::Missing),
                Some(Some((report, outputs))) => {
                    request.accept_report(at, report);
                    return Ok(Response::Executed(outputs));
                }
                Some(None) => {}
            }
        }
        let standard = |query| StandardQuery { request, cluster: at, query, evaluator }.evaluate();
        let queries: Vec<_> = parts.iter().map(standard).collect();
        let outputs = stream::iter(queries).buffered(MAX_CONCURRENT_QUERIES).try_collect().await;
        outputs.map(Response::Standard)
    }
}
