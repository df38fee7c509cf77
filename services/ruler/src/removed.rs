//! Ends the alerts and series of deleted groups and removed rules.
//!
//! A deleted group is found from its saved state, so it may have been deleted while no ruler was
//! running. Its state is kept until its series and alerts have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use varve_model::{LabelSet, Labels, TenantId};

use crate::Ruler;
use crate::discovery::Groups;
use crate::for_each::CLUSTER_LABEL;
use crate::rules::{GroupKey, Sources};
use crate::state::{self, SavedState};

/// Minimum time between the removal of a rule and the resolution of its alerts. It lets all rulers
/// notice if the rule has only moved.
const MIN_REMOVAL_DELAY_MS: i64 = 10_000;
/// Time after which a round leaves the series of further groups to the next round. A round delays the
/// loading of rules.
const MAX_MARKER_TIME_MS: i64 = 10_000;

/// The deleted groups that this node is ending, by ID.
pub(crate) type DeletedGroups = BTreeMap<String, DeletedGroup>;

#[derive(Default)]
pub(crate) struct DeletedGroup {
    /// The time at which this node noticed the deletion.
    since_ms: i64,
    has_ended_series: bool,
    has_resolved_alerts: bool,
    /// The tenants that the group has read, if its definition is known.
    sources: Option<Sources>,
}

impl DeletedGroup {
    /// Returns the time of the deletion. If this node has not seen the group, that is the time at which
    /// the group has stopped and saved its state, unless the group was evaluated after `saved_ms`.
    fn deleted_ms(&self, saved: &SavedState, saved_ms: i64) -> i64 {
        match self.sources.is_none() && saved_ms > saved.evaluated_ms {
            true => saved_ms.min(self.since_ms),
            false => self.since_ms,
        }
    }
}

impl Ruler {
    /// Ends the groups that have a saved state but are not in `groups`, and resolves the alerts of
    /// removed rules.
    ///
    /// A group that is not in `previous` either counts as deleted only if `is_complete`, because a
    /// source of rules that fails to load has no groups.
    pub(crate) async fn end_removed(
        &self,
        deleted: &mut DeletedGroups,
        (groups, is_complete): (&Groups, bool),
        previous: &Groups,
    ) {
        let (shared, now) = (&self.shared, self.shared.clock.now_ms());
        let existing: BTreeSet<String> = groups.keys().map(GroupKey::id).collect();
        let mut add = |id, sources| {
            let group = DeletedGroup { since_ms: now, sources, ..Default::default() };
            deleted.entry(id).or_insert(group);
        };
        for (key, group) in previous.iter().filter(|(key, _)| !groups.contains_key(key)) {
            add(key.id(), Some(Sources::clone(&group.sources)));
        }
        if is_complete {
            shared.saved_ids(&existing).into_iter().for_each(|id| add(id, None));
        }
        let Some(rulers) = shared.store.rulers().filter(|rulers| rulers.is_current) else { return };
        deleted.retain(|id, _| !existing.contains(id) && rulers.members.owns(id));

        let until_ms = now - shared.config.resend_delay.as_ms().max(MIN_REMOVAL_DELAY_MS);
        let mut active = ActiveAlerts { ruler: self, by_tenant: BTreeMap::new() };
        let mut finished = Vec::new();
        for (id, group) in &mut *deleted {
            let Some(key) = GroupKey::from_id(id) else { continue };
            let mut saved = shared.saved_state(id);
            if !shared.tenants.deleted.is_purged(&key.tenant) {
                // A `for_each` value may return with a backlog. Clusters are kept without samples.
                let may_return = key.each.as_ref().is_some_and(|each| each.label != CLUSTER_LABEL);
                let sources = group.sources.as_deref().unwrap_or(slice::from_ref(&key.tenant));
                if may_return && sources.iter().any(|source| shared.is_recovering(source)) {
                    group.since_ms = now;
                    continue;
                }
                let deleted_ms = group.deleted_ms(&saved, shared.store.version(&state::name(id)));
                let has_time = shared.clock.now_ms() - now < MAX_MARKER_TIME_MS;
                group.has_ended_series = group.has_ended_series
                    || (has_time && shared.end_series_of(&key, &saved, deleted_ms).await);
                if saved.has_active_alerts() && !group.has_resolved_alerts {
                    if group.since_ms > until_ms {
                        continue;
                    }
                    let Some(active) = active.of(&key.tenant).await else { continue };
                    shared.resolve(&key.tenant, saved.take_rules(), active);
                    group.has_resolved_alerts = true;
                }
                if !group.has_ended_series {
                    continue;
                }
            }
            shared.store.delete(&state::name(id));
            finished.push(id.clone());
        }
        deleted.retain(|id, _| !finished.contains(id));

        for runner in self.supervisor.runners() {
            if runner.has_removed_alerts(until_ms)
                && let Some(active) = active.of(&runner.group().key.tenant).await
            {
                runner.resolve_removed_alerts(until_ms, active);
            }
        }
    }
}

/// The active alerts of all rulers, fetched once per tenant.
struct ActiveAlerts<'a> {
    ruler: &'a Ruler,
    by_tenant: BTreeMap<TenantId, Option<LabelSet>>,
}

impl ActiveAlerts<'_> {
    async fn of(&mut self, tenant: &TenantId) -> Option<&LabelSet> {
        if !self.by_tenant.contains_key(tenant) {
            let groups = self.ruler.all_groups(tenant).await.inspect_err(|error| {
                tracing::warn!(%tenant, %error, "failed to resolve the alerts of removed rules, retrying");
            });
            let labels = groups.ok().map(|groups| {
                let alerts = groups.iter().flat_map(|group| &group.rules).flat_map(|r| &r.alerts);
                alerts.filter_map(|alert| Labels::from_pairs(&alert.labels).ok()).collect()
            });
            self.by_tenant.insert(tenant.clone(), labels);
        }
        self.by_tenant[tenant].as_ref()
    }
}
