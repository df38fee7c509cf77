//! The input of a group, and the reports about rules that are behind.

use std::sync::{Arc, Weak};

use varve_model::TenantId;

use super::{GroupRunner, Shared};
use crate::late::{Cause, InputGroups, LateInput, Wait};
use crate::rules::{Group, RuleGraph};

/// The input groups of one group, and the version of the graph from which they were selected.
#[derive(Default)]
pub(super) struct CachedInputs {
    graph: Weak<RuleGraph>,
    groups: InputGroups,
}

impl Shared {
    /// Returns whether a sender of the tenant is delivering its backlog after an outage of Varve.
    pub(crate) fn is_recovering(&self, tenant: &TenantId) -> bool {
        let progress = self.progress();
        let mut senders = progress.tenants.get(tenant).into_iter().flat_map(|of| &of.senders);
        senders.any(|sender| sender.recovery_until_ms > 0)
    }
}

impl GroupRunner {
    /// Returns the senders and rules that are behind now, and from which `group` can read.
    pub(super) fn late_input<'a>(&'a self, group: &'a Group) -> LateInput<'a> {
        let (graph, mut cached) = (self.shared.graph(), self.input_groups.lock());
        if !std::ptr::eq(cached.graph.as_ptr(), Arc::as_ptr(&graph)) {
            let inputs = graph.groups.get(&group.key).map(|own| graph.input_groups(own));
            let with_id = |input: Arc<Group>| (Arc::clone(&input), input.key.id());
            let groups = inputs.into_iter().flatten().map(with_id).collect();
            *cached = CachedInputs { graph: Arc::downgrade(&graph), groups };
        }
        LateInput::new(&self.shared, group, (graph, &cached.groups))
    }

    /// Returns the input of the rule that has waited longest, with the slot that waits. A wait for
    /// another rule is secondary.
    pub(crate) fn wait(&self) -> Option<(Wait, i64)> {
        let state = self.state.lock();
        let waits = state.rules.iter().filter_map(|rule| Some((rule.wait()?, rule.next_ms)));
        let first = waits.min_by_key(|(wait, slot)| (wait.cause == Cause::Group, *slot));
        first.map(|(wait, slot)| (wait.clone(), slot))
    }

    /// Returns by how many milliseconds the oldest evaluation that has yet to run is overdue.
    pub(crate) fn delay_ms(&self) -> i64 {
        (self.shared.clock.now_ms() - self.state.lock().first_missing_slot()).max(0)
    }
}
