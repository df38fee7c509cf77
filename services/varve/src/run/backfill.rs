//! Gives rule backfills access to the tenant limits and to series deletion.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use varve_bucket::Catalog;
use varve_cluster::{Pool, Topology};
use varve_distributor::Overrides;
use varve_model::{Error, Matcher, TenantId, TimeRange};
use varve_ruler::{BackfillHost, Backfiller};
use varve_service::WriteLimits;

use super::SharedDeps;
use super::delete::delete_series;
use super::ingesters::Ingesters;

struct Host {
    overrides: watch::Receiver<Arc<Overrides>>,
    topology: watch::Receiver<Arc<Topology>>,
    pool: Arc<Pool>,
    catalog: Arc<Catalog>,
}

/// Creates the backfiller of this process.
pub(super) fn backfiller(shared: &SharedDeps) -> Backfiller {
    let host = Host {
        overrides: shared.overrides.clone(),
        topology: shared.topology.clone(),
        pool: Arc::clone(&shared.pool),
        catalog: Arc::clone(&shared.catalog),
    };
    let scratch_dir = shared.config.data_dir.join("backfill");
    Backfiller::new(Box::new(host), Arc::clone(&shared.catalog), scratch_dir)
}

impl BackfillHost for Host {
    fn limits(&self, tenant: &TenantId) -> Box<dyn WriteLimits> {
        Box::new(self.overrides.borrow().tenant(tenant).clone())
    }

    fn delete_series(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let ingesters = Ingesters { topology: self.topology.clone(), pool: Arc::clone(&self.pool) };
        let deletion =
            delete_series(ingesters, Arc::clone(&self.catalog), tenant, selectors, range);
        Box::pin(async move { deletion.await.map(drop) })
    }
}
