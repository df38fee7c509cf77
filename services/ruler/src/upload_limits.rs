//! The limits on the rule groups that a tenant uploads.

use std::sync::Arc;

use varve_model::{Error, TenantId};
use varve_runtime::config::HumanDuration;

use crate::rules::GroupConfig;

/// The limits of one tenant. A count of 0 means no limit.
#[derive(Clone, Copy, Debug)]
pub struct UploadLimits {
    /// The limit `max_rule_groups`.
    pub max_groups: u32,
    /// The limit `max_rules_per_group`.
    pub max_rules: u32,
    /// The limit `min_rule_interval`.
    pub min_interval: HumanDuration,
}

/// A function that returns the current limits of a tenant.
pub type UploadLimitsFn = Arc<dyn Fn(&TenantId) -> UploadLimits + Send + Sync>;

impl UploadLimits {
    /// Checks the upload of `group`. `existing` is the number of the tenant's uploaded groups, or
    /// `None` if the upload replaces one of them.
    ///
    /// # Errors
    /// Returns `Invalid`, naming the limit that the upload exceeds.
    pub(crate) fn check(self, group: &GroupConfig, existing: Option<usize>) -> Result<(), Error> {
        let Self { max_groups, max_rules, min_interval } = self;
        let exceeds = |count: usize, limit: u32| limit > 0 && count > limit as usize;
        // An interval of 0 selects the default.
        let interval = group.interval.filter(|interval| interval.as_ms() > 0);
        let cause = if existing.is_some_and(|count| exceeds(count + 1, max_groups)) {
            format!("the tenant already has the maximum of {max_groups} groups (max_rule_groups)")
        } else if exceeds(group.rules.len(), max_rules) {
            let count = group.rules.len();
            format!("{count} rules exceed the limit of {max_rules} (max_rules_per_group)")
        } else if let Some(interval) = interval.filter(|interval| *interval < min_interval) {
            format!("the interval {interval} is less than {min_interval} (min_rule_interval)")
        } else {
            return Ok(());
        };
        Err(Error::invalid(format!("failed to upload group {:?}: {cause}", group.name)))
    }
}
