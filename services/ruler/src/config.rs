//! Settings of a ruler.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use varve_model::{Labels, TenantId};
use varve_relabel::Rule as Relabel;
use varve_runtime::config::HumanDuration;

/// Settings of a ruler.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Files of rules, as Prometheus has them. They are read again when they change. A relative
    /// path begins where the process was started.
    pub rule_files: Vec<RuleFiles>,
    /// How often groups are evaluated that say nothing of it.
    pub evaluation_interval: HumanDuration,
    /// How long samples are waited for: rules are evaluated as of so long ago, unless their
    /// group says otherwise.
    pub query_offset: HumanDuration,
    /// Labels of all alerts, where they have none of that name.
    pub external_labels: BTreeMap<String, String>,
    /// The address of this Varve in alerts, such as `https://metrics.example.org`; empty =
    /// as it listens.
    pub external_url: String,
    /// Whom alerts are sent to: Prometheus' section of that name.
    pub alerting: AlertingConfig,
    /// How often a firing alert is sent again.
    pub resend_delay: HumanDuration,
    /// How old evaluations are made up for that were missed while no ruler ran, or a query
    /// failed. It must lie within `out_of_order_window`.
    pub catch_up: HumanDuration,
    /// How long nothing has to come of a sender until it is silent: an alert says so, and
    /// rules for its cluster alone wait.
    pub silent_after: HumanDuration,
    /// By how many series a sender has to grow within an hour, and by half of what it had, until
    /// an alert tells of it; 0 = none does.
    pub flood_series: u64,
    /// How long what a batch job has pushed is written anew; 0 = until it is deleted.
    pub push_ttl: HumanDuration,
    /// Groups that are evaluated at once.
    pub concurrency: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            rule_files: Vec::new(),
            evaluation_interval: HumanDuration::from_secs(60),
            query_offset: HumanDuration::from_secs(60),
            external_labels: BTreeMap::new(),
            external_url: String::new(),
            alerting: AlertingConfig::default(),
            resend_delay: HumanDuration::from_secs(60),
            catch_up: HumanDuration::from_secs(3600),
            silent_after: HumanDuration::from_secs(300),
            flood_series: 100_000,
            push_ttl: HumanDuration::from_secs(0),
            concurrency: 8,
        }
    }
}

impl Config {
    /// Checks what types cannot.
    ///
    /// # Errors
    /// Names the setting.
    pub fn validate(&self) -> Result<(), String> {
        if self.evaluation_interval.as_ms() == 0 {
            return Err("ruler.evaluation_interval must be above 0".to_owned());
        }
        if self.silent_after.as_ms() == 0 {
            return Err("ruler.silent_after must be above 0".to_owned());
        }
        if self.concurrency == 0 {
            return Err("ruler.concurrency must be above 0".to_owned());
        }
        for files in &self.rule_files {
            let tenant = files.tenant.as_deref().map(TenantId::new).transpose();
            tenant.map_err(|e| format!("ruler.rule_files, {}: {e}", files.path))?;
        }
        self.labels()?;
        self.alerting.alertmanagers.iter().try_for_each(AlertmanagerConfig::validate)
    }

    /// The external labels.
    pub(crate) fn labels(&self) -> Result<Labels, String> {
        Labels::from_pairs(&self.external_labels).map_err(|e| format!("ruler.external_labels: {e}"))
    }
}

/// Files of rules: a path, or one with what is special about its rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct RuleFiles {
    /// A path in whose last part `*` stands for anything.
    pub path: String,
    /// Whose series they read and write; none = `anonymous`'s.
    pub tenant: Option<String>,
    /// A label, such as `cluster`: rules are evaluated for each of its values alone.
    pub for_each: Option<String>,
}

impl<'de> Deserialize<'de> for RuleFiles {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Full {
            path: String,
            #[serde(default)]
            tenant: Option<String>,
            #[serde(default)]
            for_each: Option<String>,
        }
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = RuleFiles;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a path, or path, tenant and for_each")
            }

            fn visit_str<E: Error>(self, path: &str) -> Result<RuleFiles, E> {
                Ok(RuleFiles { path: path.to_owned(), ..RuleFiles::default() })
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RuleFiles, A::Error> {
                let full = Full::deserialize(MapAccessDeserializer::new(map))?;
                Ok(RuleFiles { path: full.path, tenant: full.tenant, for_each: full.for_each })
            }
        }
        deserializer.deserialize_any(Either)
    }
}

