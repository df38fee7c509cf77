//! The services and process information from which the router is built.

use std::sync::Arc;

use prometheus::Registry;
use serde::{Deserialize, Serialize};
use varve_auth::AccessPolicy;
use varve_model::{TenantId, TimeRanges};
use varve_runtime::Clock;
use varve_service::{
    Admin, PushStore, Querier, RequestPool, Rules, Senders, ServiceSlot, TenantRegistry, Tenants,
    Writer,
};

use crate::middleware::deliver::Delivery;
use crate::request::peer::Network;
use crate::request::tenant::TenantHeader;

/// Returns the periods that the queries of a tenant, or else of any tenant, read only from federated
/// sources.
pub type ExternalPeriods = Arc<dyn Fn(Option<&TenantId>) -> TimeRanges + Send + Sync>;

/// The services and settings behind the HTTP API.
///
/// If a service is `None`, its routes return 404. The routes that list rules, alerts and
/// Alertmanagers are an exception and return empty lists. If a service has not started yet, its
/// routes return 503.
pub struct Services {
    /// Service behind the remote write and OTLP routes.
    pub writer: Option<ServiceSlot<dyn Writer>>,
    /// Service behind the query, series and remote read routes.
    pub querier: Option<ServiceSlot<dyn Querier>>,
    /// Service behind the rules and alerts routes.
    pub rules: Option<ServiceSlot<dyn Rules>>,
    /// Service behind the Pushgateway routes.
    pub pushes: Option<ServiceSlot<dyn PushStore>>,
    /// Service behind the sender monitoring routes.
    pub senders: Option<ServiceSlot<dyn Senders>>,
    /// Service behind the routes that list and delete tenants.
    pub tenants: ServiceSlot<dyn Tenants>,
    /// The deleted tenants, whose requests are rejected.
    pub tenant_registry: Arc<TenantRegistry>,
    /// Service behind the readiness, status and maintenance routes.
    pub admin: Arc<dyn Admin>,
    /// Registry exposed at `/metrics`. The router registers its own metrics in it.
    pub registry: Registry,
    /// Clock for request durations and the default evaluation time of queries.
    pub clock: Arc<dyn Clock>,
    /// Build information reported by `/api/v1/status/buildinfo`.
    pub build: BuildInfo,
    /// Process information reported by `/api/v1/status/runtimeinfo`.
    pub process: ProcessInfo,
    /// The name and the local value of the label that federated queries add.
    pub federation_label: Option<(String, String)>,
    /// The periods that queries read only from federated sources, if there are any.
    pub external_periods: Option<ExternalPeriods>,
    /// Maximum size of a write request body before decompression, in bytes.
    pub max_write_body: usize,
    /// Memory for all requests other than writes.
    pub requests: RequestPool,
    /// Settings for delivering large responses.
    pub delivery: Delivery,
    /// Header that specifies the tenant, in addition to `X-Scope-OrgID` and `THANOS-TENANT`.
    pub tenant_header: TenantHeader,
    /// Whether the basic auth user name is used as the tenant of requests that specify no tenant.
    pub tenant_from_basic_auth: bool,
    /// The rules for who may use which routes.
    pub access: AccessPolicy,
    /// Path prefix under which all routes are also served, for proxies that do not strip it.
    pub path_prefix: String,
    /// Origins whose pages may use the query routes.
    pub cors_origins: Vec<AllowedOrigin>,
    /// Public host names that an unauthenticated loopback listener accepts.
    pub allowed_hosts: Vec<AllowedHost>,
    /// Proxies whose `X-Forwarded-For` header identifies the client.
    pub trusted_proxies: Vec<Network>,
}

/// An origin as browsers send it, such as `https://grafana.example.org`, or `*` for all origins.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct AllowedOrigin(String);

impl AllowedOrigin {
    /// Returns the origin in lowercase.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for AllowedOrigin {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let origin = text.to_ascii_lowercase();
        let is_valid = |(scheme, host): (&str, &str)| {
            // Browsers omit the default port.
            let default_port = if scheme == "https" { ":443" } else { ":80" };
            !host.contains(['*', '@'])
                && !host.ends_with(default_port)
                && host.parse::<http::uri::Authority>().is_ok()
        };
        match origin == "*" || origin.split_once("://").is_some_and(is_valid) {
            true => Ok(Self(origin)),
            false => Err(format!(
                "{text:?} is not an origin; use * or a scheme and host without a path or default \
                 port, such as https://grafana.example.org"
            )),
        }
    }
}

/// A host name without a port, or `*` for all names.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct AllowedHost(String);

impl AllowedHost {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for AllowedHost {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_name =
            text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
        match text == "*" || (is_name && !text.is_empty()) {
            true => Ok(Self(text.to_ascii_lowercase())),
            false => Err(format!("{text:?} is neither * nor a host name without a port")),
        }
    }
}

/// Version information of the running binary.
#[derive(Clone, Debug, Default)]
pub struct BuildInfo {
    /// Varve version.
    pub version: String,
    /// Git commit from which the binary was built.
    pub revision: String,
}

/// Information about the environment of this process.
#[derive(Clone, Debug, Default)]
pub struct ProcessInfo {
    /// Current working directory.
    pub working_dir: String,
    /// Host name of the machine.
    pub host: String,
    /// Number of CPU cores available to the process.
    pub cores: usize,
}
