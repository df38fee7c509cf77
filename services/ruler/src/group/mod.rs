//! A rule group that this node evaluates.

mod adoption;
mod catch_up;
mod evaluation;
mod lifecycle;
mod removal;
mod results;
mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use varve_alerting::Notifier;
use varve_alerting::alerts::Alert;
use varve_bucket::Bucket;
use varve_model::Labels;
use varve_runtime::{Clock, RateLimitedLog};
use varve_service::{InactiveClusters, TenantRegistry};

use crate::discovery::Groups;
use crate::for_each::CLUSTER_LABEL;
use crate::metrics::Metrics;
use crate::rules::{ForEachValue, Group, GroupKey, MetadataFeatures, Rule};
use crate::state::SavedState;
use crate::storage::Storage;
pub(crate) use adoption::SearchCache;
pub(crate) use results::alert_samples;
pub(crate) use state::{GroupState, RuleState};

/// The dependencies and settings shared by all groups. Durations are in milliseconds.
pub(crate) struct Shared {
    pub(crate) storage: Storage,
    pub(crate) bucket: Bucket,
    pub(crate) notifier: Arc<Notifier>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) permits: Semaphore,
    pub(crate) failure_log: RateLimitedLog,
    pub(crate) inactive_clusters: watch::Receiver<Option<InactiveClusters>>,
    pub(crate) tenants: Arc<TenantRegistry>,
    /// The groups of all rulers, or `None` before the first discovery.
    pub(crate) groups: watch::Sender<Option<Arc<Groups>>>,
    pub(crate) search_cache: tokio::sync::Mutex<SearchCache>,
    pub(crate) external_labels: Labels,
    pub(crate) metadata_features: MetadataFeatures,
    pub(crate) resend_delay: i64,
    pub(crate) catch_up_window: i64,
}

impl Shared {
    /// Returns whether any group with the tenant and `for_each` value of `key` has a matching rule.
    fn has_rule(&self, key: &GroupKey, matches: impl Fn(&Rule) -> bool) -> bool {
        let groups = self.groups.borrow().clone().unwrap_or_default();
        let in_scope = groups.values().filter(|group| group.key.has_scope_of(key));
        in_scope.flat_map(|group| &group.rules).any(matches)
    }
}

/// Evaluates one group and holds its state.
pub(crate) struct GroupRunner {
    shared: Arc<Shared>,
    /// The latest definition. The group's task applies it to `state` between evaluations.
    group: Mutex<Arc<Group>>,
    state: Mutex<GroupState>,
    is_restored: AtomicBool,
    changed: Notify,
}

impl GroupRunner {
    pub(crate) fn new(shared: Arc<Shared>, group: Arc<Group>) -> Self {
        let now = shared.clock.now_ms();
        Self {
            shared,
            state: Mutex::new(GroupState::new(Arc::clone(&group), SavedState::default(), now)),
            group: Mutex::new(group),
            is_restored: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    pub(crate) fn group(&self) -> Arc<Group> {
        Arc::clone(&self.group.lock())
    }

    fn state(&self) -> GroupState {
        self.state.lock().clone()
    }

    /// Returns the state under the latest definition, or `None` until the saved state is restored.
    pub(crate) fn current_state(&self) -> Option<GroupState> {
        let mut state = self.is_restored.load(Ordering::Acquire).then(|| self.state())?;
        state.switch_to(&self.group(), self.shared.clock.now_ms());
        Some(state)
    }

    /// Replaces the group's definition. An evaluation in progress finishes with the old one.
    pub(crate) fn replace(&self, group: Arc<Group>) {
        *self.group.lock() = group;
        self.changed.notify_one();
    }

    /// Sends the alerts of rule `i` that are due.
    ///
    /// Alertmanager identifies alerts only by their labels. A resolved alert is therefore withheld
    /// while another rule of the group fires an alert with the same labels.
    fn send_alerts(&self, state: &mut GroupState, i: usize, at: i64) {
        let mut alerts = std::mem::take(&mut state.rules[i].alerts);
        let fires_elsewhere = |alert: &Alert| {
            let mut others = state.rules.iter().filter_map(|rule| rule.alerts.get(&alert.labels));
            others.any(Alert::is_firing)
        };
        let due = alerts.values_mut().filter(|alert| alert.is_active() || !fires_elsewhere(alert));
        let timing = (state.group.interval, self.shared.resend_delay);
        let tenant = state.group.key.tenant.as_str();
        self.shared.notifier.send_due(tenant, due, at, timing, &state.group.rules[i].expr);
        state.rules[i].alerts = alerts;
    }

    /// Returns whether evaluation is paused because the group's `for_each` cluster has no recent
    /// samples. If the group were evaluated, its rules would treat all series of that cluster as
    /// absent.
    fn is_paused(&self) -> bool {
        let GroupKey { tenant, each, .. } = &self.group().key;
        let Some(ForEachValue { label, value }) = each else { return false };
        let cluster = (tenant.clone(), value.clone());
        let inactive = self.shared.inactive_clusters.borrow();
        label == CLUSTER_LABEL && inactive.as_ref().is_some_and(|all| all.stale.contains(&cluster))
    }
}
