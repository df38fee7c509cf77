//! The `ruler.alerting` settings, which mirror the `alerting` section of Prometheus.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use varve_relabel::Rule as Relabel;
use varve_runtime::config::HumanDuration;

/// Alertmanager settings, in the format of the `alerting` section of Prometheus.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct AlertingConfig {
    /// Relabeling rules applied to all alerts before they are sent.
    pub alert_relabel_configs: Vec<Relabel>,
    /// The Alertmanagers that receive the alerts.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub alertmanagers: Vec<AlertmanagerConfig>,
}

impl AlertingConfig {
    /// Checks the settings without reading any file.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        let result = self.alertmanagers.iter().try_for_each(AlertmanagerConfig::validate);
        result.map_err(|error| format!("ruler.alerting.alertmanagers: {error}"))
    }
}

/// A set of Alertmanagers that share their connection settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct AlertmanagerConfig {
    /// URL scheme: `http` or `https`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["http", "https"])))]
    pub scheme: String,
    /// URL path prefix, inserted before `/api/v2/alerts`.
    pub path_prefix: String,
    /// Timeout for sending one batch of alerts.
    pub timeout: HumanDuration,
    /// Alertmanager API version. Only `v2` is supported.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["v2"])))]
    pub api_version: String,
    /// HTTP basic authentication. Cannot be combined with `authorization`.
    pub basic_auth: Option<BasicAuth>,
    /// The `Authorization` header of each request. Cannot be combined with `basic_auth`.
    pub authorization: Option<Authorization>,
    /// TLS settings for `https`.
    pub tls_config: TlsConfig,
    /// Statically configured Alertmanager addresses.
    pub static_configs: Vec<StaticConfig>,
    /// DNS names from which Alertmanager addresses are discovered.
    pub dns_sd_configs: Vec<DnsConfig>,
    /// Relabeling rules applied to Alertmanager targets (`__address__`, `__scheme__`,
    /// `__alerts_path__`).
    pub relabel_configs: Vec<Relabel>,
    /// Relabeling rules applied only to the alerts that are sent to these Alertmanagers.
    pub alert_relabel_configs: Vec<Relabel>,
}

impl Default for AlertmanagerConfig {
    fn default() -> Self {
        Self {
            scheme: "http".to_owned(),
            path_prefix: String::new(),
            timeout: HumanDuration::from_secs(10),
            api_version: "v2".to_owned(),
            basic_auth: None,
            authorization: None,
            tls_config: TlsConfig::default(),
            static_configs: Vec::new(),
            dns_sd_configs: Vec::new(),
            relabel_configs: Vec::new(),
            alert_relabel_configs: Vec::new(),
        }
    }
}

impl AlertmanagerConfig {
    /// Checks an entry of a tenant's limits without reading any file. Secrets must be in files,
    /// because the limits are visible through the API.
    ///
    /// # Errors
    /// Returns a message that names the invalid key.
    pub fn validate_for_tenant(&self) -> Result<(), String> {
        if self.basic_auth.as_ref().is_some_and(|auth| !auth.password.is_empty()) {
            return Err("basic_auth.password is not allowed in limits; use password_file".into());
        }
        if self.authorization.as_ref().is_some_and(|auth| !auth.credentials.is_empty()) {
            return Err(
                "authorization.credentials is not allowed in limits; use credentials_file".into()
            );
        }
        if self.static_configs.iter().flat_map(|set| &set.targets).any(|t| t.contains('@')) {
            return Err("a target must not contain credentials; use basic_auth".into());
        }
        self.validate()
    }

    fn validate(&self) -> Result<(), String> {
        let error = |message: &str| Err(message.to_owned());
        if !matches!(&*self.scheme, "http" | "https") {
            return error("scheme must be http or https");
        }
        if self.timeout.0.is_zero() {
            return error("timeout must be greater than 0");
        }
        if self.api_version != "v2" {
            return error("api_version must be v2");
        }
        if self.basic_auth.is_some() && self.authorization.is_some() {
            return error("at most one of basic_auth and authorization can be set");
        }
        if self.tls_config.cert_file.is_some() != self.tls_config.key_file.is_some() {
            return error("tls_config.cert_file and tls_config.key_file must be set together");
        }
        let mut targets = self.static_configs.iter().flat_map(|set| &set.targets);
        // Check the format only if there are no relabeling rules, which could make any target
        // valid.
        if let Some(target) = targets.find(|t| t.contains('/') && self.relabel_configs.is_empty()) {
            return error(&format!(
                "the target {target:?} must be HOST:PORT; use the scheme and path_prefix settings \
                 for the other parts of the URL"
            ));
        }
        for dns in &self.dns_sd_configs {
            match (&*dns.kind, dns.port) {
                ("A" | "AAAA", 0) => {
                    return error("dns_sd_configs of type A or AAAA require a port");
                }
                ("SRV" | "A" | "AAAA", _) => {}
                _ => return error("the type of dns_sd_configs must be SRV, A or AAAA"),
            }
        }
        Ok(())
    }
}

/// Credentials for HTTP basic authentication.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct BasicAuth {
    /// Username for basic authentication.
    pub username: String,
    /// Password for basic authentication. Not allowed in the limits of a tenant.
    pub password: String,
    /// File that contains the password. Takes precedence over `password`, and is reloaded when it
    /// changes.
    pub password_file: Option<PathBuf>,
}

/// The value of the `Authorization` header.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Authorization {
    /// Authentication scheme, which precedes the credentials in the header.
    #[serde(rename = "type")]
    pub kind: String,
    /// Credentials, such as a bearer token. Not allowed in the limits of a tenant.
    pub credentials: String,
    /// File that contains the credentials. Takes precedence over `credentials`, and is reloaded
    /// when it changes.
    pub credentials_file: Option<PathBuf>,
}

impl Default for Authorization {
    fn default() -> Self {
        let kind = "Bearer".to_owned();
        Self { kind, credentials: String::new(), credentials_file: None }
    }
}

/// TLS settings for connections to Alertmanagers. All files are in PEM format, and are reloaded
/// when they change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct TlsConfig {
    /// CA certificates for verifying the server, in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// Client certificate to present to the server.
    pub cert_file: Option<PathBuf>,
    /// Private key of the client certificate.
    pub key_file: Option<PathBuf>,
    /// Disables verification of the server certificate.
    pub insecure_skip_verify: bool,
}

/// A static list of Alertmanager addresses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct StaticConfig {
    /// Alertmanager addresses, each as `host:port`.
    pub targets: Vec<String>,
    /// Labels attached to these targets, for use in `relabel_configs`.
    pub labels: BTreeMap<String, String>,
}

/// DNS-based discovery of Alertmanagers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct DnsConfig {
    /// DNS names to query.
    pub names: Vec<String>,
    /// DNS record type: `SRV`, `A` or `AAAA`.
    #[serde(rename = "type")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["SRV", "A", "AAAA"])))]
    pub kind: String,
    /// Port of the addresses from `A` and `AAAA` records. `SRV` records include their port.
    pub port: u16,
    /// Interval between DNS queries, at least 1s.
    pub refresh_interval: HumanDuration,
}

impl Default for DnsConfig {
    fn default() -> Self {
        let (kind, refresh_interval) = ("SRV".to_owned(), HumanDuration::from_secs(30));
        Self { names: Vec::new(), kind, port: 0, refresh_interval }
    }
}
