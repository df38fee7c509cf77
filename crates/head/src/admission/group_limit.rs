//! Limits on the number of active series per group. The limit per metric name is the limit for the
//! grouping by `__name__`.
//!
//! Only series that are not active are checked, before their batch is proposed. A series counts
//! toward the limits from this check on. It counts once, even if several batches propose it at the
//! same time, as the servers of an HA pair do.

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashMap};
use parking_lot::Mutex;
use smallvec::SmallVec;
use varve_model::{HashRange, Labels, TenantId};
use varve_wire::batch::WriteBatch;

use crate::activity::group_counts::{group_hash, group_name, truncated};
use crate::index::hash::label_hash;
use crate::state::tenant::Tenant;
use crate::{AppendLimits, RefusalReason};

/// The setting from which a [`GroupLimits`] is derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupSetting {
    /// `max_series_per_metric` and its overrides.
    PerMetric,
    /// An entry of `series_groups`. It never refuses the metric `up` or rule results.
    SeriesGroups,
}

/// The maximum numbers of active series per group, across all of a tenant's partitions. A group
/// consists of the series that have the same values of the labels `by`. 0 means no limit.
#[derive(Clone, Debug)]
pub struct GroupLimits {
    /// The setting, which determines the reason and the text of a refusal.
    pub setting: GroupSetting,
    /// One to four label names. An absent label has the empty value.
    pub by: Vec<String>,
    /// The limit of each group that has no override.
    pub default: u64,
    /// Limits by the label values of their group, in the order of `by`.
    pub overrides: std::collections::HashMap<Vec<String>, u64>,
}

impl GroupLimits {
    fn override_for(&self, labels: &Labels) -> Option<u64> {
        if self.overrides.is_empty() {
            return None;
        }
        let values: Vec<String> = self.by.iter().map(|name| labels.get(name).to_owned()).collect();
        self.overrides.get(&values).copied()
    }

    pub(crate) fn reason(&self) -> RefusalReason {
        match self.setting {
            GroupSetting::PerMetric => RefusalReason::MetricSeriesLimit,
            GroupSetting::SeriesGroups => RefusalReason::GroupSeriesLimit,
        }
    }

    /// Returns the name of the group of `labels`, and a description of the limit that the group has
    /// reached in a partition with `range_bits`.
    pub(crate) fn describe(&self, labels: &Labels, range_bits: u32) -> (String, String) {
        let (group, own) =
            (group_name(&self.by, |name| labels.get(name)), self.override_for(labels));
        let subject = match self.setting {
            GroupSetting::PerMetric => {
                format!("metric {}", varve_model::promql::quote(&truncated(labels.metric_name())))
            }
            GroupSetting::SeriesGroups => format!("group {group}"),
        };
        let setting = match (self.setting, own) {
            (GroupSetting::PerMetric, None) => "max_series_per_metric",
            (GroupSetting::PerMetric, Some(_)) => "max_series_per_metric_overrides",
            (GroupSetting::SeriesGroups, None) => "series_groups[].max_series",
            (GroupSetting::SeriesGroups, Some(_)) => "series_groups[].overrides[].max_series",
        };
        let limit = own.unwrap_or(self.default);
        let mut text = format!("{subject} has reached its limit of {limit} series ({setting})");
        if range_bits > 0 {
            text += &format!("; a partition's share is {}", share(limit, range_bits));
        }
        (group, text)
    }
}

/// Returns the part of `limit` that belongs to a partition with `range_bits`.
fn share(limit: u64, range_bits: u32) -> u64 {
    limit.div_ceil(1 << range_bits.min(HashRange::MAX_BITS))
}

/// A partition's series of limited groups that are proposed but may not be active yet.
#[derive(Default)]
pub(crate) struct ProposedSeries {
    hasher: DefaultHashBuilder,
    /// The number of batches that propose a series, by the hash of its tenant, setting and group,
    /// and then by its label hash.
    groups: Mutex<HashMap<u64, HashMap<u64, u32>>>,
}

/// A guard that keeps the admitted series of one batch in [`ProposedSeries`].
pub(crate) struct GroupReservation {
    proposed: Arc<ProposedSeries>,
    /// The group's key and the label hash of each series.
    series: Vec<(u64, u64)>,
}

