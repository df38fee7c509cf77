//! The limits on the rules and alerts of a tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::TenantId;
use varve_runtime::config::{ByteSize, HumanDuration};

use crate::rules::{GroupConfig, action_bytes};

/// Minimum number of rules that a group counts as, because each group has a task and a schedule.
const MIN_GROUP_WEIGHT: usize = 5;
/// Number of bytes of a group's text that count as one rule.
const BYTES_PER_RULE: usize = 512;
/// Number of labels and annotations that count as one rule.
const FIELDS_PER_RULE: usize = 16;
/// Number of bytes of template actions that need as much memory as a label or annotation.
const ACTION_BYTES_PER_FIELD: usize = 8;
/// Memory that a ruler needs for each rule of a group's [`weight`], in bytes.
const MEMORY_PER_RULE: usize = 16 << 10;

/// The limits of one tenant. A count of 0 means no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct RuleLimits {
    /// The limit `max_rule_groups`.
    pub max_groups: u32,
    /// The limit `max_rules_per_group`.
    pub max_rules_per_group: u32,
    /// The limit `min_rule_interval`.
    pub min_interval: HumanDuration,
    /// The limit `max_rules`.
    pub max_rules: u32,
    /// The limit `max_alerts`.
    pub max_alerts: u32,
}

/// A function that returns the current limits of a tenant.
pub type RuleLimitsFn = Arc<dyn Fn(&TenantId) -> RuleLimits + Send + Sync>;

fn exceeds(count: usize, limit: u32) -> bool {
    limit > 0 && count > limit as usize
}

impl RuleLimits {
    /// Checks the size and the interval of one group.
    pub(crate) fn check_group(self, group: &GroupConfig) -> Result<(), String> {
        let (count, limit, minimum) =
            (group.rules.len(), self.max_rules_per_group, self.min_interval);
        if exceeds(count, limit) {
            return Err(format!("{count} rules exceed the limit of {limit} (max_rules_per_group)"));
        }
        // An interval of 0 selects the default.
        match group.interval.filter(|interval| interval.as_ms() > 0 && *interval < minimum) {
            Some(interval) => {
                Err(format!("the interval {interval} is less than {minimum} (min_rule_interval)"))
            }
            None => Ok(()),
        }
    }

    /// Checks that the tenant may have `count` uploaded groups.
    pub(crate) fn check_group_count(self, count: usize) -> Result<(), String> {
        let limit = self.max_groups;
        if exceeds(count, limit) {
            return Err(format!(
                "the tenant already has the maximum of {limit} groups (max_rule_groups)"
            ));
        }
        Ok(())
    }

    /// Checks that the tenant may have groups with a total [`weight`] of `total`.
    pub(crate) fn check_weight(self, total: usize) -> Result<(), String> {
        let limit = self.max_rules;
        if exceeds(total, limit) {
            return Err(format!(
                "the tenant would exceed its limit of {limit} rules (max_rules), where a group counts \
                 as at least {MIN_GROUP_WEIGHT} rules and large rules count several times"
            ));
        }
        Ok(())
    }

    /// Returns the highest number of `for_each` values that could all have a group.
    pub(crate) fn max_for_each_values(self) -> usize {
        if self.max_rules == 0 { usize::MAX } else { self.max_rules as usize / MIN_GROUP_WEIGHT }
    }
}

/// Checks that a tenant may have uploaded groups with a total [`weight`] of `own`. `others` has the
/// total weight of each other tenant.
///
/// A tenant can hold more than its share, for example after the limit was lowered. The excess does not
/// count against the other tenants.
pub(crate) fn check_memory(
    own: usize,
    others: impl IntoIterator<Item = usize>,
    limit: ByteSize,
) -> Result<(), String> {
    let share_of = |available: usize| available - available / 8;
    let capacity = limit.as_usize() / MEMORY_PER_RULE;
    let foreign: usize = others.into_iter().map(|other| other.min(share_of(capacity))).sum();
    let share = share_of(capacity.saturating_sub(foreign));
    if own > share {
        return Err(format!(
            "the tenant's uploaded groups would count as {own} rules, but its share of {} bytes \
             holds {share} rules (ruler.max_uploaded_rule_memory)",
            limit.0
        ));
    }
    Ok(())
}

/// Returns the number of rules that a group counts as toward `max_rules`.
pub(crate) fn weight(group: &GroupConfig) -> usize {
    let (mut bytes, mut fields) = (group.name.len(), group.source_tenants.len());
    let mut add = |map: &BTreeMap<String, String>, copies: usize| {
        for (name, value) in map {
            bytes += copies * (name.len() + value.len());
            fields += copies * (1 + action_bytes(value) / ACTION_BYTES_PER_FIELD);
        }
    };
    // Each rule gets its own copy of the group's labels.
    add(&group.labels, 1 + group.rules.len());
    for rule in &group.rules {
        add(&rule.labels, 1);
        add(&rule.annotations, 1);
    }
    for rule in &group.rules {
        bytes += rule.record.len() + rule.alert.len() + rule.expr.len();
        bytes += rule.metadata.as_ref().map_or(0, |m| m.help.len() + m.unit.len());
    }
    let count = group.rules.len().max(MIN_GROUP_WEIGHT);
    count.max(bytes / BYTES_PER_RULE).max(fields / FIELDS_PER_RULE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_beyond_its_share_leaves_memory_for_other_tenants() {
        let limit = ByteSize(640 * MEMORY_PER_RULE as u64);
        assert_eq!(check_memory(70, [30_000], limit), Ok(()));
        assert!(check_memory(71, [30_000], limit).is_err());
    }
}
