//! Collects the selectors of this querier until they are written to the bucket.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use varve_model::TenantId;

use super::log::{PERIOD_MS, Selector, SelectorLog};
use super::pending_file::{PendingLogs, Update};
use super::terms::Term;

/// Maximum number of remembered hashes. Forgetting a hash only causes another write.
const MAX_RECORDED: usize = 1 << 17;
/// Maximum size of the pending selectors of all tenants, in bytes. Each tenant leaves as much free
/// as it uses, so that one tenant cannot end the observation of the others.
const MAX_PENDING_BYTES: usize = 8 << 20;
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
    /// The size of the pending selectors, by tenant and in total.
    tenant_bytes: HashMap<TenantId, usize>,
    pending_bytes: usize,
    /// The selectors to append to the local file, or `None` if the file must be replaced.
    unsaved: Option<PendingLogs>,
    /// The size of the selectors in the local file and in `unsaved`, including obsolete selectors.
    file_bytes: usize,
}

impl Recorder {
    /// Creates a recorder with the `saved` selectors of the previous process. `None` means that these
    /// selectors are lost.
    pub(super) fn new(now_ms: i64, saved: Option<PendingLogs>) -> Self {
        let mut empty = SelectorLog::new(now_ms);
        if saved.is_none() {
            empty.mark_dropped(now_ms);
        }
        let saved = saved.into_iter().flatten();
        let pending: HashMap<_, _> =
            saved.filter_map(|(name, log)| Some((TenantId::new(&name).ok()?, log))).collect();
        let size = |log: &SelectorLog| log.last_used.keys().map(Selector::size).sum::<usize>();
        let tenant_bytes: HashMap<_, _> =
            pending.iter().map(|(id, log)| (id.clone(), size(log))).collect();
        let (pending_bytes, hasher) = (tenant_bytes.values().sum(), RandomState::new());
        let (recorded, unsaved, file_bytes) = (HashSet::new(), None, 0);
        Self { empty, hasher, recorded, pending, tenant_bytes, pending_bytes, unsaved, file_bytes }
    }

    /// Records a selector, and returns whether the pending selectors have changed. A selector that
    /// exceeds a size limit is recorded as matching all metrics. `is_complete` is whether all
    /// queriers record every kind of read.
    pub(super) fn record(
        &mut self,
        tenant: &TenantId,
        terms: &[Term<'_>],
        now_ms: i64,
        is_complete: bool,
    ) -> bool {
        let key = (now_ms.div_euclid(PERIOD_MS), is_complete, tenant.as_str(), terms);
        if self.recorded.len() >= MAX_RECORDED {
            self.recorded.clear();
        }
        if !self.recorded.insert(self.hasher.hash_one(key)) {
            return false;
        }
        if self.pending.len() >= MAX_PENDING_TENANTS && !self.pending.contains_key(tenant) {
            self.empty.mark_dropped(now_ms);
            return false;
        }
        let own = self.tenant_bytes.entry(tenant.clone()).or_default();
        let free = MAX_PENDING_BYTES.saturating_sub(self.pending_bytes + *own);
        let max_bytes = MAX_SELECTOR_BYTES.min(free);
        let selector = Some(Selector::new(terms)).filter(|s| s.size() <= max_bytes);
        let selector = selector.unwrap_or_default();
        let size = selector.size();
        let log = self.pending.entry(tenant.clone()).or_insert_with(|| self.empty.clone());
        log.first_read_ms = log.first_read_ms.or(is_complete.then_some(now_ms));
        if let Some(unsaved) = &mut self.unsaved {
            let change = unsaved.entry(tenant.to_string()).or_insert_with(|| self.empty.clone());
            change.first_read_ms = log.first_read_ms;
            change.last_used.insert(selector.clone(), now_ms);
            self.file_bytes += size;
        }
        if log.last_used.insert(selector, now_ms).is_none() {
            self.pending_bytes += size;
            *own += size;
        }
        self.limit_file_size();
        true
    }

    /// Returns the update that adds all pending selectors to the local file. Call
    /// [`Self::invalidate_file`] if the update may not have been applied.
    pub(super) fn take_update(&mut self) -> Update {
        if let Some(unsaved) = self.unsaved.replace(PendingLogs::new()) {
            return Update::Append(unsaved);
        }
        self.file_bytes = self.pending_bytes;
        Update::Replace(
            self.pending.iter().map(|(id, log)| (id.to_string(), log.clone())).collect(),
        )
    }

    /// Makes the next update replace the local file.
    pub(super) fn invalidate_file(&mut self) {
        self.unsaved = None;
    }

    /// Replaces the local file once most of it is obsolete. A replacement then writes less than the
    /// changes that caused it.
    fn limit_file_size(&mut self) {
        if self.file_bytes > 2 * self.pending_bytes {
            self.invalidate_file();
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
        let is_stored =
            |selector: &Selector, time: &mut i64| stored.last_used.get(selector) == Some(time);
        let removed = log.last_used.extract_if(.., is_stored);
        let freed: usize = removed.map(|(selector, _)| selector.size()).sum();
        self.pending_bytes -= freed;
        self.tenant_bytes.entry(tenant.clone()).and_modify(|own| *own -= freed);
        if log.last_used.is_empty() {
            self.tenant_bytes.remove(tenant);
            self.pending.remove(tenant);
        }
        self.limit_file_size();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_selectors_end_only_the_observation_of_their_tenant() {
        let [noisy, quiet] = ["noisy", "quiet"].map(|name| TenantId::new(name).unwrap());
        let mut recorder = Recorder::new(1, Some(PendingLogs::new()));
        for n in 0..1000 {
            recorder.record(&noisy, &[("pod", "=", &format!("{n:10000}"))], 1, true);
        }
        recorder.record(&quiet, &[("pod", "=", &format!("{:10000}", 0))], 1, true);
        let observed = [noisy, quiet].map(|tenant| recorder.pending(&tenant).observed_since());
        assert_eq!(observed, [Some(PERIOD_MS), Some(1)]);
    }
}
