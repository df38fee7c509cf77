//! Refreshes the catalogs of recently queried tenants before the cached version goes stale, so that
//! a dashboard's next query does not wait for the bucket.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use varve_model::TenantId;

use super::Catalog;

/// Maximum number of tenants refreshed at a time. Each costs about one request per second.
const MAX_TENANTS: usize = 8;
/// Minimum interval between two refreshes of one tenant.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the catalogs of recently queried tenants fresh in the background.
pub struct RefreshAhead {
    catalog: Catalog,
    time: Duration,
    /// The time of each tenant's last query.
    queried: Mutex<HashMap<TenantId, Instant>>,
}

impl RefreshAhead {
    /// Creates a refresher that keeps a tenant's catalog fresh for `time` after its last query.
    pub fn new(catalog: Catalog, time: Duration) -> Arc<Self> {
        Arc::new(Self { catalog, time, queried: Mutex::default() })
    }

    /// Records a query, and starts refreshing the tenant's catalog unless too many tenants are
    /// being refreshed.
    pub fn note(self: &Arc<Self>, tenant: &TenantId) {
        let mut queried = self.queried.lock();
        if (queried.len() < MAX_TENANTS || queried.contains_key(tenant))
            && queried.insert(tenant.clone(), Instant::now()).is_none()
        {
            tokio::spawn(Arc::clone(self).refresh_loop(tenant.clone()));
        }
    }

    async fn refresh_loop(self: Arc<Self>, tenant: TenantId) {
        let fresh = self.catalog.config().max_staleness.0;
        let (period, inner) = (MIN_REFRESH_INTERVAL.max(fresh * 3 / 4), &self.catalog.0);
        let mut last = Instant::now();
        loop {
            sleep_until(last + period).await;
            last = Instant::now();
            let is_active =
                self.queried.lock().get(&tenant).is_some_and(|at| at.elapsed() < self.time);
            // Stop on an error. The next query will encounter and report it.
            if !is_active || inner.refresh(&tenant, &inner.tenant(&tenant), false).await.is_err() {
                break;
            }
        }
        self.queried.lock().remove(&tenant);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use object_store::memory::InMemory;
    use varve_runtime::ManualClock;
    use varve_testkit::FaultyStore;

    use super::*;
    use crate::{Bucket, BucketConfig, CatalogConfig, Metrics};

    #[tokio::test(start_paused = true)]
    async fn catalog_is_refreshed_for_the_configured_time_after_a_query() {
        let (store, step) =
            (FaultyStore::new(Arc::new(InMemory::new())), Duration::from_millis(10));
        store.delay(step);
        let metrics = Metrics::new(&prometheus::Registry::new());
        let bucket = Bucket::from_store(Arc::new(store), &BucketConfig::default(), metrics);
        let (clock, tenant) = (Arc::new(ManualClock::new(1)), TenantId::new("a").unwrap());
        let catalog = Catalog::open(bucket, clock.clone(), CatalogConfig::default()).unwrap();
        RefreshAhead::new(catalog.clone(), Duration::from_secs(45)).note(&tenant);
        for is_cached in [true, false] {
            for _ in 0..3000 {
                clock.advance(step);
                tokio::time::sleep(step).await;
            }
            assert_eq!(catalog.newest(&tenant).now_or_never().is_some(), is_cached);
        }
    }
}
