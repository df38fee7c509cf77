//! The origin of a read request.

use std::sync::Arc;

use varve_model::{AccessMatchers, TenantId};

use crate::Querier;

/// The origin of a request, for logs, blocked queries and the results cache. Unknown fields are
/// empty.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// IP address of the client, or of the last proxy that is not in `server.trusted_proxies`.
    pub address: String,
    /// Value of the `User-Agent` header.
    pub agent: String,
    /// Whether the query bypasses the results cache (`Cache-Control: no-store`).
    pub no_store: bool,
    /// Whether the request comes from Varve's web UI, whose lists of series and labels do not count
    /// as use of a metric.
    pub is_web_ui: bool,
    /// The Grafana user (`X-Grafana-User`).
    pub user: String,
    /// UID of the Grafana dashboard (`X-Dashboard-Uid`).
    pub dashboard: String,
    /// ID of the Grafana panel (`X-Panel-Id`).
    pub panel: String,
    /// The matchers that restrict the caller. Each selector of the request already has them, and the
    /// querier enforces them again on the series of remote clusters.
    pub access_matchers: AccessMatchers,
    /// Whether the request comes from a built-in feature of Varve. Such requests are never blocked,
    /// and their cost is not charged to the tenant.
    pub is_builtin: bool,
    /// Whether another cluster sent the request for a query that must fail during an outage.
    pub is_remote_strict: bool,
    /// Whether another cluster sent the request for one of its built-in features. Such a request does
    /// not count as use of a metric. Any client can claim this, so it grants no privileges.
    pub is_remote_builtin: bool,
    /// Whether the request evaluates a rule. Such requests do not queue behind other queries.
    pub is_rule: bool,
    /// The tenant that owns the rule, if the rule may read other tenants. The request is listed under
    /// this tenant and charged to it. The limits and blocked queries of both the owner and the read
    /// tenants apply.
    pub owner: Option<TenantId>,
}

impl Caller {
    /// The header that sets [`Self::is_web_ui`]. A page of another origin would need a preflight to
    /// send it, and no preflight response allows it.
    pub const UI_HEADER: &str = "x-varve-ui";
    /// The header that sets [`Self::is_remote_builtin`].
    pub const BUILTIN_HEADER: &str = "x-varve-builtin";
    /// The header that clears [`Self::is_remote_strict`].
    pub const PARTIAL_HEADER: &str = "x-varve-partial";

    /// Returns the headers that identify the caller to a remote cluster. Unknown values are empty.
    pub fn forwarded_headers(&self) -> [(&'static str, &str); 6] {
        let flag = |is_set| if is_set { "1" } else { "" };
        [
            ("x-grafana-user", &self.user),
            ("x-dashboard-uid", &self.dashboard),
            ("x-panel-id", &self.panel),
            ("cache-control", if self.no_store { "no-store" } else { "" }),
            (Self::UI_HEADER, flag(self.is_web_ui)),
            (Self::BUILTIN_HEADER, flag(self.is_builtin || self.is_remote_builtin)),
        ]
    }
}

/// Returns a querier for the requests of a built-in feature, to which `blocked_queries` does not
/// apply.
pub fn builtin_querier(querier: &Arc<dyn Querier>) -> Arc<dyn Querier> {
    let caller = Caller { is_builtin: true, ..Caller::default() };
    querier.for_caller(caller).unwrap_or_else(|| Arc::clone(querier))
}
