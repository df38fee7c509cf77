//! A rule group that this node evaluates, and its in-memory state.

mod backfill;
mod evaluation;
mod lifecycle;
mod results;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use varve_bucket::Bucket;
use varve_model::{LabelSet, Labels};
use varve_runtime::{Clock, RateLimitedLog};

use crate::metrics::Metrics;
use crate::rules::{ForEachValue, Group, Rule};
use crate::storage::Storage;
use crate::{PausedClusters, state};
use varve_alerting::Notifier;
use varve_alerting::alerts::{self, Alerts};

/// The dependencies and settings shared by all groups. Durations are in milliseconds.
pub(crate) struct Shared {
    pub(crate) storage: Storage,
    pub(crate) bucket: Bucket,
    pub(crate) notifier: Arc<Notifier>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) permits: Semaphore,
    pub(crate) failure_log: RateLimitedLog,
    pub(crate) paused_clusters: PausedClusters,
    pub(crate) external_labels: Labels,
    pub(crate) resend_delay: i64,
    pub(crate) catch_up_window: i64,
}

/// The state of a rule between evaluations.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleState {
    /// The series that the last evaluation wrote.
    written: LabelSet,
    pub(crate) alerts: Alerts,
    pub(crate) error: Option<String>,
    /// Start of the last evaluation, in milliseconds since the epoch.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
}

/// The state of a group between evaluations.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupState {
    /// One entry per rule, in rule order.
    pub(crate) rules: Vec<RuleState>,
    /// The last evaluated slot, in milliseconds since the epoch.
    pub(crate) evaluated_ms: i64,
    /// The actual start of the last evaluation.
    pub(crate) started_ms: i64,
    pub(crate) duration: Duration,
    /// Series of deleted rules, which still need staleness markers.
    orphaned_series: LabelSet,
}

/// Evaluates one group and holds its state.
pub(crate) struct GroupRunner {
    shared: Arc<Shared>,
    group: Mutex<Arc<Group>>,
    state: Mutex<GroupState>,
    changed: Notify,
}

impl GroupRunner {
    pub(crate) fn new(shared: Arc<Shared>, group: Arc<Group>) -> Self {
        let rules = group.rules.iter().map(|_| RuleState::default()).collect();
        let state = GroupState { rules, ..GroupState::default() };
        Self { shared, group: Mutex::new(group), state: Mutex::new(state), changed: Notify::new() }
    }

    pub(crate) fn group(&self) -> Arc<Group> {
        Arc::clone(&self.group.lock())
    }

    pub(crate) fn state(&self) -> GroupState {
        self.state.lock().clone()
    }

    /// Replaces the group's definition.
    ///
    /// Unchanged rules keep their state. Alerts of deleted rules are resolved immediately, and
    /// their series are marked stale by the next evaluation.
    pub(crate) fn replace(&self, group: Arc<Group>) {
        let old = std::mem::replace(&mut *self.group.lock(), Arc::clone(&group));
        let mut state = self.state.lock();
        let mut unmatched: Vec<(String, RuleState)> =
            old.rules.iter().map(Rule::identity).zip(state.rules.drain(..)).collect();
        for rule in &group.rules {
            let same = unmatched.iter().position(|(identity, _)| *identity == rule.identity());
            state.rules.push(same.map(|at| unmatched.remove(at).1).unwrap_or_default());
        }
        let now = self.shared.clock.now_ms();
        for (_, mut rule) in unmatched {
            state.orphaned_series.extend(rule.written.drain());
            alerts::resolve_all(&mut rule.alerts, now);
            self.send_alerts(&group, "", &mut rule.alerts, now);
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Cleans up after the group was deleted: resolves its alerts, marks its series stale, and
    /// deletes its saved state.
    pub(crate) async fn clean_up(&self) {
        let (group, now) = (self.group(), self.shared.clock.now_ms());
        let mut written = std::mem::take(&mut self.state.lock().orphaned_series);
        for rule in &mut self.state.lock().rules {
            written.extend(rule.written.drain());
            alerts::resolve_all(&mut rule.alerts, now);
            self.send_alerts(&group, "", &mut rule.alerts, now);
        }
        let markers = written.into_iter().map(|labels| (labels, None));
        let tenant = &group.key.tenant;
        if let Err(error) = self.shared.storage.write(tenant, markers, now - group.offset).await {
            tracing::warn!(group = group.key.name, %error, "failed to write staleness markers for deleted group");
        }
        if let Err(error) = state::delete(&self.shared.bucket, &group.key).await {
            tracing::warn!(group = group.key.name, %error, "failed to delete the state of deleted group");
        }
    }

    /// Sends the alerts that are due.
    fn send_alerts(&self, group: &Group, expr: &str, alerts: &mut Alerts, at: i64) {
        let timing = (group.interval, self.shared.resend_delay);
        self.shared.notifier.send_due(alerts.values_mut(), at, timing, expr);
    }

    /// Returns whether evaluation is paused because the group's `for_each` cluster has no recent
    /// samples. If the group were evaluated, its rules would treat all series of that cluster as
    /// absent.
    fn is_paused(&self, group: &Group) -> bool {
        let Some(ForEachValue { label, value }) = &group.key.each else { return false };
        let cluster = (group.key.tenant.clone(), value.clone());
        let paused = self.shared.paused_clusters.borrow();
        label == "cluster" && paused.as_ref().is_some_and(|paused| paused.contains(&cluster))
    }
}
