//! Per-tenant limits: defaults for all tenants, and overrides for individual ones.
//!
//! The limits arrive through a watch channel, and each request reads the current value.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};
use varve_alerting::AlertmanagerConfig;
use varve_model::{Labels, TenantError, TenantId};
use varve_relabel::{Action, RelabelConfig};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_service::BlockedQuery;

use crate::relabel_warnings::merge_warnings;
use crate::{RetentionRule, SeriesGrouping, series_groups};

/// The entry of `rule_source_tenants` that allows all tenants.
const ALL_TENANTS: &str = "*";

/// The HTTP status code of a write request that exceeds the tenant's ingestion rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(extend("enum" = [429, 503])))]
#[serde(try_from = "u16", into = "u16")]
pub enum RateLimitStatus {
    /// 429. By default, Prometheus and the OpenTelemetry Collector drop the samples.
    TooManyRequests = 429,
    /// 503. Senders retry the request.
    ServiceUnavailable = 503,
}

impl TryFrom<u16> for RateLimitStatus {
    type Error = String;

    fn try_from(code: u16) -> Result<Self, String> {
        match code {
            429 => Ok(Self::TooManyRequests),
            503 => Ok(Self::ServiceUnavailable),
            _ => Err(format!("rate_limit_status_code must be 429 or 503, got {code}")),
        }
    }
}

impl From<RateLimitStatus> for u16 {
    fn from(status: RateLimitStatus) -> Self {
        status as Self
    }
}

