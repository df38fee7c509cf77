//! Refreshes a tenant's catalog shortly before a query is expected, so that the query does not wait
//! for the bucket.
//!
//! Dashboards and rule groups repeat their queries at intervals that divide one minute. Each query
//! therefore predicts another query a minute later, and the catalog is polled only around that time.
//! After a query that was not predicted, a user may be exploring, so the catalog is polled
//! continuously for a while.
//!
//! A wrong prediction costs only time. A query never uses a version that is older than
//! `catalog.max_staleness` without checking the bucket.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use varve_model::TenantId;

use super::Catalog;

/// Maximum number of tenants refreshed at a time. Each costs at most two requests per second.
const MAX_TENANTS: usize = 8;
/// Minimum interval between two refreshes of one tenant.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The time after which a query is expected to be repeated.
const CYCLE: Duration = Duration::from_secs(60);
/// How long before and after a predicted query the catalog is kept fresh.
const MARGIN: Duration = Duration::from_millis(500);
/// Maximum deviation from the predicted time at which a query still counts as predicted.
const MAX_DEVIATION: Duration = Duration::from_secs(2);
/// Minimum interval between two predicted times. It bounds their number.
const RESOLUTION: Duration = Duration::from_millis(250);

/// Keeps the catalogs of recently queried tenants fresh in the background.
pub struct RefreshAhead {
    catalog: Catalog,
    time: Duration,
    tenants: Mutex<HashMap<TenantId, Forecast>>,
}

/// The times at which the queries of one tenant are expected.
struct Forecast {
    /// The end of continuous polling.
    continuous_until: Instant,
    /// The predicted times, in ascending order.
    predicted: VecDeque<Instant>,
}

impl Forecast {
    /// Records a query. If it was not predicted, polling is continuous for `time`.
    fn add_query(&mut self, now: Instant, time: Duration) {
        self.remove_past(now);
        if self.predicted.front().is_none_or(|next| *next > now + MAX_DEVIATION) {
            self.continuous_until = now + time;
        }
        if self.predicted.back().is_none_or(|last| *last + RESOLUTION <= now + CYCLE) {
            self.predicted.push_back(now + CYCLE);
        }
    }

    /// Returns whether a query is expected within `period`, or `None` if no more are expected.
    fn expects_query(&mut self, now: Instant, period: Duration) -> Option<bool> {
        self.remove_past(now);
        let is_near = |at: &Instant| now < *at + MARGIN && *at < now + period + MARGIN;
        let is_expected = now < self.continuous_until || self.predicted.iter().any(is_near);
        (is_expected || !self.predicted.is_empty()).then_some(is_expected)
    }

    fn remove_past(&mut self, now: Instant) {
        while self.predicted.front().is_some_and(|at| *at + MAX_DEVIATION < now) {
            self.predicted.pop_front();
        }
    }
}

impl RefreshAhead {
    /// Creates a refresher that keeps a tenant's catalog fresh for `time` after a query that was not
    /// predicted. If `time` is 0, no catalog is refreshed.
    pub fn new(catalog: Catalog, time: Duration) -> Arc<Self> {
        Arc::new(Self { catalog, time, tenants: Mutex::default() })
    }

    /// Records a query, and starts refreshing the tenant's catalog unless too many tenants are
    /// being refreshed. Ignores a tenant that does not exist.
    pub fn note(self: &Arc<Self>, tenant: &TenantId) {
        if !self.catalog.0.is_tracked(tenant) {
            return;
        }
        let (mut tenants, now) = (self.tenants.lock(), Instant::now());
        if !self.time.is_zero() && tenants.len() < MAX_TENANTS && !tenants.contains_key(tenant) {
            let forecast = Forecast { continuous_until: now, predicted: VecDeque::new() };
            tenants.insert(tenant.clone(), forecast);
            varve_runtime::spawn(Arc::clone(self).refresh_loop(tenant.clone()));
        }
        if let Some(forecast) = tenants.get_mut(tenant) {
            forecast.add_query(now, self.time);
        }
    }

    async fn refresh_loop(self: Arc<Self>, tenant: TenantId) {
        let period = MIN_REFRESH_INTERVAL.max(self.catalog.config().max_staleness.0 * 3 / 4);
        let mut last = Instant::now();
        loop {
            sleep_until(last + period).await;
            last = Instant::now();
            let is_expected =
                self.tenants.lock().get_mut(&tenant).and_then(|f| f.expects_query(last, period));
            let Some(is_expected) = is_expected else { break };
            // Stop on an error. The next query will encounter and report it.
            if is_expected && self.catalog.refresh(&tenant).await.is_err() {
                break;
            }
        }
        self.tenants.lock().remove(&tenant);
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

    const STEP: Duration = Duration::from_millis(10);

    struct Fixture {
        store: FaultyStore,
        clock: Arc<ManualClock>,
        ahead: Arc<RefreshAhead>,
        tenant: TenantId,
    }

    impl Fixture {
        fn new(time: Duration) -> Self {
            let store = FaultyStore::new(Arc::new(InMemory::new()));
            store.delay(STEP);
            let (config, clock) = (BucketConfig::default(), Arc::new(ManualClock::new(1)));
            let bucket = Bucket::from_store(Arc::new(store.clone()), &config, Metrics::default());
            let catalog = Catalog::open(bucket, clock.clone(), CatalogConfig::default()).unwrap();
            let (ahead, tenant) = (RefreshAhead::new(catalog, time), TenantId::new("a").unwrap());
            Self { store, clock, ahead, tenant }
        }

        async fn wait(&self, ms: u64) {
            for _ in 0..ms / 10 {
                self.clock.advance(STEP);
                tokio::time::sleep(STEP).await;
            }
        }

        fn is_fresh(&self) -> bool {
            self.ahead.catalog.newest(&self.tenant).now_or_never().is_some()
        }

        /// Returns the number of refreshes since the last call.
        fn take_polls(&self) -> usize {
            self.store.take_log().iter().filter(|call| call.ends_with("01.json")).count()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn catalog_is_refreshed_for_the_configured_time_after_a_query() {
        let rig = Fixture::new(Duration::from_secs(45));
        rig.ahead.note(&rig.tenant);
        for is_fresh in [true, false, false] {
            rig.wait(25_000).await;
            assert_eq!(rig.is_fresh(), is_fresh);
        }
        assert!(rig.ahead.tenants.lock().is_empty());

        let disabled = Fixture::new(Duration::ZERO);
        disabled.ahead.note(&disabled.tenant);
        disabled.wait(65_000).await;
        assert_eq!(disabled.take_polls(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn dashboard_finds_a_fresh_catalog_with_few_polls() {
        let rig = Fixture::new(Duration::from_secs(90));
        for refresh in 0..16 {
            assert!(refresh == 0 || rig.is_fresh(), "refresh {refresh} waits for the bucket");
            rig.ahead.note(&rig.tenant);
            rig.wait([29_800, 30_100, 30_200][refresh % 3]).await;
            // Continuous polling would take 40 requests per refresh.
            let polls = rig.take_polls();
            assert!(refresh < 4 || (1..=4).contains(&polls), "{polls} polls at refresh {refresh}");
        }
    }
}
