//! Finds the replicas that together have every acknowledged sample of a tenant.
//!
//! The search is the querier's. A tool receives no cluster tables from the controller, so it reads
//! them from the bucket.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::sleep;
use varve_bucket::Catalog;
use varve_cluster::{BucketCoverage, Topology};
use varve_model::TenantId;
use varve_query::{Metrics, QueryConfig, Reader};

use super::{Ingester, Ingesters};
use crate::MigrateError;
use crate::error::Result;

/// Interval between reads of the cluster table during a search.
const TABLE_POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Ingesters {
    /// Returns the ingesters that lead the groups that may hold samples of `tenant` now, each with
    /// the IDs of these replicas. Fails if such a group has no reachable leader.
    pub(crate) async fn leaders(
        &self,
        catalog: &Catalog,
        tenant: &TenantId,
    ) -> Result<Vec<(Ingester, Vec<u64>)>> {
        if self.reachable.is_empty() && !self.failures.is_empty() {
            return Err(unshipped(self.failures.join("; ")));
        }
        let Some(topology) = self.topology().await? else { return Ok(Vec::new()) };
        let (topologies, receiver) = watch::channel(topology);
        let reader = Reader::new(
            QueryConfig::default(),
            receiver,
            Arc::clone(&self.pool),
            Arc::new(catalog.clone()),
            Metrics::new(&Registry::new()).map_err(unshipped)?,
        );
        let leaders = tokio::select! {
            leaders = reader.leaders(tenant) => leaders.map_err(unshipped)?,
            never = self.follow_table(&topologies) => match never? {},
        };
        leaders
            .into_iter()
            .map(|(address, replicas)| Ok((Ingester::new(&self.pool, &address)?, replicas)))
            .collect()
    }

    /// Returns the time up to which all ingesters have shipped their samples, if the bucket records it.
    pub(crate) async fn shipped_until(&self, now_ms: i64) -> Option<i64> {
        BucketCoverage::read(&*self.tables, now_ms).await.ok()?.shipped_until_ms
    }

    /// Returns whether an ingester responds, which shows that the cluster is running.
    pub fn is_any_reachable(&self) -> bool {
        !self.reachable.is_empty()
    }

    /// Returns the newest topology, or `None` if the bucket has no cluster.
    async fn topology(&self) -> Result<Option<Arc<Topology>>> {
        Ok(self.pool.attach(&*self.tables).await.map_err(unshipped)?.map(Arc::new))
    }

    /// Publishes the newest topology periodically. Returns only if reading the table fails.
    async fn follow_table(&self, topologies: &watch::Sender<Arc<Topology>>) -> Result<Infallible> {
        loop {
            sleep(TABLE_POLL_INTERVAL).await;
            if let Some(topology) = self.topology().await? {
                topologies.send_replace(topology);
            }
        }
    }
}

fn unshipped(cause: impl ToString) -> MigrateError {
    MigrateError::Unshipped(cause.to_string())
}