/// Generates [`Limits`] and [`LimitsPatch`] from one list of settings.
macro_rules! limits {
    ($($(#[$attribute:meta])+ $name:ident: $type:ty = $default:expr;)+) => {
        /// The limits of one tenant. 0 means unlimited unless a field specifies otherwise.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[cfg_attr(feature = "schema", schemars(default))]
        pub struct Limits {
            $($(#[$attribute])+ pub $name: $type,)+
        }

        /// A partial set of [`Limits`]. Unset fields keep their previous values.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[cfg_attr(feature = "schema", schemars(with = "Limits"))]
        #[serde(deny_unknown_fields, default)]
        pub struct LimitsPatch {
            $($(#[$attribute])+
            #[serde(skip_serializing_if = "Option::is_none")]
            pub $name: Option<$type>,)+
        }

        impl Default for Limits {
            fn default() -> Self {
                Self { $($name: $default,)+ }
            }
        }

        impl Limits {
            /// Returns these limits with the patch applied.
            pub fn with(&self, patch: &LimitsPatch) -> Self {
                Self { $($name: patch.$name.clone().unwrap_or_else(|| self.$name.clone()),)+ }
            }
        }
    };
}

limits! {
    /// Maximum average ingestion rate, in samples per second. Requests over the limit fail with
    /// `rate_limit_status_code`.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    ingestion_rate: u64 = 0;
    /// HTTP status code for requests that exceed `ingestion_rate`: `503` or `429`. Senders retry
    /// after a 503. After a 429, Prometheus and the OpenTelemetry Collector drop the samples unless
    /// they are configured to retry.
    rate_limit_status_code: RateLimitStatus = RateLimitStatus::ServiceUnavailable;
    /// Maximum number of samples in a burst. 0 means ten times `ingestion_rate`.
    ingestion_burst: u64 = 0;
    /// Maximum number of active series across all of the tenant's partitions. Samples of additional
    /// series are refused. A series is active until its stale marker, or for 15 to 20 minutes after
    /// its last write.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    max_series: u64 = 0;
    /// Maximum number of active series with the same metric name. Samples of additional series of
    /// that metric are refused. Its existing series and all other metrics are not affected.
    max_series_per_metric: u64 = 0;
    /// Values that replace `max_series_per_metric` for individual metrics, by metric name. 0 exempts
    /// a metric. A tenant's map replaces the default map.
    max_series_per_metric_overrides: BTreeMap<String, u64> = BTreeMap::new();
    /// Series limits and usage metrics by label, such as per cluster or namespace. The list has at
    /// most eight entries, and all of them apply. A tenant's list replaces the default list.
    series_groups: Vec<SeriesGrouping> = Vec::new();
    /// Maximum number of senders that a distributor or the sender monitor tracks, up to 65,535.
    /// Samples of further senders are stored, but these senders are not monitored, and their writes
    /// need more CPU time. 0 tracks no senders.
    max_senders: u16 = 5000;
    /// Maximum number of labels per series.
    max_label_names_per_series: u32 = 0;
    /// Maximum length of a label name, in bytes.
    max_label_name_length: u32 = 0;
    /// Maximum length of a label value, in bytes. The labels of one series are always limited to
    /// 16MiB in total.
    max_label_value_length: u32 = 0;
    /// Maximum combined length of a metric family's name, help text and unit, in bytes. Longer help
    /// texts are truncated.
    max_metadata_length: u32 = 2048;
    /// Maximum number of buckets in a native histogram sample.
    max_native_histogram_buckets: u32 = 0;
    /// Maximum size of a write request body before decompression. Must not be 0.
    #[serde(deserialize_with = "ByteSize::of_optional_message")]
    max_request_bytes: ByteSize = ByteSize(64 << 20);
    /// Maximum size of a write request body after decompression. Must not be 0. The memory for the
    /// decoded labels and samples is also limited, to four times the decompressed size. Small
    /// requests may use up to 128MiB or four times this limit, whichever is less.
    #[serde(deserialize_with = "ByteSize::of_optional_message")]
    max_decompressed_bytes: ByteSize = ByteSize(128 << 20);
    /// Maximum age of an out-of-order sample, relative to the tenant's newest sample. Older
    /// out-of-order samples are refused. The default covers a backlog of one day that takes another
    /// day to send. 0 accepts only in-order samples.
    out_of_order_window: HumanDuration = HumanDuration::from_secs(2 * 24 * 3600);
    /// Labels that distinguish the replicas of a Prometheus HA pair. Series that differ only in
    /// these labels are deduplicated and stored without them. An empty list disables deduplication.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    ha_replica_labels: Vec<String> = vec!["prometheus_replica".into(), "__replica__".into()];
    /// Relabeling rules that modify or drop series before they are stored, like Prometheus'
    /// `write_relabel_configs`. Use them to stop a cardinality spike without changing the sender.
    /// HA replica labels are removed before the rules run. Series that get the same labels are
    /// merged, not summed.
    write_relabel_configs: Vec<varve_relabel::Rule> = Vec::new();
    /// Translation of OTLP metrics to series. The keys are the same as in Prometheus' `otlp`
    /// section.
    otlp: varve_otlp::Options = varve_otlp::Options::default();
    /// Whether OTLP sums and histograms with delta temporality are stored instead of refused, as
    /// with Prometheus' `otlp-native-delta-ingestion` feature. Query deltas with `sum_over_time`.
    /// `rate` and `increase` also need the `use-start-timestamps` feature.
    otlp_native_delta_ingestion: bool = false;
    /// How far in the future a sample's timestamp may be. 0 refuses all future timestamps.
    creation_grace_period: HumanDuration = HumanDuration::from_secs(600);
    /// How long samples are kept. Writes of older samples are refused. 0 keeps samples forever.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    retention: HumanDuration = HumanDuration::from_secs(0);
    /// How long raw samples are kept. Queries for older data use only rollups, and writes of older
    /// samples are refused. Raw samples that are smaller than their rollups would be are kept instead
    /// of these rollups. 0 means the same as `retention`.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    raw_retention: HumanDuration = HumanDuration::from_secs(0);
    /// How long 5-minute rollups are kept. Queries for older data use 1-hour rollups. 0 means the
    /// same as `retention`.
    rollup_5m_retention: HumanDuration = HumanDuration::from_secs(0);
    /// How long 1-hour rollups are kept. 0 means the same as `retention`.
    rollup_1h_retention: HumanDuration = HumanDuration::from_secs(0);
    /// Time after the end of a day (UTC) at which the day gets 1-hour rollups in addition to its raw
    /// samples. They speed up long-range queries, whose results differ only by rounding errors. 0
    /// creates them only at `rollups_after`, or when the raw samples expire. A day with fewer than
    /// 24 samples per series and hour gets them only when its raw samples expire.
    rollups_1h_after: HumanDuration = HumanDuration::from_secs(2 * 60 * 60);
    /// Time after the end of a day (UTC) at which the day gets both 5-minute and 1-hour rollups in
    /// addition to its raw samples. 0 creates 5-minute rollups only when the raw samples expire.
    rollups_after: HumanDuration = HumanDuration::from_secs(0);
    /// Minimum sample density for creating 5-minute rollups at `rollups_after`, as the average
    /// number of samples per series in five minutes. A day of data with a lower density gets them
    /// only when its raw samples expire. 0 disables all density checks, so that rollups are built
    /// and replace raw samples even if they are larger.
    rollups_5m_min_samples: u64 = 15;
    /// Retention periods for specific series, which override `retention`. The first matching rule
    /// applies.
    retention_rules: Vec<RetentionRule> = Vec::new();
    /// Maximum number of series that one query may read, summed over all of its selectors. A query
    /// that exceeds it fails with 422. It also applies to rules, remote read and `/federate`.
    query_max_series: u64 = 0;
    /// Maximum number of samples that one query may read. A native histogram counts as several
    /// samples. It applies to the same requests as `query_max_series`.
    query_max_samples_read: u64 = 0;
    /// Timeout for the tenant's read requests, which overrides `querier.timeout`.
    query_max_duration: HumanDuration = HumanDuration::from_secs(0);
    /// Maximum number of uploaded rule groups. Uploads of further groups fail with 400. 0 means no
    /// limit.
    max_rule_groups: u32 = 2000;
    /// Maximum number of rules in an uploaded group, or in a group of a `PrometheusRule` object. 0
    /// means no limit.
    max_rules_per_group: u32 = 1000;
    /// Minimum `interval` that an uploaded group or a `PrometheusRule` object may specify.
    min_rule_interval: HumanDuration = HumanDuration::from_secs(1);
    /// Maximum number of rules from uploads, `PrometheusRule` objects and `for_each`. A group counts
    /// as at least five rules, and large rules count several times. Further groups are not loaded,
    /// and their upload fails with 400. 0 means no limit.
    max_rules: u32 = 30_000;
    /// Other tenants that the tenant's rule groups may read through `source_tenants`. `*` allows
    /// all tenants. Every user who can change the tenant's rules can read all series of these tenants.
    /// The upload of a group that names any other tenant fails with 400. If such a group is
    /// already loaded, its rules fail.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    rule_source_tenants: BTreeSet<String> = BTreeSet::new();
    /// Maximum number of pending and firing alerts on one ruler. A rule that would exceed it fails and
    /// creates no alerts, but its existing alerts continue. The last eighth is reserved for rules with
    /// at most ten alerts. 0 means no limit.
    max_alerts: u32 = 20_000;
    /// Alertmanagers that receive the tenant's alerts instead of `ruler.alerting.alertmanagers`. An
    /// entry inherits no credentials or TLS settings, and its secrets must be in files. An empty list
    /// selects `ruler.alerting.alertmanagers`.
    alertmanagers: Vec<AlertmanagerConfig> = Vec::new();
    /// Queries that fail with 422 without being evaluated. The list applies to all read requests
    /// and to rules. A tenant's entries apply in addition to the default entries.
    blocked_queries: Vec<BlockedQuery> = Vec::new();
    /// Number of partitions that the tenant's series are sharded across, up to
    /// `cluster.partitions`. Unless the number is a power of two, some partitions get twice as many
    /// series as the others. 0 scales automatically: 4 partitions above 200,000 active series, 8
    /// above one million, and more above 12.8 million, so that no partition has more than two
    /// million.
    partitions: u32 = 0;
}

impl Limits {
    /// Returns the longest retention of any series, or 0 if some series are kept forever.
    pub fn longest_retention(&self) -> HumanDuration {
        let all = || self.retention_rules.iter().map(|rule| rule.keep).chain([self.retention]);
        let forever = HumanDuration::default();
        if all().any(|keep| keep == forever) { forever } else { all().max().unwrap_or(forever) }
    }

    /// Returns the labels after `write_relabel_configs`, or `None` if the rules drop the series.
    pub fn relabel(&self, labels: &Labels) -> Option<Labels> {
        varve_relabel::relabel(labels, &self.write_relabel_configs)
    }

    /// Returns whether `write_relabel_configs` drop or change a series with these labels.
    pub fn relabels(&self, labels: &Labels) -> bool {
        self.relabel(labels).as_ref() != Some(labels)
    }

    /// Returns whether `write_relabel_configs` remove a label that they read. The stored labels then do not
    /// show which series the rules drop.
    pub fn removes_relabeling_input(&self) -> bool {
        let rules =
            self.write_relabel_configs.iter().map(|rule| (rule, RelabelConfig::from(rule.clone())));
        let (removals, others): (Vec<_>, Vec<_>) = rules.partition(|(_, config)| {
            matches!(config.action, Action::LabelDrop | Action::LabelKeep)
        });
        let removals: Vec<_> = removals.into_iter().map(|(rule, _)| rule.clone()).collect();
        let names = others.iter().flat_map(|(_, config)| &config.source_labels);
        let mut inputs = names.filter_map(|name| Labels::from_pairs([(name, "value")]).ok());
        inputs.any(|input| varve_relabel::relabel(&input, &removals).as_ref() != Some(&input))
    }

    /// Returns whether `rule_source_tenants` includes `source`.
    pub fn allows_rule_source(&self, source: &TenantId) -> bool {
        [ALL_TENANTS, source.as_str()].iter().any(|name| self.rule_source_tenants.contains(*name))
    }

    fn with_retention_of(&self, other: &Self) -> Self {
        let is_shorter = |period: HumanDuration, than: HumanDuration| {
            !period.0.is_zero() && (than.0.is_zero() || period < than)
        };
        let (mut limits, longest) = (self.clone(), other.longest_retention());
        if is_shorter(self.longest_retention(), longest) {
            limits.retention = longest;
        }
        if is_shorter(self.raw_retention, other.raw_retention)
            && is_shorter(self.raw_retention, longest)
        {
            limits.raw_retention = other.raw_retention;
        }
        limits
    }

    /// Returns whether any metric or group has a series limit.
    pub(crate) fn has_group_limits(&self) -> bool {
        self.max_series_per_metric > 0
            || !self.max_series_per_metric_overrides.is_empty()
            || self.series_groups.iter().any(SeriesGrouping::has_limit)
    }

    /// Returns the limits on series, samples and query cost, by their keys.
    pub fn quotas(&self) -> BTreeMap<&'static str, u64> {
        BTreeMap::from([
            ("ingestion_rate", self.ingestion_rate),
            ("max_series", self.max_series),
            ("max_series_per_metric", self.max_series_per_metric),
            ("query_max_samples_read", self.query_max_samples_read),
            ("query_max_series", self.query_max_series),
        ])
    }

    /// Returns the *generation* of the limits: a hash of all settings that determine whether a
    /// series is valid and which partition it belongs to. The reference cache ignores entries with
    /// a different generation, so series are validated again after these settings change.
    ///
    /// `partitions` is the number of partitions in the cluster, and `used` is the number that the
    /// tenant uses.
    pub(crate) fn generation(&self, partitions: u32, used: u64) -> u32 {
        let mut hasher = std::hash::DefaultHasher::new();
        let labels = (
            self.max_label_names_per_series,
            self.max_label_name_length,
            self.max_label_value_length,
        );
        let relabeling = format!("{:?}", self.write_relabel_configs);
        (labels, &self.ha_replica_labels, relabeling, partitions, used).hash(&mut hasher);
        hasher.finish() as u32
    }

    /// Returns the effective burst size, in samples.
    pub(crate) fn burst(&self) -> u64 {
        if self.ingestion_burst > 0 {
            self.ingestion_burst
        } else {
            self.ingestion_rate.saturating_mul(10)
        }
    }
}

/// The limits as written in a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct OverridesConfig {
    /// Default limits for all tenants. 0 means unlimited unless stated otherwise.
    pub defaults: LimitsPatch,
    /// Overrides for individual tenants, by tenant name. Each entry accepts the same keys as
    /// `defaults` and inherits the keys that it does not set.
    pub tenants: BTreeMap<String, LimitsPatch>,
}

impl OverridesConfig {
    /// Returns whether any tenant may send OTLP metrics with delta temporality.
    pub fn enables_deltas(&self) -> bool {
        let mut patches = self.tenants.values().chain([&self.defaults]);
        patches.any(|patch| patch.otlp_native_delta_ingestion == Some(true))
    }

    /// Returns a message for each valid limit that probably has no effect or can merge series.
    pub fn warnings(&self) -> Vec<String> {
        let patches = self.tenants.values().chain([&self.defaults]);
        let names =
            patches.flat_map(|patch| patch.max_series_per_metric_overrides.iter().flatten());
        let dotted = names.filter(|(name, _)| name.contains('.')).map(|(name, _)| {
            format!(
                "max_series_per_metric_overrides: {name:?} matches only a metric that is stored \
                 with dots in its name; for an OTLP metric, use its translated name"
            )
        });
        let of_tenants = self
            .tenants
            .iter()
            .flat_map(|(name, patch)| merge_warnings(&format!("tenant {name}"), patch));
        let merges = merge_warnings("the defaults", &self.defaults).into_iter().chain(of_tenants);
        dotted.chain(self.pattern_warnings()).chain(merges).collect()
    }

    /// Returns a message for each tenant name that is valid, but looks like a pattern.
    fn pattern_warnings(&self) -> impl Iterator<Item = String> {
        let is_pattern = |name: &&String| name.contains(['*', '(']) || name.starts_with('!');
        let keys =
            self.tenants.keys().filter(is_pattern).filter(|name| !name.contains('*')).map(|name| {
                format!(
                    "limits: the key {name:?} in tenants is not a pattern, and applies only to the \
                 tenant with exactly this name; use defaults for all tenants"
                )
            });
        let patches = self.tenants.values().chain([&self.defaults]);
        let sources = patches.flat_map(|patch| patch.rule_source_tenants.iter().flatten());
        keys.chain(sources.filter(is_pattern).filter(|name| *name != ALL_TENANTS).map(|name| {
            format!(
                "rule_source_tenants: {name:?} is not a pattern; list each tenant, or * for all"
            )
        }))
    }
}

/// An error in the configured limits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitsError {
    /// A tenant name is invalid.
    #[error("invalid limits: {0}")]
    Tenant(#[from] TenantError),
    /// A key of `tenants` is a pattern. The intended tenants would get the default retention.
    #[error(
        "invalid limits: tenants takes exact names, not a pattern such as {0:?}; list each tenant, or use defaults"
    )]
    TenantPattern(String),
    /// A size limit is 0, which would let one request exhaust memory.
    #[error("invalid limits: {setting} must not be 0")]
    Unbounded {
        /// The name of the setting.
        setting: &'static str,
    },
    /// A key of `max_series_per_metric_overrides` is a pattern.
    #[error("invalid limits: max_series_per_metric_overrides takes exact metric names, got {0:?}")]
    MetricPattern(String),
    /// An entry of `ha_replica_labels` is invalid.
    #[error("invalid limits: ha_replica_labels: {0}")]
    ReplicaLabel(String),
    /// An entry of `series_groups` is invalid.
    #[error("invalid limits: series_groups: {0}")]
    SeriesGroups(String),
    /// An entry of `rule_source_tenants` is invalid.
    #[error("invalid limits: rule_source_tenants: {0}")]
    SourceTenant(TenantError),
    /// An entry of `alertmanagers` is invalid.
    #[error("invalid limits: alertmanagers of {owner}: {error}")]
    Alertmanager {
        /// The tenant, or the defaults.
        owner: String,
        /// The description of the error.
        error: String,
    },
}

/// The validated limits of all tenants.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Overrides {
    defaults: Limits,
    tenants: HashMap<TenantId, Limits>,
}

