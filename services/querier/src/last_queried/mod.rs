//! Tracks when each metric was last queried, across all queriers and their restarts.
//!
//! Each querier collects the selectors of its queries ([`recorder`]) and periodically writes them
//! to the bucket ([`store`]). A reader merges the tenant's [`SelectorLog`]s and matches them against
//! metric names. If the exact metrics of a selector are unknown, the selector counts for all
//! metrics, so that a metric in use never appears unused.

mod log;
mod recorder;
mod store;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use varve_bucket::Bucket;
use varve_model::{Error, Matcher, TenantId};
use varve_promql::ast::Expr;
use varve_promql::classic::Conversion;
use varve_promql::engine::EngineOptions;
use varve_runtime::{Clock, ShutdownToken};
use varve_service::TenantRegistry;

pub(crate) use log::SelectorLog;
use recorder::Recorder;

/// Interval between writes of new selectors to the bucket.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time that the last write may delay a shutdown.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The record of the selectors that queries have used.
pub(crate) struct LastQueried {
    bucket: Bucket,
    tenants: Arc<TenantRegistry>,
    clock: Arc<dyn Clock>,
    recorder: Mutex<Recorder>,
}

impl LastQueried {
    pub(crate) fn new(bucket: Bucket, tenants: Arc<TenantRegistry>, clock: Arc<dyn Clock>) -> Self {
        Self { bucket, tenants, recorder: Mutex::new(Recorder::new(clock.now_ms())), clock }
    }

    /// Records the selectors of a query, for each of `tenants`.
    pub(crate) fn record(&self, tenants: &[TenantId], query: &Expr, options: &EngineOptions) {
        for selector in query.selectors() {
            let conversion = Conversion::of(options, &selector.matchers);
            for matchers in
                conversion.iter().map(Conversion::native_matchers).chain([&*selector.matchers])
            {
                tenants.iter().for_each(|tenant| self.record_selector(tenant, matchers));
            }
        }
    }

    /// Records that `tenant` has used a selector, if the tenant exists. Other queriers see the record
    /// after the next flush.
    pub(crate) fn record_selector(&self, tenant: &TenantId, matchers: &[Matcher]) {
        if self.tenants.exists(tenant) {
            self.recorder.lock().record(tenant, matchers, self.clock.now_ms());
        }
    }

    /// Returns the tenant's selectors from all queriers.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub(crate) async fn read(&self, tenant: &TenantId) -> Result<SelectorLog, Error> {
        // A concurrent flush moves selectors from memory to the bucket, so memory is read first.
        let mut log = self.recorder.lock().pending(tenant);
        log.merge(store::read(&self.bucket, tenant).await?);
        Ok(log)
    }

    /// Writes new selectors to the bucket periodically, and once more at shutdown.
    pub(crate) async fn run(&self, token: ShutdownToken) {
        let periodically = async {
            loop {
                tokio::time::sleep(FLUSH_INTERVAL).await;
                self.flush().await;
            }
        };
        tokio::select! {
            () = periodically => {}
            () = token.cancelled() => {}
        }
        let _ = tokio::time::timeout(SHUTDOWN_FLUSH_TIMEOUT, self.flush()).await;
    }

    /// Writes the pending selectors of all tenants. Selectors stay pending until they are durable.
    async fn flush(&self) {
        let tenants = self.recorder.lock().pending_tenants();
        for tenant in tenants {
            let log = self.recorder.lock().pending(&tenant);
            // The bucket's own health check reports an outage to the operator.
            if let Err(error) = store::append(&self.bucket, &tenant, &log).await {
                tracing::debug!(%tenant, %error, "failed to store queried selectors, retrying");
                continue;
            }
            self.recorder.lock().mark_stored(&tenant, &log);
            if let Err(error) = store::compact(&self.bucket, &tenant).await {
                tracing::debug!(%tenant, %error, "failed to merge stored selectors, retrying later");
            }
        }
    }
}

#[cfg(test)]
mod tests;
