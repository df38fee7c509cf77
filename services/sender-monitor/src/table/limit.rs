//! Limits the senders that the table keeps for each tenant (`max_senders`) and in total.
//!
//! At the limit, a new sender can replace a sender that wrote only briefly and is down, or a silent
//! replica whose server has another replica. Other senders stay, and so do their alerts.

use std::collections::{BTreeMap, BTreeSet};

use varve_service::SenderCapacity;
use varve_wire::v1;

use super::{Sender, SenderId, SenderTable};
use crate::rpc::Poll;

/// Returns the problem of a tenant that has more than `limit` senders.
fn problem(tenant: &str, limit: usize, max_senders: usize) -> v1::ClusterProblem {
    let cause = if limit < max_senders { "its share of the memory limit" } else { "max_senders" };
    v1::ClusterProblem {
        summary: format!(
            "tenant {tenant} has had more than {limit} senders ({cause}) in the last seven days"
        ),
        impact: "the newest senders are not monitored".to_owned(),
        remedy:
            "check the Senders page for changing cluster, prometheus or replica labels, remove \
                 decommissioned senders, or raise the limit"
                .to_owned(),
        group: "tenants have too many senders".to_owned(),
        ..v1::ClusterProblem::default()
    }
}

impl SenderTable {
    /// Makes space for the new senders of a poll, and removes those that do not fit from the poll.
    /// Returns a problem for each tenant that has active senders that do not fit.
    pub(crate) fn apply_limit(
        &mut self,
        poll: &mut Poll,
        now: i64,
        capacity: SenderCapacity,
        limit_of: impl Fn(&str) -> usize,
    ) -> Vec<v1::ClusterProblem> {
        // The new senders by tenant, each with whether it is still writing.
        let mut new = BTreeMap::<String, BTreeMap<SenderId, bool>>::new();
        for sender in poll.reports.iter().flat_map(|(_, report)| &report.senders) {
            let id = SenderId::new(sender);
            if !self.senders.contains_key(&id) && !self.is_forgotten(&id, sender.seen_ms) {
                let is_active = new.entry(id.tenant.clone()).or_default().entry(id).or_default();
                *is_active |= now - sender.seen_ms <= self.timing.down_after;
            }
        }
        let (mut refused, mut full, mut admitted) = (BTreeSet::new(), Vec::new(), 0);
        for (tenant, new) in new {
            let share =
                capacity.limit(self.senders_of(&tenant).count(), self.senders.len() + admitted);
            let limit = limit_of(&tenant).min(share);
            let (left_over, replaced) = self.admit(&tenant, &new, limit);
            admitted += new.len() - left_over.len();
            if left_over.iter().any(|id| new[*id]) {
                full.push(problem(&tenant, limit, limit_of(&tenant)));
            }
            refused.extend(left_over.into_iter().cloned().chain(replaced));
        }
        if !refused.is_empty() {
            for (_, report) in &mut poll.reports {
                report.senders.retain(|sender| !refused.contains(&SenderId::new(sender)));
            }
        }
        full
    }

    /// Makes space for the `new` senders of one tenant. Returns the new senders that do not fit, and
    /// the senders that were replaced.
    fn admit<'a>(
        &mut self,
        tenant: &str,
        new: &'a BTreeMap<SenderId, bool>,
        limit: usize,
    ) -> (Vec<&'a SenderId>, Vec<SenderId>) {
        let tracked: Vec<_> = self.senders_of(tenant).collect();
        let free = limit.saturating_sub(tracked.len());
        if new.len() <= free {
            return (Vec::new(), Vec::new());
        }
        // A successor must replace a replica before that replica raises `SenderDown`.
        let is_silent =
            |sender: &Sender| self.observed_ms - sender.seen_ms > self.timing.down_after / 2;
        let servers: BTreeSet<_> = tracked.iter().map(|(id, _)| id.server()).collect();
        let running = tracked.iter().filter(|(_, sender)| !is_silent(sender));
        let running: BTreeSet<_> = running.map(|(id, _)| id.server()).collect();
        // A new replica of a tracked server comes first, because the server would appear to be down.
        let mut queue: Vec<&SenderId> = new.keys().collect();
        queue.sort_by_key(|id| (!new[*id], !servers.contains(&id.server())));
        let active = queue.iter().take_while(|id| new[**id]).count();
        let restarted = queue[..active].iter().map(|id| id.server());
        let restarted: BTreeSet<_> = restarted.filter(|server| servers.contains(server)).collect();

        let mut replaceable = tracked;
        replaceable.retain(|(id, sender)| {
            let has_successor = running.contains(&id.server()) || restarted.contains(&id.server());
            (has_successor && is_silent(sender))
                || (!sender.is_long_lived() && self.is_down(sender))
        });
        replaceable.sort_by_key(|(id, sender)| (!restarted.contains(&id.server()), sender.seen_ms));
        replaceable.truncate(active.saturating_sub(free));
        let replaced: Vec<SenderId> = replaceable.into_iter().map(|(id, _)| id.clone()).collect();
        for id in &replaced {
            self.senders.remove(id);
        }
        (queue.split_off(free + replaced.len()), replaced)
    }
}
