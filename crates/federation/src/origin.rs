//! The tenant and the client headers that accompany every call to a remote cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::header::{HeaderMap, HeaderValue};
use varve_model::{TenantId, TimeRanges};

use crate::ClusterConfig;

pub(crate) const TENANT_HEADER: &str = "X-Scope-OrgID";

/// The origin of a request, as remote clusters see it.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The value of [`TENANT_HEADER`].
    pub(crate) tenants: String,
    headers: HeaderMap,
    /// Whether a missing label could reveal a series that the user's matchers hide.
    pub(crate) needs_all_labels: bool,
    /// The periods that each cluster reads from its own federated sources for these tenants, by URL.
    pub(crate) external_periods: Arc<Mutex<BTreeMap<String, TimeRanges>>>,
}

impl Origin {
    /// Creates the origin of a request for `tenants` that forwards `headers`. Values that are empty
    /// or not valid in a header are skipped.
    pub fn new<'a>(
        tenants: &[TenantId],
        headers: impl IntoIterator<Item = (&'static str, &'a str)>,
    ) -> Self {
        let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
        let headers = headers.filter_map(|(name, value)| {
            Some((name.parse().ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?))
        });
        let tenants = Vec::from_iter(tenants.iter().map(TenantId::as_str)).join("|");
        let external_periods = Arc::default();
        Self { tenants, headers: headers.collect(), needs_all_labels: false, external_periods }
    }

    /// Returns whether `cluster` belongs to one of the request's tenants.
    pub(crate) fn reads(&self, cluster: &ClusterConfig, has_users: bool) -> bool {
        self.tenants.split('|').any(|tenant| cluster.belongs_to(tenant, has_users))
    }

    /// Returns the forwarded headers together with the `configured` headers of a cluster. A client
    /// cannot replace a configured header, which the cluster may trust.
    pub(crate) fn headers(&self, configured: &HeaderMap) -> HeaderMap {
        let mut headers = self.headers.clone();
        headers.extend(configured.clone());
        headers
    }
}
