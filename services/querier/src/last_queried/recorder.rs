//! Collects the selectors of this querier until they are written to the bucket.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use varve_model::{METRIC_NAME, Matcher, TenantId};

use super::log::{Selector, SelectorLog};

/// A selector is recorded once per period, which limits the number of bucket requests.
const PERIOD_MS: i64 = 3_600_000;
/// Maximum number of remembered hashes. Forgetting a hash only causes another write.
const MAX_RECORDED: usize = 1 << 17;
/// Maximum size of the pending selectors of all tenants, in bytes.
const MAX_PENDING_BYTES: usize = 4 << 20;
/// Maximum size of one selector, in bytes.
const MAX_SELECTOR_BYTES: usize = 16 << 10;
/// Maximum number of tenants with pending selectors.
const MAX_PENDING_TENANTS: usize = 1 << 16;

/// The selectors that this querier has not written to the bucket yet.
pub(super) struct Recorder {
    /// The log of a tenant without pending selectors.
    empty: SelectorLog,
    hasher: RandomState,
    /// The hashes of period, tenant and selector that have been recorded.
    recorded: HashSet<u64>,
    pending: HashMap<TenantId, SelectorLog>,
    pending_bytes: usize,
}

impl Recorder {
    pub(super) fn new(now_ms: i64) -> Self {
        Self {
            empty: SelectorLog::new(now_ms),
            hasher: RandomState::new(),
            recorded: HashSet::new(),
            pending: HashMap::new(),
            pending_bytes: 0,
        }
    }

    /// Records a selector. If it has matchers on the metric name, only these matchers are kept. A
    /// selector that exceeds a size limit is recorded as matching all metrics.
    pub(super) fn record(&mut self, tenant: &TenantId, matchers: &[Matcher], now_ms: i64) {
        let has_name = matchers.iter().any(|m| m.name() == METRIC_NAME);
        let kept = matchers.iter().filter(|m| !has_name || m.name() == METRIC_NAME);
        let mut hasher = self.hasher.build_hasher();
        (now_ms.div_euclid(PERIOD_MS), tenant.as_str()).hash(&mut hasher);
        kept.clone().for_each(|matcher| matcher.hash(&mut hasher));
        if self.recorded.len() >= MAX_RECORDED {
            self.recorded.clear();
        }
        if !self.recorded.insert(hasher.finish()) {
            return;
        }
        if self.pending.len() >= MAX_PENDING_TENANTS && !self.pending.contains_key(tenant) {
            return self.empty.mark_dropped(now_ms);
        }
        let max_bytes =
            MAX_SELECTOR_BYTES.min(MAX_PENDING_BYTES.saturating_sub(self.pending_bytes));
        let selector = Some(Selector::new(kept)).filter(|s| s.size() <= max_bytes);
        let selector = selector.unwrap_or_default();
        let size = selector.size();
        let log = self.pending.entry(tenant.clone()).or_insert_with(|| self.empty.clone());
        if log.last_used.insert(selector, now_ms).is_none() {
            self.pending_bytes += size;
        }
    }

    /// Returns the tenants that have pending selectors.
    pub(super) fn pending_tenants(&self) -> Vec<TenantId> {
        self.pending.keys().cloned().collect()
    }

    /// Returns a copy of the tenant's pending selectors.
    pub(super) fn pending(&self, tenant: &TenantId) -> SelectorLog {
        self.pending.get(tenant).unwrap_or(&self.empty).clone()
    }

    /// Removes the selectors of `stored`, unless they have been used again.
    pub(super) fn mark_stored(&mut self, tenant: &TenantId, stored: &SelectorLog) {
        let Some(log) = self.pending.get_mut(tenant) else { return };
        log.last_used.retain(|selector, time| {
            let is_stored = stored.last_used.get(selector) == Some(time);
            self.pending_bytes -= if is_stored { selector.size() } else { 0 };
            !is_stored
        });
        if log.last_used.is_empty() {
            self.pending.remove(tenant);
        }
    }
}
