//! A rule group that this node evaluates.

mod adoption;
mod alert_quota;
mod catch_up;
mod cycle_cache;
mod evaluation;
mod failure;
mod last_output;
mod lifecycle;
mod notification;
mod output_quota;
mod persistence;
mod results;
mod staleness;
mod state;
mod waiting;

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use varve_alerting::AlertSink;
use varve_bucket::Bucket;
use varve_model::Labels;
use varve_ruler_state::StateStore;
use varve_runtime::memory::MemoryPool;
use varve_runtime::{Clock, FairSemaphore, RateLimitedLog};
use varve_service::{InactiveClusters, Progress, TenantRegistry};

use crate::checkpoint::Checkpoints;
use crate::discovery::Groups;
use crate::duplicates::DuplicateCheck;
use crate::limits::RuleLimitsFn;
use crate::metrics::Metrics;
use crate::missing_results::MissingResults;
use crate::rules::{Group, GroupKey, MetadataFeatures, Rule};
use crate::storage::Storage;
use adoption::StateCache;
pub(crate) use alert_quota::AlertQuota;
use alert_quota::GroupShare;
use cycle_cache::CycleCache;
pub(crate) use last_output::LastOutput;
use persistence::LastSave;
pub(crate) use results::alert_samples;
pub(crate) use state::{GroupState, RuleState};
pub(crate) use waiting::{Cause, Wait};

/// The dependencies and settings shared by all groups. Durations are in milliseconds.
pub(crate) struct Shared {
    pub(crate) storage: Storage,
    pub(crate) bucket: Bucket,
    pub(crate) store: Arc<StateStore>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) alerts: Arc<dyn AlertSink>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) permits: Arc<FairSemaphore>,
    pub(crate) failure_log: RateLimitedLog,
    pub(crate) inactive_clusters: watch::Receiver<Option<InactiveClusters>>,
    pub(crate) progress: watch::Receiver<Option<Arc<Progress>>>,
    /// A signal that requests an early update of `progress`.
    pub(crate) progress_wanted: Arc<Notify>,
    pub(crate) tenants: Arc<TenantRegistry>,
    pub(crate) limits: RuleLimitsFn,
    pub(crate) alert_quota: Arc<AlertQuota>,
    /// The pool of `ruler.max_output_memory`.
    pub(crate) output_memory: MemoryPool,
    /// The groups of all rulers.
    pub(crate) groups: Mutex<Arc<Groups>>,
    /// Whether the progress of the senders and the current `for_each` values are known. Until then,
    /// groups only resend their alerts.
    pub(crate) is_ready: watch::Sender<bool>,
    pub(crate) state_cache: Mutex<StateCache>,
    pub(crate) cycle_cache: Mutex<CycleCache>,
    pub(crate) external_labels: Labels,
    pub(crate) external_url: String,
    pub(crate) metadata_features: MetadataFeatures,
    pub(crate) resend_delay: i64,
    pub(crate) catch_up_window: i64,
    /// The value of `ruler.max_sender_wait`.
    pub(crate) max_wait: i64,
}

impl Shared {
    pub(crate) fn groups(&self) -> Arc<Groups> {
        Arc::clone(&self.groups.lock())
    }

    /// Waits until groups may be evaluated.
    pub(crate) async fn ready(&self) {
        let _ = self.is_ready.subscribe().wait_for(|is_ready| *is_ready).await;
    }

    /// Returns whether another group with the tenant and `for_each` value of `key` has a matching
    /// rule.
    fn other_group_has_rule(&self, key: &GroupKey, matches: impl Fn(&Rule) -> bool) -> bool {
        let groups = self.groups();
        let others =
            groups.values().filter(|group| group.key.has_scope_of(key) && group.key != *key);
        others.flat_map(|group| &group.rules).any(matches)
    }
}

/// The groups that a group reads from, and the set of all groups from which they were selected.
type InputGroups = (Weak<Groups>, Arc<[Arc<Group>]>);

/// Evaluates one group and holds its state.
pub(crate) struct GroupRunner {
    shared: Arc<Shared>,
    /// The term of the majority view in which the state was restored.
    pub(crate) term: u64,
    /// The latest definition. The group's task applies it to `state` between evaluations.
    group: Mutex<Arc<Group>>,
    changed: Notify,
    state: Mutex<GroupState>,
    /// The group's part of the alert limits. It is locked after `state`.
    alert_share: Mutex<GroupShare>,
    /// The results that are not caught up yet. This field is locked after `state`.
    missing: Mutex<MissingResults>,
    last_save: Mutex<LastSave>,
    wait: Mutex<Option<Wait>>,
    input_groups: Mutex<InputGroups>,
    /// The end of the last interruption, in milliseconds since the epoch.
    interrupted_until_ms: Mutex<i64>,
    pub(crate) duplicates: Mutex<DuplicateCheck>,
}

impl GroupRunner {
    /// Creates a runner that continues from the state of the group's previous owner.
    pub(crate) fn restore(shared: &Arc<Shared>, group: &Arc<Group>, term: u64) -> Self {
        let (last_save, state) = (LastSave::load(shared, group), shared.load_state(group));
        let position = shared.checkpoints.latest(&group.key.id()).unwrap_or_default();
        let runner = Self {
            shared: Arc::clone(shared),
            term,
            group: Mutex::new(Arc::clone(group)),
            changed: Notify::new(),
            missing: Mutex::new(position.missing),
            last_save: Mutex::new(last_save),
            alert_share: Mutex::new(GroupShare::new(&shared.alert_quota, &state)),
            state: Mutex::new(state),
            wait: Mutex::default(),
            input_groups: Mutex::default(),
            interrupted_until_ms: Mutex::default(),
            duplicates: Mutex::default(),
        };
        runner.report_position(runner.first_slot());
        runner
    }

    pub(crate) fn group(&self) -> Arc<Group> {
        Arc::clone(&self.group.lock())
    }

    fn state(&self) -> GroupState {
        self.state.lock().clone()
    }

    /// Returns the state under the latest definition.
    pub(crate) fn current_state(&self) -> GroupState {
        let mut state = self.state();
        state.switch_to(&self.group(), self.shared.clock.now_ms());
        state
    }

    /// Returns the name and the error of each rule that has reached a limit on alerts.
    pub(crate) fn limited_rules(&self) -> Vec<(String, String)> {
        let state = self.state.lock();
        let limited = state.group.rules.iter().zip(&state.rules).filter(|(_, at)| at.is_limited);
        limited.filter_map(|(rule, at)| Some((rule.name.clone(), at.error.clone()?))).collect()
    }

    /// Replaces the group's definition. An evaluation in progress finishes with the old one.
    pub(crate) fn replace(&self, group: &Arc<Group>) {
        let previous = std::mem::replace(&mut *self.group.lock(), Arc::clone(group));
        if !Arc::ptr_eq(&previous, group) {
            self.changed.notify_one();
        }
    }
}
