//! The `ruler` section of the configuration.

use std::collections::BTreeMap;
use std::fmt;

use prometheus::Registry;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use varve_alerting::{AlertingConfig, Notifier};
use varve_model::{Labels, TenantId};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::memory::{MemoryUse, default_memory};

use crate::KubernetesConfig;

/// Settings for rule evaluation, alerting, sender monitoring and pushed metrics.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Rule files in the Prometheus format. Changed files are reloaded automatically. Relative
    /// paths are resolved against the working directory.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub rule_files: Vec<RuleFiles>,
    /// Rules from the `PrometheusRule` objects of a Kubernetes cluster.
    pub kubernetes: KubernetesConfig,
    /// Interval between evaluations of rule groups that do not set their own `interval`.
    pub evaluation_interval: HumanDuration,
    /// Time by which rule queries are shifted into the past, so that delayed samples are included.
    /// A group can override it with its own `query_offset`.
    pub query_offset: HumanDuration,
    /// Labels added to every alert that does not already have a label of that name.
    pub external_labels: BTreeMap<String, String>,
    /// URL under which users reach Varve, such as `https://metrics.example.org`. Used for links in
    /// alerts. If empty, the HTTP listen address is used.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub external_url: String,
    /// Alertmanagers and alert relabeling, in the format of the `alerting` section of Prometheus.
    pub alerting: AlertingConfig,
    /// Minimum time before a firing alert is sent to the Alertmanagers again.
    pub resend_delay: HumanDuration,
    /// How far back the ruler catches up on missed rule evaluations. Evaluations are missed when no
    /// ruler is running or a query fails. Must not exceed the `out_of_order_window` limit.
    pub catch_up_window: HumanDuration,
    /// Minimum time without samples after which a sender is down and `SenderDown` fires. Also the
    /// maximum wait of a `for_each: cluster` rule that reads both late and current series, and the wait
    /// for a sender that stays silent after an outage of Varve.
    pub sender_down_after: HumanDuration,
    /// Maximum time for which a rule waits for late series, or an alert keeps firing because its cluster
    /// is behind. The `for_each: cluster` rules of a cluster whose senders are all behind wait without
    /// a limit. 0 disables all other waits.
    pub max_sender_wait: HumanDuration,
    /// Increase in a sender's series count within an hour that fires the `SenderCardinalitySpike`
    /// alert. The count must also have grown by at least 50%. 0 disables the alert.
    pub series_growth_threshold: u64,
    /// How long a group of metrics from the Pushgateway API is kept after its last push. 0 keeps
    /// groups until they are deleted through the API.
    pub push_ttl: HumanDuration,
    /// Maximum stored size of a group of metrics from the Pushgateway API. A push that would exceed
    /// it fails with 413. Must be greater than 0 and at most 256MiB.
    #[serde(deserialize_with = "ByteSize::of_message")]
    pub max_push_group_size: ByteSize,
    /// Maximum number of rule groups evaluated concurrently. Other groups are queued fairly
    /// per tenant, and one tenant gets at most about seven eighths. Half as many groups can repeat
    /// missed evaluations in addition.
    pub concurrency: usize,
    /// Maximum memory for the pending, firing and recently resolved alerts of all tenants. One tenant
    /// gets at most seven eighths. A rule that would exceed it fails and creates no alerts, but its
    /// existing alerts continue. The queue of each Alertmanager may use the same amount, and all queues
    /// together three times that amount. The default scales with the memory limit.
    pub max_alert_memory: ByteSize,
    /// Maximum memory for the labels of the series that recording rules have last written. One tenant
    /// gets at most seven eighths. A rule that would exceed it stores its result and reports an error,
    /// and its new series get no staleness markers. The default scales with the memory limit.
    pub max_output_memory: ByteSize,
    /// Maximum memory for the uploaded rules of all tenants, at 16 KiB for each rule that `max_rules`
    /// counts. One tenant gets at most seven eighths. Uploads that would exceed it fail with 400, but
    /// stored groups stay in effect. The default scales with the memory limit.
    pub max_uploaded_rule_memory: ByteSize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            rule_files: Vec::new(),
            kubernetes: KubernetesConfig::default(),
            evaluation_interval: HumanDuration::from_secs(60),
            query_offset: HumanDuration::from_secs(60),
            external_labels: BTreeMap::new(),
            external_url: String::new(),
            alerting: AlertingConfig::default(),
            resend_delay: HumanDuration::from_secs(60),
            catch_up_window: HumanDuration::from_secs(3600),
            sender_down_after: HumanDuration::from_secs(300),
            max_sender_wait: HumanDuration::from_secs(900),
            series_growth_threshold: 100_000,
            push_ttl: HumanDuration::from_secs(0),
            max_push_group_size: ByteSize(64 << 20),
            concurrency: 8,
            max_alert_memory: MemoryUse::Alerts.default_size(),
            max_output_memory: MemoryUse::RuleOutput.default_size(),
            max_uploaded_rule_memory: ByteSize(default_memory().0 / 8),
        }
    }
}