impl Overrides {
    /// Validates the configured limits.
    ///
    /// # Errors
    /// Fails if a tenant name, a metric name or an Alertmanager is invalid, or if a request size
    /// limit is 0.
    pub fn new(config: &OverridesConfig) -> Result<Self, LimitsError> {
        let defaults = Limits::default().with(&config.defaults);
        check(&defaults)?;
        check_alertmanagers(&defaults, "the defaults")?;
        let mut tenants = HashMap::new();
        for (name, patch) in &config.tenants {
            if name.contains('*') {
                return Err(LimitsError::TenantPattern(name.clone()));
            }
            let mut limits = defaults.with(patch);
            if patch.blocked_queries.is_some() {
                // Blocking a query for one tenant must not lift the blocks for all tenants.
                limits.blocked_queries.extend_from_slice(&defaults.blocked_queries);
            }
            check(&limits)?;
            check_alertmanagers(&limits, &format!("tenant {name}"))?;
            tenants.insert(TenantId::new(name)?, limits);
        }
        Ok(Self { defaults, tenants })
    }

    /// Returns the limits of a tenant.
    pub fn tenant(&self, tenant: &TenantId) -> &Limits {
        self.tenants.get(tenant).unwrap_or(&self.defaults)
    }

    /// Returns the default limits, and the limits of each tenant that has its own.
    pub fn all(&self) -> (&Limits, &HashMap<TenantId, Limits>) {
        (&self.defaults, &self.tenants)
    }

