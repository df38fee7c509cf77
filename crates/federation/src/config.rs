//! The `federation` section of the configuration: the remote clusters and the label that
//! distinguishes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;

use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use varve_model::{TenantId, TimeRange};
use varve_runtime::Files;
use varve_runtime::config::{HumanDuration, ListenAddress};
use varve_tls::{ClientTls, ListenerTls};

use crate::Timestamp;

/// Settings for querying remote clusters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Name of the label that identifies each series' cluster, such as `region`. Choose a label
    /// that no series has. If a series already has this label, the existing label is renamed, for
    /// example to `original_region`. Rule results keep their value. If empty, no label is added,
    /// and every remote cluster needs a `min_time` or a `max_time`.
    pub label: String,
    /// Value of `federation.label` for the series of this cluster.
    pub label_value: String,
    /// Time after which this cluster serves samples to its own queries, in RFC 3339 format. Without
    /// this setting and `max_time`, it serves the times outside the bounds of the remote clusters
    /// that have the same `label_value`.
    pub min_time: Option<Timestamp>,
    /// Time up to which this cluster serves samples to its own queries, in RFC 3339 format.
    pub max_time: Option<Timestamp>,
    /// Behavior when a result lacks samples, for example of an unreachable cluster or a quarantined
    /// block: `strict` fails the query, and `best-effort` returns the other samples with a warning. A
    /// request can override this with `partial_response`.
    pub strategy: Strategy,
    /// Labels that distinguish the servers of an HA pair. These labels are removed from series read
    /// from Prometheus and Thanos clusters, and the resulting duplicate series are merged.
    pub replica_labels: Vec<String>,
    /// The remote clusters to query. Clusters with the same `label_value` may contain the same
    /// series. At times that several of them serve, these series are deduplicated.
    pub clusters: Vec<ClusterConfig>,
    /// Settings for the Thanos StoreAPI, through which a Thanos querier can read this cluster.
    pub store_api: StoreApiConfig,
}

/// Settings for the Thanos StoreAPI server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct StoreApiConfig {
    /// Listen address of the StoreAPI, such as `0.0.0.0:10901`. If empty, the StoreAPI is disabled.
    pub listen: Option<ListenAddress>,
    /// TLS settings for the StoreAPI listener, including the certificates used to authenticate
    /// Thanos queriers. With authentication, these settings must require client certificates.
    pub tls_server_config: ListenerTls,
    /// Mapping from values of the `THANOS-TENANT` request header to Varve tenants.
    pub tenants: BTreeMap<String, String>,
}

impl Default for StoreApiConfig {
    fn default() -> Self {
        // Thanos sends this tenant by default.
        let tenants = [("default-tenant".to_owned(), TenantId::anonymous().to_string())];
        Self { listen: None, tls_server_config: ListenerTls::default(), tenants: tenants.into() }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            label: String::new(),
            label_value: String::new(),
            min_time: None,
            max_time: None,
            strategy: Strategy::default(),
            replica_labels: vec!["prometheus_replica".into(), "__replica__".into()],
            clusters: Vec::new(),
            store_api: StoreApiConfig::default(),
        }
    }
}

/// The behavior of a query when a cluster is unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Strategy {
    /// The query fails.
    #[default]
    Strict,
    /// The query succeeds without the missing samples, and returns a warning.
    BestEffort,
}

