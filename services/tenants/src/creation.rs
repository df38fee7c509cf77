//! Creates tenants up to `tenants.max_tenants`, and reports the refused tenants.
//!
//! Each process decides on its own, so creating a tenant needs neither the bucket nor a majority. A
//! process announces each new tenant to the other nodes. Concurrent creations on several nodes can
//! exceed the limit by the number of requests in flight.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use parking_lot::Mutex;
use prometheus::{IntCounter, Registry};
use tokio::time::timeout;
use varve_cluster::Channel;
use varve_model::{Error, ErrorKind, TenantId};
use varve_service::TenantCreator;
use varve_wire::v1::tenants_client::TenantsClient;
use varve_wire::v1::{AnnounceTenantRequest, ClusterProblem};

use crate::TenantManager;

/// Maximum time for which an unresponsive node delays the first write of a tenant.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which a refusal is reported as a problem.
const PROBLEM_RETENTION: Duration = Duration::from_secs(5 * 60);

/// The requests that this process has refused because of the limit.
pub(crate) struct Refusals {
    count: IntCounter,
    /// The tenant and the time of the last refusal.
    last: Mutex<Option<(TenantId, Instant)>>,
}

impl Refusals {
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let count = IntCounter::new(
            "varve_tenants_refused_requests_total",
            "Requests that were refused because their tenant would exceed tenants.max_tenants.",
        )?;
        registry.register(Box::new(count.clone()))?;
        Ok(Self { count, last: Mutex::default() })
    }
}

#[async_trait]
impl TenantCreator for TenantManager {
    async fn create(&self, tenant: &TenantId) -> Result<(), Error> {
        let (tenants, limit) = (&self.deps.tenants, self.config.max_tenants);
        tenants.deleted.check_write(tenant)?;
        let is_exempt = limit == 0 || tenants.known.is_configured(tenant);
        if !tenants.known.add_within(tenant, if is_exempt { usize::MAX } else { limit }) {
            return Err(self.refuse(tenant));
        }
        self.announce_to_nodes(tenant).await;
        Ok(())
    }
}

impl TenantManager {
    /// Notifies the other nodes of a new tenant.
    pub(crate) async fn announce_to_nodes(&self, tenant: &TenantId) {
        let call = |_: u64, channel: Channel| {
            let request = AnnounceTenantRequest { tenant: tenant.to_string() };
            async move { TenantsClient::new(channel).announce(request).await }
        };
        // A node that misses the announcement finds the tenant in its next discovery.
        let announced = self.deps.cluster.call_nodes(|node| self.is_remote(node), call);
        let _ = timeout(ANNOUNCE_TIMEOUT, announced).await;
    }

    /// Records a refusal and returns its error.
    fn refuse(&self, tenant: &TenantId) -> Error {
        self.refusals.count.inc();
        *self.refusals.last.lock() = Some((tenant.clone(), self.deps.clock.monotonic()));
        let (kind, advice) = match self.knows_all_tenants.load(Ordering::Acquire) {
            true => (ErrorKind::Forbidden, "raise the limit or delete unused tenants"),
            // The tenant may exist, so its sender must not drop the samples.
            false => (
                ErrorKind::Unavailable,
                "the tenant is unknown so far, but the bucket or a node has not been reached yet",
            ),
        };
        let message = format!(
            "failed to create tenant {tenant}: the cluster has reached its limit of {} tenants \
             (tenants.max_tenants); {advice}",
            self.config.max_tenants
        );
        Error::new(kind, message)
    }

    /// Returns a problem if this process has refused a tenant in the last five minutes, and that tenant
    /// still does not exist.
    pub fn problem(&self) -> Option<ClusterProblem> {
        let (tenant, at) = self.refusals.last.lock().clone()?;
        let is_recent =
            self.deps.clock.monotonic().saturating_duration_since(at) < PROBLEM_RETENTION;
        (is_recent && !self.deps.tenants.exists(&tenant)).then(|| ClusterProblem {
            summary: format!(
                "the cluster has reached its limit of {} tenants (tenants.max_tenants), and has \
                 refused tenant {tenant}",
                self.config.max_tenants
            ),
            impact:
                "writes and rule uploads of new tenants fail; existing tenants are not affected"
                    .to_owned(),
            remedy: "fix the client that sends unintended tenant names, delete unused tenants, or \
                     raise the limit"
                .to_owned(),
            runbook: "VarveTenantLimitReached".to_owned(),
            group: "nodes are refusing new tenants".to_owned(),
            ..ClusterProblem::default()
        })
    }
}
