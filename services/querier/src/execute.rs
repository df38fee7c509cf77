//! Evaluation of the parts of another cluster's query.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use varve_federation::{ExecuteReport, ExecuteResponse};
use varve_model::{Error, TenantId};
use varve_promql::engine::Query;
use varve_promql::source::{Delegate, MemoryBudget};
use varve_query::Coverage;
use varve_service::{ClusterOptions, QueryResponse};

use crate::run::{Evaluation, with_timeout};
use crate::sources::with_coverage;
use crate::{Service, spans};

impl Service {
    /// Evaluates parts over one tenant with the timeout `limit`, and returns the response body. The
    /// parts share one place in the queue and one catalog version. There must be at least one.
    pub(crate) async fn run_parts(
        &self,
        tenant: TenantId,
        parts: Vec<Query>,
        limit: Duration,
    ) -> Result<QueryResponse<Vec<u8>>, Error> {
        let (started, span) = (Instant::now(), spans::query(&tenant, &parts[0]));
        // The other cluster decides whether it accepts the reported omissions.
        let sources = self.sources(&tenant, &ClusterOptions::with_partial_response(true));
        let work = async {
            let _permit = self.acquire_permit(&tenant).await?;
            let evaluation = Evaluation::until(started + limit);
            let local = sources.local(self, &evaluation);
            let run = async move {
                let budget: Arc<dyn MemoryBudget> = local.session.budget();
                let mut response = ExecuteResponse::new(&budget)?;
                let mut outputs = local.evaluate(parts.clone());
                for part in &parts {
                    let Some(output) = outputs.next().await else { break };
                    response.push(part, output)?;
                }
                response.finish(&report(local.session.coverage()))
            };
            self.on_own_thread(&tenant, &evaluation, run).await
        };
        let (body, reserved) = span.instrument_result(with_timeout("query", limit, work)).await?;
        Ok(QueryResponse {
            reservation: Some(Arc::new(reserved)),
            ..with_coverage(sources.session(), body)
        })
    }
}

fn report(coverage: Coverage) -> ExecuteReport {
    let Coverage { omissions, blocks, resolutions, cached_steps, shards, .. } = coverage;
    ExecuteReport { omissions, blocks, resolutions, cached_steps, shards }
}
