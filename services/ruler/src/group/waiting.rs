//! The reports about rules that are behind.

use varve_model::TenantId;

use super::{GroupRunner, RuleState, Shared};
use crate::late::{Cause, Wait};

impl Shared {
    /// Returns whether a sender of the tenant is delivering its backlog after an outage of Varve.
    pub(crate) fn is_recovering(&self, tenant: &TenantId) -> bool {
        let progress = self.progress();
        let mut senders = progress.tenants.get(tenant).into_iter().flat_map(|of| &of.senders);
        senders.any(|sender| sender.recovery_until_ms > 0)
    }
}

impl GroupRunner {
    /// Returns the input of the rule that has waited longest, with the slot that waits. A wait for
    /// another rule is secondary.
    pub(crate) fn wait(&self) -> Option<(Wait, i64)> {
        let state = self.state.lock();
        let waits = state.rules.iter().filter_map(|rule| Some((rule.wait()?, rule.next_ms)));
        let first = waits.min_by_key(|(wait, slot)| (wait.cause == Cause::Group, *slot));
        first.map(|(wait, slot)| (wait.clone(), slot))
    }

    /// Returns by how many milliseconds the oldest evaluation that has yet to run is overdue. Returns 0
    /// for a tenant with a deletion, whose senders are expected to stop.
    pub(crate) fn delay_ms(&self) -> i64 {
        let state = self.state.lock();
        if self.shared.tenants.deleted.contains(&state.group.key.tenant) {
            return 0;
        }
        let first = |at: &RuleState| at.repeat.as_ref().map_or(at.next_ms, |of| of.slots.start);
        let slot = state.rules.iter().map(first).min().unwrap_or(state.next_ms);
        (self.shared.clock.now_ms() - slot).max(0)
    }
}