/// Settings for one remote cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// Value of `federation.label` for the series of the remote cluster. It must be empty if
    /// `federation.label` is.
    #[serde(default)]
    pub label_value: String,
    /// Time after which the cluster serves samples, in RFC 3339 format. A cluster without `min_time`
    /// and `max_time` serves the times outside the bounds of the other clusters that have the same
    /// `label_value`.
    #[serde(default)]
    pub min_time: Option<Timestamp>,
    /// Time up to which the cluster serves samples, in RFC 3339 format, such as the time of a
    /// migration. Queries of later times do not contact the cluster.
    #[serde(default)]
    pub max_time: Option<Timestamp>,
    /// Type of the remote cluster: `varve`, `prometheus` (read with remote read) or `thanos` (any
    /// component that serves the StoreAPI).
    #[serde(default)]
    pub kind: Kind,
    /// URL of the cluster's HTTP API, such as `https://metrics.us.example.org`, or of a Thanos
    /// component's gRPC port, such as `http://thanos-store:10901`.
    pub url: String,
    /// Tenant to read in the remote cluster. Defaults to the tenant of the request. For a Thanos
    /// cluster, a tenant is only sent if this setting is present.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Local tenants whose queries read the cluster; `*` means all. With authentication, the default
    /// is `anonymous` for a Prometheus or Thanos cluster, and for a Varve cluster with a fixed
    /// `tenant`. Otherwise, the default is all tenants.
    #[serde(default)]
    pub tenants: Option<Vec<String>>,
    /// Timeout for each call to the cluster.
    #[serde(default = "default_timeout")]
    pub timeout: HumanDuration,
    /// Headers added to each request, such as `Authorization`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// PEM file with CA certificates used to verify the cluster, in addition to the system's
    /// trusted certificates.
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client certificate and key that this cluster presents to the remote one.
    #[serde(default)]
    pub identity_file: Option<PathBuf>,
}

/// The type of a remote cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Another Varve cluster.
    #[default]
    Varve,
    /// A Prometheus server, read with remote read.
    Prometheus,
    /// A Thanos component, read with the StoreAPI.
    Thanos,
}

fn default_timeout() -> HumanDuration {
    HumanDuration::from_secs(30)
}

/// An error in the federation configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("federation: {0}")]
pub struct ConfigError(pub(crate) String);

impl Config {
    /// Validates the settings.
    ///
    /// # Errors
    /// Returns an error that names the invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let error = |text: String| Err(ConfigError(text));
        self.validate_bounds().or_else(error)?;
        if self.clusters.is_empty() && self.store_api.listen.is_none() {
            return Ok(());
        }
        self.validate_label().or_else(error)?;
        // URLs appear in query errors and warnings, so they must not contain credentials.
        let has_credentials = |url: Url| !url.username().is_empty() || url.password().is_some();
        if let Some(one) =
            self.clusters.iter().find(|c| Url::parse(&c.url).is_ok_and(has_credentials))
        {
            let value = match &*one.label_value {
                "" => "without a label_value",
                value => value,
            };
            return error(format!(
                "the URL of cluster {value} contains credentials; use an Authorization entry in \
                 its headers instead"
            ));
        }
        self.store_api.tenant_table()?;
        self.clusters.iter().try_for_each(ClusterConfig::validate_tenants)?;
        let mut seen = BTreeSet::new();
        match self.clusters.iter().find(|cluster| !seen.insert(&cluster.url)) {
            Some(twice) => error(format!("duplicate URL {} in federation.clusters", twice.url)),
            None => Ok(()),
        }
    }

    /// Returns the name and the local value of the label that queries add, if they add one.
    pub fn local_label(&self) -> Option<(String, String)> {
        let is_added = !self.label.is_empty() && !self.clusters.is_empty();
        is_added.then(|| (self.label.clone(), self.label_value.clone()))
    }

    fn validate_label(&self) -> Result<(), String> {
        let mut values =
            self.clusters.iter().map(|one| &one.label_value).chain([&self.label_value]);
        // Without a label or a bound, the series of different clusters would be merged.
        let needs_label = self.store_api.listen.is_some()
            || self.clusters.iter().any(|cluster| cluster.bounds().is_none())
            || values.clone().any(|value| !value.is_empty());
        if needs_label && self.label.is_empty() || self.label.starts_with("__") {
            return Err(format!(
                "federation.label must be a label name such as region, got {:?}; it can be omitted \
                 only if all clusters have a min_time or a max_time and no label_value, and the \
                 StoreAPI is disabled",
                self.label
            ));
        }
        if !self.label.is_empty() && values.any(String::is_empty) {
            return Err(format!(
                "federation.label_value and the label_value of every entry in \
                 federation.clusters must be set to a value of the label {}",
                self.label
            ));
        }
        Ok(())
    }

    fn validate_bounds(&self) -> Result<(), String> {
        if self.clusters.is_empty() && self.bounds().is_some() {
            let text = "federation.min_time and federation.max_time need federation.clusters";
            return Err(text.to_owned());
        }
        let all = self.clusters.iter().map(ClusterConfig::bounds).chain([self.bounds()]);
        match all.flatten().any(|range| range.is_empty()) {
            true => Err("each min_time must be earlier than its max_time".to_owned()),
            false => Ok(()),
        }
    }

    /// Returns the period that the local cluster serves, if it has a time bound.
    pub(crate) fn bounds(&self) -> Option<TimeRange> {
        bounds(self.min_time.as_ref(), self.max_time.as_ref())
    }
}

