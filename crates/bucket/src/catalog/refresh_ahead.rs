//! Refresh-ahead: the catalog of a tenant that was queried lately is confirmed before it is due,
//! so that the next query of a dashboard does not wait for the bucket.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use varve_model::TenantId;

use super::Catalog;

/// The most tenants at a time: each costs a request about every second.
const TENANTS: usize = 8;
/// The least time between two requests for one of them.
const LEAST_PERIOD: Duration = Duration::from_millis(500);

/// The tenants whose catalogs a process keeps fresh.
pub struct RefreshAhead {
    catalog: Catalog,
    time: Duration,
    /// When each was last queried.
    queried: Mutex<HashMap<TenantId, Instant>>,
}

impl RefreshAhead {
    /// Keeps a catalog fresh for `time` after its last query.
    pub fn new(catalog: Catalog, time: Duration) -> Arc<Self> {
        Arc::new(Self { catalog, time, queried: Mutex::default() })
    }

    /// Notes a query.
    pub fn note(self: &Arc<Self>, tenant: &TenantId) {
        let mut queried = self.queried.lock();
        if (queried.len() < TENANTS || queried.contains_key(tenant))
            && queried.insert(tenant.clone(), Instant::now()).is_none()
        {
            tokio::spawn(Arc::clone(self).keep_fresh(tenant.clone()));
        }
    }

    async fn keep_fresh(self: Arc<Self>, tenant: TenantId) {
        let fresh = Duration::from_millis(self.catalog.config().fresh_ms.unsigned_abs());
        let (period, inner) = (LEAST_PERIOD.max(fresh * 3 / 4), &self.catalog.0);
        let mut last = Instant::now();
        loop {
            sleep_until(last + period).await;
            last = Instant::now();
            let is_wanted =
                self.queried.lock().get(&tenant).is_some_and(|at| at.elapsed() < self.time);
            // The next query finds out for itself what is wrong.
            if !is_wanted || inner.refresh(&tenant, &inner.tenant(&tenant), false).await.is_err() {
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
    async fn a_query_after_a_short_rest_does_not_wait() {
        let (store, step) =
            (FaultyStore::new(Arc::new(InMemory::new())), Duration::from_millis(10));
        store.delay(step);
        let metrics = Metrics::new(&prometheus::Registry::new());
        let bucket = Bucket::from_store(Arc::new(store), &BucketConfig::default(), metrics);
        let (clock, tenant) = (Arc::new(ManualClock::new(1)), TenantId::new("a").unwrap());
        let catalog = Catalog::open(bucket, clock.clone(), CatalogConfig::default()).unwrap();
        RefreshAhead::new(catalog.clone(), Duration::from_secs(45)).note(&tenant);
        for is_at_hand in [true, false] {
            for _ in 0..3000 {
                clock.advance(step);
                tokio::time::sleep(step).await;
            }
            assert_eq!(catalog.newest(&tenant).now_or_never().is_some(), is_at_hand);
        }
    }
}
