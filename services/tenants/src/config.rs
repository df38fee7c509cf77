//! The `tenants` section of the configuration.

use serde::{Deserialize, Serialize};
use varve_runtime::config::HumanDuration;
use varve_service::UsageMeter;

/// Settings for the number of tenants, their usage metrics and their deletion.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Maximum number of tenants in the cluster. Writes, pushes and rule uploads that would create
    /// another tenant fail with 403. Existing tenants, `anonymous` and the tenants that the
    /// configuration names are always admitted. 0 means no limit.
    pub max_tenants: usize,
    /// Maximum number of tenants for which a process exports each per-tenant metric. The usage of
    /// further tenants is summed under the name `__other__`. 0 exports only that sum.
    pub max_tracked: usize,
    /// Time without writes, queries and rule evaluations after which a process removes the usage
    /// counters of a tenant. Must not be 0.
    pub idle_timeout: HumanDuration,
    /// Interval between updates of usage rates and cluster-wide tenant metrics, and between checks
    /// for new and deleted tenants. Each check costs one bucket listing per cluster. Must not be 0.
    pub poll_interval: HumanDuration,
    /// Default time between the request to delete a tenant and the removal of its data. The
    /// deletion can be canceled during this time.
    pub deletion_grace_period: HumanDuration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_tenants: 1000,
            max_tracked: UsageMeter::DEFAULT_MAX_TENANTS,
            idle_timeout: HumanDuration::from_secs(6 * 3600),
            poll_interval: HumanDuration::from_secs(60),
            deletion_grace_period: HumanDuration::from_secs(24 * 3600),
        }
    }
}

impl Config {
    /// Checks the settings.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        let durations = [
            ("tenants.idle_timeout", self.idle_timeout),
            ("tenants.poll_interval", self.poll_interval),
        ];
        match durations.iter().find(|(_, duration)| duration.0.is_zero()) {
            Some((setting, _)) => Err(format!("{setting} must not be 0")),
            None => Ok(()),
        }
    }
}
