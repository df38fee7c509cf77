//! The section `federation` of the configuration: which clusters there are, and the
//! label that tells them apart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;

use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use varve_model::TenantId;
use varve_runtime::config::HumanDuration;
use varve_tls::ListenerTls;

/// Other clusters whose series are read here, and the label that tells them apart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// The label that says of which cluster a series is, such as `region`: one that no
    /// series has yet. (What has it is shown as `original_region`.)
    pub label: String,
    /// Its value for the series of this cluster.
    pub value: String,
    /// What becomes of an answer when a cluster cannot be reached, unless the request says
    /// it (`partial_response`): `strict` = it is an error, `best-effort` = it lacks that
    /// cluster's series.
    pub strategy: Strategy,
    /// Labels by which the servers of an HA pair differ: other clusters' series come
    /// without them.
    pub replica_labels: Vec<String>,
    /// The other clusters. Those with one value may have the same series.
    pub clusters: Vec<ClusterConfig>,
    /// How Thanos' querier reads this cluster.
    pub store_api: StoreApiConfig,
}

/// How Thanos' querier reads this cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoreApiConfig {
    /// Where it is answered, such as `0.0.0.0:10901`; empty = nowhere.
    pub listen: Option<SocketAddr>,
    /// How it is encrypted, and by which certificates queriers are known.
    pub tls_server_config: ListenerTls,
    /// Which tenant is read for which value of the header `THANOS-TENANT`.
    pub tenants: BTreeMap<String, String>,
}

impl Default for StoreApiConfig {
    fn default() -> Self {
        // What Thanos sends unless it is told otherwise.
        let tenants = [("default-tenant".to_owned(), TenantId::anonymous().to_string())];
        Self { listen: None, tls_server_config: ListenerTls::default(), tenants: tenants.into() }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            label: String::new(),
            value: String::new(),
            strategy: Strategy::default(),
            replica_labels: vec!["prometheus_replica".into(), "__replica__".into()],
            clusters: Vec::new(),
            store_api: StoreApiConfig::default(),
        }
    }
}

/// What becomes of an answer when a cluster cannot be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Strategy {
    /// It is an error.
    #[default]
    Strict,
    /// It lacks that cluster's series, and says so.
    BestEffort,
}

/// Another cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// Its value of the label.
    pub value: String,
    /// What answers there: `varve`, `prometheus` (by remote read), or `thanos`, a component
    /// of it (by the StoreAPI).
    #[serde(default)]
    pub kind: Kind,
    /// Where it answers: the HTTP API, such as `https://metrics.us.example.org`, or the
    /// gRPC port of a component of Thanos, such as `http://thanos-store:10901`.
    pub url: String,
    /// The tenant to read there; none = that of the request. Thanos is told of this one
    /// only.
    #[serde(default)]
    pub tenant: Option<String>,
    /// How long it may take to answer.
    #[serde(default = "deadline")]
    pub deadline: HumanDuration,
    /// Headers of each request, such as `Authorization`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Certificates by which it is known (PEM), beside those that the system trusts.
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
    /// Certificate and key (PEM) by which this cluster is known there.
    #[serde(default)]
    pub identity_file: Option<PathBuf>,
}

/// What answers at an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Another cluster of Varve.
    #[default]
    Varve,
    /// A Prometheus, by remote read.
    Prometheus,
    /// A component of Thanos, by the StoreAPI.
    Thanos,
}

fn deadline() -> HumanDuration {
    HumanDuration::from_secs(30)
}

/// Why clusters cannot be asked as they are configured.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("federation: {0}")]
pub struct ConfigError(pub(crate) String);

impl Config {
    /// Checks what types cannot.
    ///
    /// # Errors
    /// Names the setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.clusters.is_empty() && self.store_api.listen.is_none() {
            return Ok(());
        }
        let error = |text: String| Err(ConfigError(text));
        if self.label.is_empty() || self.label.starts_with("__") {
            return error(format!("label {:?} must be a label's name, such as region", self.label));
        }
        if self.value.is_empty() || self.clusters.iter().any(|cluster| cluster.value.is_empty()) {
            return error(format!("each cluster needs a value of {}, this one too", self.label));
        }
        // Errors and warnings of queries show URLs.
        let has_login = |url: Url| !url.username().is_empty() || url.password().is_some();
        if let Some(one) = self.clusters.iter().find(|c| Url::parse(&c.url).is_ok_and(has_login)) {
            let value = &one.value;
            return error(format!(
                "the URL of {value} has a login: give it by headers.Authorization"
            ));
        }
        self.store_api.tenant_table()?;
        let mut seen = BTreeSet::new();
        match self.clusters.iter().find(|cluster| !seen.insert(&cluster.url)) {
            Some(twice) => error(format!("{} is there twice", twice.url)),
            None => Ok(()),
        }
    }
}

impl StoreApiConfig {
    /// Tenants by Thanos' names.
    ///
    /// # Errors
    /// When one is no tenant's name.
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
    /// What is wrong with something of it.
    pub(crate) fn error(&self, what: &str, why: &dyn Display) -> ConfigError {
        ConfigError(format!("{what} of {}: {why}", self.url))
    }

    /// Its address, checked.
    pub(crate) fn address(&self) -> Result<Url, ConfigError> {
        let url = Url::parse(&self.url).map_err(|e| self.error("the URL", &e))?;
        match url.scheme() {
            "http" | "https" => Ok(url),
            _ => Err(self.error("the URL", &"it must begin with http:// or https://")),
        }
    }

    /// The tenant to read there, if it is always the same.
    pub(crate) fn tenant(&self) -> Result<Option<TenantId>, ConfigError> {
        let tenant = self.tenant.as_deref().map(TenantId::new).transpose();
        tenant.map_err(|e| self.error("the tenant", &e))
    }

    /// What each request has.
    pub(crate) fn header_map(&self) -> Result<HeaderMap, ConfigError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let header = name.parse::<HeaderName>().ok().zip(HeaderValue::from_str(value).ok());
            let none = || self.error("a header", &format!("{name:?} is none"));
            let (name, mut value) = header.ok_or_else(none)?;
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        Ok(headers)
    }

    /// The bytes of a file that it names.
    pub(crate) fn read(&self, path: &Option<PathBuf>) -> Result<Option<Vec<u8>>, ConfigError> {
        let read = |path: &PathBuf| {
            std::fs::read(path).map_err(|e| self.error(&path.display().to_string(), &e))
        };
        path.as_ref().map(read).transpose()
    }
}