impl Config {
    /// Checks the settings without reading any file.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        for (name, is_zero) in [
            ("evaluation_interval", self.evaluation_interval.as_ms() == 0),
            ("sender_down_after", self.sender_down_after.as_ms() == 0),
            ("concurrency", self.concurrency == 0),
            ("max_alert_memory", self.max_alert_memory.0 == 0),
            ("max_output_memory", self.max_output_memory.0 == 0),
            ("max_uploaded_rule_memory", self.max_uploaded_rule_memory.0 == 0),
        ] {
            if is_zero {
                return Err(format!("ruler.{name} must be greater than 0"));
            }
        }
        if !(1..=256 << 20).contains(&self.max_push_group_size.0) {
            return Err("ruler.max_push_group_size must be between 1 byte and 256MiB".to_owned());
        }
        for files in &self.rule_files {
            let tenant = files.tenant.as_deref().map(TenantId::new).transpose();
            tenant
                .map_err(|e| format!("ruler.rule_files: invalid tenant for {}: {e}", files.path))?;
        }
        self.kubernetes.validate()?;
        self.labels()?;
        self.alerting.validate()
    }

    /// Creates the notifier for these settings. `listen_url` is the default for `external_url`.
    ///
    /// # Errors
    /// Fails if a label is invalid, a certificate or secret cannot be read, or the metrics are
    /// already registered.
    pub fn notifier(&self, listen_url: &str, registry: &Registry) -> Result<Notifier, String> {
        let url = if self.external_url.is_empty() { listen_url } else { &self.external_url };
        let max_queue_bytes = self.max_alert_memory.as_usize();
        Notifier::new(&self.alerting, self.labels()?, url, max_queue_bytes, registry)
    }

    /// Returns the external labels as a label set.
    pub(crate) fn labels(&self) -> Result<Labels, String> {
        Labels::from_pairs(&self.external_labels).map_err(|e| format!("ruler.external_labels: {e}"))
    }
}

/// Returns the tenant that a validated setting names, which is `anonymous` by default.
pub(crate) fn tenant_or_default(name: Option<&str>) -> TenantId {
    name.and_then(|name| TenantId::new(name).ok()).unwrap_or_else(TenantId::anonymous)
}

/// An entry of `rule_files`: either a path, or a map with a path and options.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(extend("type" = ["object", "string"])))]
pub struct RuleFiles {
    /// Path of the rule files. As in Prometheus, `*` matches any characters, `?` one character, and
    /// `[a-c]` one character of a set.
    pub path: String,
    /// Tenant whose series the rules read and write. Defaults to `anonymous`.
    pub tenant: Option<String>,
    /// A label name, such as `cluster`. If set, the rules are evaluated separately for each value
    /// of the label.
    pub for_each: Option<String>,
}

impl<'de> Deserialize<'de> for RuleFiles {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Full {
            path: String,
            tenant: Option<String>,
            for_each: Option<String>,
        }
        struct PathOrMap;
        impl<'de> Visitor<'de> for PathOrMap {
            type Value = RuleFiles;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a path, or a map with path, tenant and for_each")
            }

            fn visit_str<E: Error>(self, path: &str) -> Result<RuleFiles, E> {
                Ok(RuleFiles { path: path.to_owned(), ..RuleFiles::default() })
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RuleFiles, A::Error> {
                let full = Full::deserialize(MapAccessDeserializer::new(map))?;
                Ok(RuleFiles { path: full.path, tenant: full.tenant, for_each: full.for_each })
            }
        }
        deserializer.deserialize_any(PathOrMap)
    }
}