fn bounds(min: Option<&Timestamp>, max: Option<&Timestamp>) -> Option<TimeRange> {
    min.or(max)?;
    Some(TimeRange::new(min.map_or(i64::MIN, Timestamp::ms), max.map_or(i64::MAX, Timestamp::ms)))
}

impl StoreApiConfig {
    /// Returns the tenants, keyed by `THANOS-TENANT` header value.
    ///
    /// # Errors
    /// Fails if a configured tenant ID is invalid.
    pub fn tenant_table(&self) -> Result<BTreeMap<String, TenantId>, ConfigError> {
        let tenant = |(theirs, ours): (&String, &String)| {
            let tenant = TenantId::new(ours);
            let error = |e| ConfigError(format!("store_api.tenants.{theirs}: {e}"));
            Ok((theirs.clone(), tenant.map_err(error)?))
        };
        self.tenants.iter().map(tenant).collect()
    }
}

impl ClusterConfig {
    /// Returns the period that the cluster serves, if it has a time bound.
    pub(crate) fn bounds(&self) -> Option<TimeRange> {
        bounds(self.min_time.as_ref(), self.max_time.as_ref())
    }

    /// Returns the cluster's label value, or its URL if it has none.
    pub(crate) fn name(&self) -> &str {
        if self.label_value.is_empty() { &self.url } else { &self.label_value }
    }

    /// Returns the description of the cluster in messages. `label` is `federation.label`.
    pub(crate) fn describe(&self, label: &str) -> String {
        match &*self.label_value {
            "" => format!("cluster {}", self.url),
            value => format!("cluster {label}={value:?} ({})", self.url),
        }
    }

    /// Builds an error for one of this cluster's settings.
    pub(crate) fn error(&self, setting: &str, cause: &dyn Display) -> ConfigError {
        ConfigError(format!("invalid {setting} for cluster {}: {cause}", self.url))
    }

    /// Parses and validates the cluster's URL.
    pub(crate) fn address(&self) -> Result<Url, ConfigError> {
        let url = Url::parse(&self.url).map_err(|e| self.error("URL", &e))?;
        match url.scheme() {
            "http" | "https" => Ok(url),
            _ => Err(self.error("URL", &"the scheme must be http or https")),
        }
    }

    /// Returns the configured tenant, if any.
    pub(crate) fn tenant(&self) -> Result<Option<TenantId>, ConfigError> {
        let tenant = self.tenant.as_deref().map(TenantId::new).transpose();
        tenant.map_err(|e| self.error("tenant", &e))
    }

    /// Returns the headers to add to each request.
    pub(crate) fn header_map(&self) -> Result<HeaderMap, ConfigError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let header = name.parse::<HeaderName>().ok().zip(HeaderValue::from_str(value).ok());
            let invalid =
                || self.error("header", &format!("the name or value of {name:?} is malformed"));
            let (name, mut value) = header.ok_or_else(invalid)?;
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        Ok(headers)
    }

    /// Reads `ca_file` and `identity_file`.
    pub(crate) fn read_tls(&self, files: &mut Files) -> Result<ClientTls, String> {
        let identity = self.identity_file.as_deref().map(|path| (path, path));
        ClientTls::read(files, self.ca_file.as_deref(), identity)
    }
}