    /// Adds an entry for `tenant` unless it has one.
    pub fn insert_missing(&mut self, tenant: &TenantId, patch: &LimitsPatch) {
        self.tenants.entry(tenant.clone()).or_insert_with(|| self.defaults.with(patch));
    }

    /// Returns these limits, extended to accept all samples that are within the retention of
    /// `other`.
    pub fn with_retention_of(&self, other: &Self) -> Self {
        let tenants = self.tenants.keys().chain(other.tenants.keys());
        let extend =
            |id: &TenantId| (id.clone(), self.tenant(id).with_retention_of(other.tenant(id)));
        let defaults = self.defaults.with_retention_of(&other.defaults);
        let mut tenants: HashMap<TenantId, Limits> = tenants.map(extend).collect();
        tenants.retain(|id, limits| self.tenants.contains_key(id) || *limits != defaults);
        Self { defaults, tenants }
    }
}

fn check_alertmanagers(limits: &Limits, owner: &str) -> Result<(), LimitsError> {
    let result = limits.alertmanagers.iter().try_for_each(AlertmanagerConfig::validate_for_tenant);
    result.map_err(|error| LimitsError::Alertmanager { owner: owner.to_owned(), error })
}

fn check(limits: &Limits) -> Result<(), LimitsError> {
    let is_pattern = |name: &&String| name.contains(['*', '|', '{', '^']) || name.contains(".+");
    if let Some(pattern) = limits.max_series_per_metric_overrides.keys().find(is_pattern) {
        return Err(LimitsError::MetricPattern(pattern.clone()));
    }
    for name in &limits.ha_replica_labels {
        varve_model::check_replica_label(name).map_err(LimitsError::ReplicaLabel)?;
    }
    series_groups::check(&limits.series_groups, &limits.ha_replica_labels)
        .map_err(LimitsError::SeriesGroups)?;
    for name in &limits.rule_source_tenants {
        TenantId::new(name).map_err(LimitsError::SourceTenant)?;
    }
    let sizes = [
        ("max_request_bytes", limits.max_request_bytes),
        ("max_decompressed_bytes", limits.max_decompressed_bytes),
    ];
    match sizes.iter().find(|(_, size)| size.0 == 0) {
        Some((setting, _)) => Err(LimitsError::Unbounded { setting }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_overrides_inherit_unset_defaults() {
        let yaml = "defaults:\n  max_series: 5\ntenants:\n  a:\n    ingestion_rate: 9\n";
        let config: OverridesConfig = varve_runtime::config::parse(yaml).unwrap();
        let overrides = Overrides::new(&config).unwrap();
        let a = overrides.tenant(&TenantId::new("a").unwrap());
        assert_eq!((a.max_series, a.ingestion_rate, a.burst()), (5, 9, 90));
        let b = overrides.tenant(&TenantId::new("b").unwrap());
        assert_eq!((b.max_series, b.ingestion_rate), (5, 0));
    }

    #[test]
    fn tenant_names_that_look_like_patterns_are_reported() {
        let warnings =
            |yaml: &str| varve_runtime::config::parse::<OverridesConfig>(yaml).unwrap().warnings();
        for name in ["*", "team-*", ".*"] {
            let config = varve_runtime::config::parse(&format!("tenants: {{'{name}': {{}}}}"));
            assert_eq!(
                Overrides::new(&config.unwrap()),
                Err(LimitsError::TenantPattern(name.into()))
            );
        }
        for name in ["(team)", "!team"] {
            let reported = warnings(&format!("tenants: {{'{name}': {{max_series: 5}}}}"));
            assert!(matches!(&reported[..], [only] if only.contains(name)), "{reported:?}");
        }
        assert_eq!(warnings("defaults: {rule_source_tenants: ['team-*']}").len(), 1);
        assert_eq!(warnings("tenants: {team.a-1: {rule_source_tenants: ['*']}}"), [""; 0]);
    }

    #[test]
    fn replica_labels_are_single_names() {
        for (entry, is_valid) in [("'a,b'", false), ("a b", false), ("a.*", false), ("a.b/c", true)]
        {
            let yaml = format!("tenants: {{a: {{ha_replica_labels: [{entry}]}}}}");
            let result = Overrides::new(&varve_runtime::config::parse(&yaml).unwrap());
            assert_eq!(result.is_ok(), is_valid, "{entry}");
        }
    }

    #[test]
    fn longest_retention_includes_retention_rules() {
        let check = |yaml: &str, expected: &str| {
            let config: OverridesConfig = varve_runtime::config::parse(yaml).unwrap();
            let longest = Overrides::new(&config).unwrap().defaults.longest_retention();
            assert_eq!(longest, expected.parse().unwrap(), "{yaml}");
        };
        check("{}", "0");
        check("defaults: {retention: 30d}", "30d");
        let rule =
            |keep: &str| format!("retention_rules: [{{series: '{{a=\"b\"}}', keep: {keep}}}]");
        check(&format!("defaults: {{retention: 30d, {}}}", rule("1d")), "30d");
        check(&format!("defaults: {{retention: 30d, {}}}", rule("90d")), "90d");
        check(&format!("defaults: {{retention: 30d, {}}}", rule("0")), "0");
        check(&format!("defaults: {{{}}}", rule("1d")), "0");
    }

    #[test]
    fn invalid_blocked_queries_are_rejected() {
        for (entry, expected) in [
            ("{reason: x}", "set pattern or dashboard"),
            ("{pattern: up, panel: 4}", "panel requires dashboard"),
            ("{dashboard: a, regex: true}", "regex requires pattern"),
            ("{pattern: '.*up.*'}", "set `regex: true`"),
            ("{pattern: 'rate(a[$__rate_interval])'}", "Grafana replaces its variables"),
            ("{pattern: 'rate(a[5m])', regex: true}", "remove `regex: true`"),
            ("{pattern: '(', regex: true}", "error parsing regexp"),
        ] {
            let yaml = format!("defaults: {{blocked_queries: [{entry}]}}");
            let error = varve_runtime::config::parse::<OverridesConfig>(&yaml).unwrap_err();
            assert!(error.to_string().contains(expected), "{entry}: {error}");
        }
    }

    #[test]
    fn invalid_limits_are_rejected() {
        let selector = "defaults: {retention_rules: [{series: '{a=', keep: 1d}]}";
        let error = varve_runtime::config::parse::<OverridesConfig>(selector).unwrap_err();
        assert!(error.to_string().contains("parse error"), "{error}");
        let status = "defaults: {rate_limit_status_code: 500}";
        let error = varve_runtime::config::parse::<OverridesConfig>(status).unwrap_err();
        assert!(error.to_string().contains("must be 429 or 503"), "{error}");
        for yaml in [
            "tenants: {a/b: {}}",
            "defaults: {max_request_bytes: 0}",
            "tenants: {a: {max_series_per_metric_overrides: {http_.*: 1}}}",
        ] {
            let config: OverridesConfig = varve_runtime::config::parse(yaml).unwrap();
            assert!(Overrides::new(&config).is_err(), "{yaml} was accepted");
        }
        for (entry, expected) in [
            ("scheme: ftp", "alertmanagers of tenant a: scheme must be http or https"),
            ("basic_auth: {password: x}", "use password_file"),
            ("authorization: {credentials: x}", "use credentials_file"),
            ("static_configs: [{targets: ['u:p@host:1']}]", "must not contain credentials"),
        ] {
            let yaml = format!("tenants: {{a: {{alertmanagers: [{{{entry}}}]}}}}");
            let config: OverridesConfig = varve_runtime::config::parse(&yaml).unwrap();
            let error = Overrides::new(&config).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let unknown = varve_runtime::config::parse::<OverridesConfig>("defaults: {max_serie: 1}");
        assert!(unknown.unwrap_err().to_string().contains("max_series"));
    }
}