impl Drop for GroupReservation {
    fn drop(&mut self) {
        if self.series.is_empty() {
            return;
        }
        let mut groups = self.proposed.groups.lock();
        for (group, hash) in &self.series {
            let Some(series) = groups.get_mut(group) else { continue };
            match series.get_mut(hash) {
                Some(batches) if *batches > 1 => *batches -= 1,
                _ => _ = series.remove(hash),
            }
            if series.is_empty() {
                groups.remove(group);
            }
        }
    }
}

/// Checks the series of one batch. The checks of a partition must not run concurrently.
pub(crate) struct GroupCheck<'a> {
    limits: &'a AppendLimits,
    id: &'a TenantId,
    tenant: Option<&'a Tenant>,
    range: HashRange,
    batch_len: u64,
    /// The groups of the series that were checked, by their key in [`ProposedSeries`].
    groups: HashMap<u64, GroupUsage>,
    pub(crate) reservation: GroupReservation,
}

#[derive(Clone, Copy)]
struct GroupUsage {
    /// The partition's share of the limit, or 0.
    share: u64,
    /// The number of active and proposed series.
    series: u64,
}

impl<'a> GroupCheck<'a> {
    /// Starts the check of `batch`, whose series are in `range`. The tenant must have the counts of
    /// all groupings in `limits`.
    pub(crate) fn new(
        limits: &'a AppendLimits,
        proposed: &Arc<ProposedSeries>,
        batch: &'a WriteBatch,
        tenant: Option<&'a Tenant>,
        range: HashRange,
    ) -> Self {
        let reservation = GroupReservation { proposed: Arc::clone(proposed), series: Vec::new() };
        let (id, batch_len) = (&batch.tenant, batch.series.len() as u64);
        Self { limits, id, tenant, range, batch_len, groups: HashMap::new(), reservation }
    }

    /// Counts a series that is not active in all of its groups, unless one of them has `factor` times
    /// its limit.
    ///
    /// # Errors
    /// Returns the position in [`AppendLimits::groups`] of the first limit that refuses the series.
    pub(crate) fn admit(&mut self, labels: &Labels, factor: u64) -> Result<(), usize> {
        if self.limits.groups.is_empty() {
            return Ok(());
        }
        let (proposed, hash) = (Arc::clone(&self.reservation.proposed), label_hash(labels));
        let mut pending = proposed.groups.lock();
        let is_exempt = self.limits.is_rule_result || labels.metric_name() == "up";
        let mut admitted = SmallVec::<(u64, GroupUsage), 4>::new();
        for (position, limits) in self.limits.groups.iter().enumerate() {
            let is_per_metric = limits.setting == GroupSetting::PerMetric;
            let key = (self.id, is_per_metric, group_hash(&limits.by, |name| labels.get(name)));
            let key = proposed.hasher.hash_one(key);
            let known = self.groups.get(&key).copied();
            let mut usage = known.unwrap_or_else(|| self.usage(limits, labels, pending.get(&key)));
            self.groups.insert(key, usage);
            if usage.share == 0 {
                continue;
            }
            if pending.get(&key).is_none_or(|series| !series.contains_key(&hash)) {
                let is_full = usage.series >= usage.share.saturating_mul(factor);
                if is_full && (is_per_metric || !is_exempt) {
                    return Err(position);
                }
                usage.series += 1;
            }
            admitted.push((key, usage));
        }
        for (key, usage) in admitted {
            self.groups.insert(key, usage);
            *pending.entry(key).or_default().entry(hash).or_default() += 1;
            self.reservation.series.push((key, hash));
        }
        Ok(())
    }

    /// Returns the usage of the group of `labels`, whose proposed series are `pending`.
    fn usage(
        &self,
        limits: &GroupLimits,
        labels: &Labels,
        pending: Option<&HashMap<u64, u32>>,
    ) -> GroupUsage {
        let share = share(limits.override_for(labels).unwrap_or(limits.default), self.range.bits());
        let count =
            |t: &Tenant| Some(t.active.grouping(&limits.by, self.range)?.get(labels, &t.index));
        let active = self.tenant.and_then(count).unwrap_or(0);
        let at_most = active + pending.map_or(0, |series| series.len() as u64);
        if share == 0 || at_most + self.batch_len <= share {
            return GroupUsage { share, series: at_most };
        }
        // Some proposed series may be applied already. This matters only near the limit.
        let is_uncounted = |hash: &&u64| {
            self.tenant.is_none_or(|t| t.find_hash(**hash).is_none_or(|r| !t.series.is_active(r)))
        };
        let proposed = pending.map_or(0, |series| series.keys().filter(is_uncounted).count());
        GroupUsage { share, series: active + proposed as u64 }
    }
}
