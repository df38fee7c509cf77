//! The requests with which the ruler finds the late series of federated clusters.

use std::slice;
use std::sync::Arc;
use std::time::Instant;

use futures::{StreamExt, TryStreamExt, stream};
use varve_federation::{ClusterProgress, Origin};
use varve_model::{Error, ErrorKind, Matcher, TenantId, TimeRange};
use varve_promql::source::{MemoryBudget, Rollups, SelectRequest, Selection, SeriesBatch};
use varve_service::{ClusterOptions, Location, QueryResponse, RemoteProgress, SeriesStream};

use crate::Service;
use crate::run::Evaluation;

impl Service {
    /// See [`Querier::read_federated`](varve_service::Querier::read_federated).
    pub(crate) async fn select_all(
        &self,
        tenant: &TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<SeriesStream, Error> {
        let _permit = self.acquire_permit(tenant).await?;
        let clusters = ClusterOptions { partial_response: Some(true), ..ClusterOptions::default() };
        let sources = self.sources(tenant, &clusters);
        let budget: Arc<dyn MemoryBudget> = sources.session().budget();
        let request = SelectRequest {
            selection: Selection::new(matchers.into(), range, Rollups::default()),
            budget: Arc::clone(&budget),
            reads: Arc::default(),
            overlap: None,
        };
        let evaluation = Evaluation::until(Instant::now() + self.limits_of(tenant).duration);
        let select = || sources.source(self, &evaluation).select(request.clone()).try_collect();
        let batches: Vec<SeriesBatch> = sources.with_restarts(select).await?;
        let QueryResponse { coverage, omissions, .. } = sources.with_coverage(());
        let batches = stream::iter(batches).map(SeriesBatch::decode).boxed();
        Ok(SeriesStream { batches, budget, coverage: coverage.unwrap_or_default(), omissions })
    }

    /// See [`Querier::remote_progress`](varve_service::Querier::remote_progress).
    pub(crate) async fn request_progress(&self, tenant: &TenantId) -> Vec<RemoteProgress> {
        let Some(federation) = &self.others else { return Vec::new() };
        let parse = |ClusterProgress { name, label, is_shared, json, is_unreachable }| {
            let progress = json.and_then(|json| {
                json.map(serde_json::from_value).transpose().map_err(|e| {
                    Error::new(
                        ErrorKind::Internal,
                        format!("failed to parse the progress of {name}: {e}"),
                    )
                })
            });
            RemoteProgress {
                location: Location { remote: Some(name), label, is_shared },
                progress: progress.map(Option::unwrap_or_default),
                is_unreachable,
            }
        };
        let origin = Origin::new(slice::from_ref(tenant), []);
        federation.progress(&origin).await.into_iter().map(parse).collect()
    }
}
