//! Sends, resends and resolves the alerts of a group.

use varve_alerting::alerts::{self, Alert};
use varve_model::{LabelSet, TenantId};

use super::{GroupRunner, GroupState, Shared};
use crate::rules::Signature;
use crate::state::RuleAlerts;

impl GroupRunner {
    /// Sends the alerts of rule `i` that are due.
    ///
    /// Alertmanager identifies alerts only by their labels. A resolved alert is therefore withheld
    /// while another rule of the group fires an alert with the same labels.
    pub(super) fn send_alerts(&self, state: &mut GroupState, i: usize) {
        // A purged tenant has lost its own Alertmanagers, and its groups are about to stop.
        if self.shared.tenants.deleted.is_purged(&state.group.key.tenant) {
            return;
        }
        let mut alerts = std::mem::take(&mut state.rules[i].alerts);
        let fires_elsewhere = |alert: &Alert| {
            let mut others = state.rules.iter().filter_map(|rule| rule.alerts.get(&alert.labels));
            others.any(|other| {
                let choices = other.has_tenant_label.zip(alert.has_tenant_label);
                other.is_firing() && choices.is_none_or(|(a, b)| a == b)
            })
        };
        let due = alerts.values_mut().filter(|alert| alert.is_active() || !fires_elsewhere(alert));
        let timing = (state.group.interval, self.shared.config.resend_delay.as_ms());
        let (tenant, now) = (state.group.key.tenant.as_str(), self.shared.clock.now_ms());
        self.shared.alerts.send_due(tenant, due, now, timing, &state.group.rules[i].expr);
        state.rules[i].alerts = alerts;
    }

    /// Returns whether the result for the slot `at` may be sent. An evaluation can outlast a network
    /// partition, during which another ruler may have resolved its alerts. A ruler that may have been
    /// replaced therefore sends only recent results that rely on no outdated state.
    pub(super) fn may_notify(&self, at: i64, may_be_outdated: bool) -> bool {
        let (store, group) = (&self.shared.store, self.group());
        let owns = || store.rulers().is_some_and(|rulers| rulers.members.owns(&group.key.id()));
        (!may_be_outdated && self.shared.clock.now_ms() < at + group.interval)
            || (store.is_sole_owner(self.term) && owns())
    }

    /// Resends the alerts that are due, whether or not the group can be evaluated. Does nothing if
    /// another ruler may have taken over the group, because that ruler may have resolved them.
    pub(crate) fn resend_alerts(&self) {
        let has_alerts = self.state.lock().rules.iter().any(|rule| !rule.alerts.is_empty());
        if has_alerts && self.shared.store.is_sole_owner(self.term) {
            let mut state = self.state.lock();
            (0..state.rules.len()).for_each(|i| self.send_alerts(&mut state, i));
        }
    }

    /// Returns whether a rule that was removed at or before `until_ms` still has active alerts.
    pub(crate) fn has_removed_alerts(&self, until_ms: i64) -> bool {
        self.state.lock().removed.iter().any(|rule| rule.removed_ms <= Some(until_ms))
    }

    /// Resolves the alerts of the rules that were removed at or before `until_ms`.
    pub(crate) fn resolve_removed_alerts(&self, until_ms: i64, active: &LabelSet) {
        let is_expired = |rule: &mut RuleAlerts| rule.removed_ms <= Some(until_ms);
        let tenant = self.group().key.tenant.clone();
        self.shared.resolve(&tenant, self.state.lock().removed.extract_if(.., is_expired), active);
    }
}

impl Shared {
    /// Resolves the alerts of rules that no longer exist. Alerts in `active` are continued by another
    /// rule, and are dropped without a notification.
    pub(crate) fn resolve(
        &self,
        tenant: &TenantId,
        rules: impl Iterator<Item = RuleAlerts>,
        active: &LabelSet,
    ) {
        let (now, timing) = (self.clock.now_ms(), (0, self.config.resend_delay.as_ms()));
        for RuleAlerts { signature: Signature { expr, .. }, mut alerts, .. } in rules {
            alerts.retain(|labels, _| !active.contains(labels));
            alerts::resolve_all(&mut alerts, now);
            self.alerts.send_due(tenant.as_str(), alerts.values_mut(), now, timing, &expr);
        }
    }
}