/// Prometheus' section `alerting`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AlertingConfig {
    /// What is changed about alerts before they are sent.
    pub alert_relabel_configs: Vec<Relabel>,
    /// Whom they are sent to.
    pub alertmanagers: Vec<AlertmanagerConfig>,
}

/// Some Alertmanagers that are reached alike.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AlertmanagerConfig {
    /// `http` or `https`.
    pub scheme: String,
    /// What stands before `/api/v2/alerts`.
    pub path_prefix: String,
    /// How long a call may take.
    pub timeout: HumanDuration,
    /// `v2`: there is no other any more.
    pub api_version: String,
    /// User and password.
    pub basic_auth: Option<BasicAuth>,
    /// The header `Authorization`.
    pub authorization: Option<Authorization>,
    /// Certificates.
    pub tls_config: TlsConfig,
    /// Addresses.
    pub static_configs: Vec<StaticConfig>,
    /// Names that addresses are asked for.
    pub dns_sd_configs: Vec<DnsConfig>,
    /// What is changed about addresses (`__address__`, `__scheme__`, `__alerts_path__`).
    pub relabel_configs: Vec<Relabel>,
    /// What is changed about alerts for these alone.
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
    fn validate(&self) -> Result<(), String> {
        let error = |what: &str| Err(format!("ruler.alerting.alertmanagers: {what}"));
        if !matches!(&*self.scheme, "http" | "https") {
            return error("scheme must be http or https");
        }
        if self.api_version != "v2" {
            return error("api_version must be v2");
        }
        if self.basic_auth.is_some() && self.authorization.is_some() {
            return error("at most one of basic_auth and authorization can be set");
        }
        let mut targets = self.static_configs.iter().flat_map(|set| &set.targets);
        // Relabelling may make an address of anything.
        if let Some(target) = targets.find(|t| t.contains('/') && self.relabel_configs.is_empty()) {
            return error(&format!(
                "the target {target:?} must be HOST:PORT; set scheme and path_prefix"
            ));
        }
        for dns in &self.dns_sd_configs {
            match (&*dns.kind, dns.port) {
                ("A" | "AAAA", 0) => return error("dns_sd_configs of type A or AAAA need a port"),
                ("SRV" | "A" | "AAAA", _) => {}
                _ => return error("dns_sd_configs have the type SRV, A or AAAA"),
            }
        }
        Ok(())
    }
}

/// User and password.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BasicAuth {
    /// The user.
    pub username: String,
    /// The password.
    pub password: String,
    /// A file that holds it.
    pub password_file: Option<PathBuf>,
}

/// The header `Authorization`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Authorization {
    /// Its first word.
    #[serde(rename = "type")]
    pub kind: String,
    /// What follows.
    pub credentials: String,
    /// A file that holds it.
    pub credentials_file: Option<PathBuf>,
}

impl Default for Authorization {
    fn default() -> Self {
        let kind = "Bearer".to_owned();
        Self { kind, credentials: String::new(), credentials_file: None }
    }
}

/// Certificates in PEM form.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TlsConfig {
    /// Those by which the server is known, beside the system's.
    pub ca_file: Option<PathBuf>,
    /// The own one.
    pub cert_file: Option<PathBuf>,
    /// Its key.
    pub key_file: Option<PathBuf>,
    /// Whether any server is taken.
    pub insecure_skip_verify: bool,
}

/// Addresses that do not change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StaticConfig {
    /// Hosts with ports.
    pub targets: Vec<String>,
    /// Labels of theirs, for `relabel_configs`.
    pub labels: BTreeMap<String, String>,
}

/// Addresses that DNS has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DnsConfig {
    /// Names of services or hosts.
    pub names: Vec<String>,
    /// `SRV`, `A` or `AAAA`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The port of each address; `SRV` records have their own.
    pub port: u16,
    /// How often it is asked.
    pub refresh_interval: HumanDuration,
}

impl Default for DnsConfig {
    fn default() -> Self {
        let (kind, refresh_interval) = ("SRV".to_owned(), HumanDuration::from_secs(30));
        Self { names: Vec::new(), kind, port: 0, refresh_interval }
    }
}
