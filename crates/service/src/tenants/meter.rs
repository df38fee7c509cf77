//! Counts the usage of each tenant in one process.
//!
//! Only the process that coordinates a write, a query or a rule evaluation records it. The sum over
//! all processes therefore does not depend on replication or sharding.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use varve_model::TenantId;
use varve_wire::v1::TenantUsage;

/// The name under which the tenants beyond `tenants.max_tracked` are summed. It is not a valid
/// tenant name.
pub const OTHER_TENANTS: &str = "__other__";

/// The usage counters of a bounded number of tenants.
#[derive(Debug)]
pub struct UsageMeter {
    max_tenants: usize,
    entries: Mutex<HashMap<String, Entry>>,
}

#[derive(Debug, Default)]
struct Entry {
    usage: TenantUsage,
    /// The accepted samples and the query CPU seconds since the last tick.
    recent: (u64, f64),
    /// Time of the last tick that followed some activity, or `None` after new activity.
    idle_since: Option<Instant>,
}

impl Default for UsageMeter {
    fn default() -> Self {
        Self::new(Self::DEFAULT_MAX_TENANTS)
    }
}

impl UsageMeter {
    /// The default number of tenants that have their own counters.
    pub const DEFAULT_MAX_TENANTS: usize = 5000;

    /// Creates a meter in which up to `max_tenants` tenants have their own counters.
    pub fn new(max_tenants: usize) -> Self {
        Self { max_tenants, entries: Mutex::default() }
    }

    /// Records the accepted samples of a write request, and its rejected samples by reason.
    pub fn record_write<'a>(
        &self,
        tenant: &TenantId,
        accepted: u64,
        rejected: impl IntoIterator<Item = (&'a str, u64)>,
    ) {
        self.update(tenant, |Entry { usage, recent, .. }| {
            usage.accepted_samples += accepted;
            recent.0 += accepted;
            for (reason, count) in rejected.into_iter().filter(|(_, count)| *count > 0) {
                *usage.rejected_samples.entry(reason.to_owned()).or_default() += count;
            }
        });
    }

    /// Records the cost of a finished read request.
    pub fn record_query(&self, tenant: &TenantId, cpu: Duration, read_bytes: u64) {
        self.update(tenant, |Entry { usage, recent, .. }| {
            usage.queries += 1;
            usage.query_cpu_seconds += cpu.as_secs_f64();
            recent.1 += cpu.as_secs_f64();
            usage.query_read_bytes += read_bytes;
        });
    }

    /// Records the evaluation of one rule.
    pub fn record_evaluation(&self, tenant: &TenantId, has_failed: bool) {
        self.update(tenant, |Entry { usage, .. }| {
            usage.rule_evaluations += 1;
            usage.failed_rule_evaluations += u64::from(has_failed);
        });
    }

    /// Returns the usage by tenant name.
    pub fn snapshot(&self) -> HashMap<String, TenantUsage> {
        let entries = self.entries.lock();
        entries.iter().map(|(tenant, entry)| (tenant.clone(), entry.usage.clone())).collect()
    }

    /// Removes the counters of a tenant.
    pub fn remove(&self, tenant: &TenantId) {
        self.entries.lock().remove(tenant.as_str());
    }

    /// Computes the rates between the `previous` tick and `now`. Removes the tenants that have had
    /// no activity for `idle_timeout`.
    pub fn tick(&self, (previous, now): (Instant, Instant), idle_timeout: Duration) {
        let seconds = now.saturating_duration_since(previous).as_secs_f64().max(0.001);
        self.entries.lock().retain(|_, Entry { usage, recent, idle_since }| {
            let (samples, cpu_seconds) = std::mem::take(recent);
            usage.samples_per_second = samples as f64 / seconds;
            usage.max_distributor_samples_per_second = usage.samples_per_second;
            usage.query_cpu_cores = cpu_seconds / seconds;
            now.saturating_duration_since(*idle_since.get_or_insert(now)) < idle_timeout
        });
    }

    fn update(&self, tenant: &TenantId, change: impl FnOnce(&mut Entry)) {
        let mut entries = self.entries.lock();
        let entry = match entries.get_mut(tenant.as_str()) {
            Some(entry) => entry,
            None => {
                let tracked = entries.len() - usize::from(entries.contains_key(OTHER_TENANTS));
                let name = if tracked < self.max_tenants { tenant.as_str() } else { OTHER_TENANTS };
                entries.entry(name.to_owned()).or_default()
            }
        };
        entry.idle_since = None;
        change(entry);
    }
}
