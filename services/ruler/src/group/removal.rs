//! Ends the alerts and series of removed rules, unless the rules have only moved.

use std::sync::Arc;

use parking_lot::Mutex;
use varve_alerting::alerts;
use varve_model::{LabelSet, Labels};
use varve_service::OutputSample;

use super::{GroupRunner, GroupState};
use crate::state::{self, RuleAlerts};

impl GroupRunner {
    /// Removes all rules of a deleted group, and marks their series stale. The group's task must
    /// have stopped.
    pub(crate) async fn remove_rules(&self) {
        let now = self.shared.clock.now_ms();
        self.state.lock().assign(&[], now);
        self.mark_orphans_stale(&self.state, now).await;
    }

    /// Returns whether a rule that was removed at or before `until_ms` still has active alerts.
    pub(crate) fn has_removed_alerts(&self, until_ms: i64) -> bool {
        self.state.lock().removed.iter().any(|rule| rule.removed_ms <= Some(until_ms))
    }

    /// Resolves the alerts of the rules that were removed at or before `until_ms`. Alerts in
    /// `active` are continued by another rule, and are dropped without a notification.
    pub(crate) fn resolve_removed_alerts(&self, until_ms: i64, active: &LabelSet) {
        let (now, mut state) = (self.shared.clock.now_ms(), self.state.lock());
        let timing = (state.group.interval, self.shared.resend_delay);
        let tenant = state.group.key.tenant.clone();
        let expired = state.removed.extract_if(.., |rule| rule.removed_ms <= Some(until_ms));
        for RuleAlerts { signature, mut alerts, .. } in expired {
            alerts.retain(|labels, _| !active.contains(labels));
            alerts::resolve_all(&mut alerts, now);
            self.shared.notifier.send_due(
                tenant.as_str(),
                alerts.values_mut(),
                now,
                timing,
                &signature.expr,
            );
        }
    }

    /// Deletes the saved state of a deleted group.
    pub(crate) async fn delete_state(&self) {
        let key = &self.group().key;
        if let Err(error) = state::delete(&self.shared.bucket, key).await {
            tracing::warn!(group = key.name, %error, "failed to delete the state of deleted group");
        }
    }

    /// Writes staleness markers at the slot `at` for the series of removed rules, except for series
    /// that another rule continues.
    pub(super) async fn mark_orphans_stale(&self, state: &Mutex<GroupState>, at: i64) {
        let group = Arc::clone(&state.lock().group);
        let mut orphans = std::mem::take(&mut state.lock().orphaned_series);
        orphans
            .retain(|(old, _)| !self.shared.has_rule(&group.key, |rule| rule.has_output_of(old)));
        let mut stale: LabelSet = orphans.into_iter().flat_map(|(_, series)| series).collect();
        let is_written =
            |labels: &Labels| state.lock().rules.iter().any(|rule| rule.written.contains(labels));
        stale.retain(|labels| !is_written(labels));
        if stale.is_empty() {
            return;
        }
        let markers: Vec<_> =
            stale.into_iter().map(|labels| OutputSample::new(labels, None)).collect();
        let write = self.shared.storage.write(&group.key.tenant, markers, at - group.offset);
        if let Err(error) = write.await {
            tracing::warn!(group = group.key.name, %error, "failed to write staleness markers for deleted rules");
        }
    }
}
