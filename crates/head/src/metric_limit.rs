//! The limit on the number of series per metric name.
//!
//! Only new series are checked, before their batch is proposed. A series counts toward the limit
//! from this check on. It counts once, even if several batches propose it at the same time, as the
//! servers of an HA pair do.

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashMap};
use parking_lot::Mutex;
use varve_model::{HashRange, Labels, TenantId};
use varve_wire::batch::WriteBatch;

use crate::tenant::{Tenant, label_hash};

/// Maximum number of characters of a metric name in a refusal.
const MAX_NAME_CHARS: usize = 80;

/// The maximum numbers of series per metric name, across all of a tenant's partitions. 0 means no
/// limit.
#[derive(Clone, Debug, Default)]
pub struct MetricLimits {
    /// The limit of each metric that has no override.
    pub default: u64,
    /// Limits by metric name.
    pub overrides: std::collections::HashMap<String, u64>,
}

impl MetricLimits {
    fn of(&self, name: &str) -> u64 {
        self.overrides.get(name).copied().unwrap_or(self.default)
    }

    /// Describes the limit that metric `name` has reached in a partition with `range_bits`.
    pub(crate) fn describe(&self, name: &str, range_bits: u32) -> String {
        let limit = self.of(name);
        let setting = match self.overrides.contains_key(name) {
            true => "max_series_per_metric_overrides",
            false => "max_series_per_metric",
        };
        let name: String = name.chars().take(MAX_NAME_CHARS).collect();
        let text = format!("metric {name:?} has reached its limit of {limit} series ({setting})");
        match range_bits {
            0 => text,
            _ => format!("{text}; a partition's share is {}", share(limit, range_bits)),
        }
    }
}

/// Returns the part of `limit` that belongs to a partition with `range_bits`.
fn share(limit: u64, range_bits: u32) -> u64 {
    limit.div_ceil(1 << range_bits.min(HashRange::MAX_BITS))
}

/// A partition's new series of limited metrics that are proposed but may not be applied yet.
#[derive(Default)]
pub(crate) struct ProposedSeries {
    hasher: DefaultHashBuilder,
    /// The number of batches that propose a series, by the hash of its tenant and metric name, and
    /// then by its label hash.
    metrics: Mutex<HashMap<u64, HashMap<u64, u32>>>,
}

/// A guard that keeps the new series of one batch in [`ProposedSeries`].
pub(crate) struct MetricReservation {
    proposed: Arc<ProposedSeries>,
    /// The metric hash and label hash of each series.
    series: Vec<(u64, u64)>,
}

impl Drop for MetricReservation {
    fn drop(&mut self) {
        if self.series.is_empty() {
            return;
        }
        let mut metrics = self.proposed.metrics.lock();
        for (metric, hash) in &self.series {
            let Some(series) = metrics.get_mut(metric) else { continue };
            match series.get_mut(hash) {
                Some(batches) if *batches > 1 => *batches -= 1,
                _ => _ = series.remove(hash),
            }
            if series.is_empty() {
                metrics.remove(metric);
            }
        }
    }
}

/// Checks the new series of one batch. The checks of a partition must not run concurrently.
pub(crate) struct MetricCheck<'a> {
    limits: &'a MetricLimits,
    id: &'a TenantId,
    tenant: Option<&'a Tenant>,
    range: HashRange,
    batch_len: u64,
    /// The number of series of each metric that the batch has new series of, including them.
    counts: HashMap<&'a str, u64>,
    pub(crate) reservation: MetricReservation,
}

impl<'a> MetricCheck<'a> {
    /// Starts the check of `batch`, whose series are in `range`.
    pub(crate) fn new(
        limits: &'a MetricLimits,
        proposed: &Arc<ProposedSeries>,
        batch: &'a WriteBatch,
        tenant: Option<&'a Tenant>,
        range: HashRange,
    ) -> Self {
        let reservation = MetricReservation { proposed: Arc::clone(proposed), series: Vec::new() };
        let (id, batch_len) = (&batch.tenant, batch.series.len() as u64);
        Self { limits, id, tenant, range, batch_len, counts: HashMap::new(), reservation }
    }

    /// Returns whether a series that the head does not have is accepted, and counts it if so. A
    /// series that has moved here from another head is not new to the tenant, and is always accepted.
    pub(crate) fn admit(&mut self, labels: &'a Labels, has_moved: bool) -> bool {
        let name = labels.metric_name();
        let share = share(self.limits.of(name), self.range.bits());
        if share == 0 {
            return true;
        }
        let MetricReservation { proposed, series: reserved } = &mut self.reservation;
        let (metric, hash) = (proposed.hasher.hash_one((self.id, name)), label_hash(labels));
        let mut metrics = proposed.metrics.lock();
        let pending = metrics.get(&metric);
        let count = self.counts.entry(name).or_insert_with(|| {
            let held = self.tenant.map_or(0, |tenant| tenant.metric_series_in(name, self.range));
            let at_most = held + pending.map_or(0, |series| series.len() as u64);
            if at_most + self.batch_len <= share {
                return at_most;
            }
            // Some proposed series may be applied already. This matters only near the limit.
            let is_new = |hash: &&u64| self.tenant.is_none_or(|tenant| !tenant.has_hash(**hash));
            held + pending.map_or(0, |series| series.keys().filter(is_new).count() as u64)
        });
        if pending.is_none_or(|series| !series.contains_key(&hash)) {
            if *count >= share && !has_moved {
                return false;
            }
            *count += 1;
        }
        *metrics.entry(metric).or_default().entry(hash).or_default() += 1;
        reserved.push((metric, hash));
        true
    }
}
