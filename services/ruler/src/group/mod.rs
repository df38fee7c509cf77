//! A rule group that this node evaluates.

mod adoption;
mod alert_quota;
mod evaluation;
mod last_output;
mod lifecycle;
mod notification;
mod outcome;
mod output_quota;
mod persistence;
mod removed_series;
mod repeat;
mod results;
mod rule_state;
mod staleness;
mod state;
mod update;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use varve_alerting::AlertSink;
use varve_bucket::Bucket;
use varve_model::Labels;
use varve_ruler_state::StateStore;
use varve_runtime::memory::MemoryPool;
use varve_runtime::{Clock, FairSemaphore, RateLimitedLog};
use varve_service::{MemberLabel, Progress, TenantRegistry};

use crate::Config;
use crate::checkpoint::Checkpoints;
use crate::discovery::Groups;
use crate::duplicates::DuplicateCheck;
use crate::limits::RuleLimitsFn;
use crate::metrics::Metrics;
use crate::rules::{Group, GroupConfig, GroupKey, MetadataFeatures, Rule, RuleGraph};
use crate::storage::Storage;
use adoption::StateCache;
pub(crate) use alert_quota::AlertQuota;
use alert_quota::GroupShare;
pub(crate) use last_output::LastOutput;
use persistence::LastSave;
pub(crate) use results::{alert_samples, limit_alerts};
pub(crate) use rule_state::RuleState;
pub(crate) use state::GroupState;

/// The dependencies and settings shared by all groups. Durations are in milliseconds.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) storage: Storage,
    pub(crate) bucket: Bucket,
    pub(crate) store: Arc<StateStore>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) alerts: Arc<dyn AlertSink>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) permits: Arc<FairSemaphore>,
    /// The concurrency limit of repeated evaluations, which take no permits from live ones.
    pub(crate) repeat_permits: Arc<FairSemaphore>,
    pub(crate) failure_log: RateLimitedLog,
    pub(crate) progress: watch::Receiver<Option<Arc<Progress>>>,
    pub(crate) tenants: Arc<TenantRegistry>,
    pub(crate) limits: RuleLimitsFn,
    pub(crate) alert_quota: Arc<AlertQuota>,
    /// The pool of `ruler.max_output_memory`.
    pub(crate) output_memory: MemoryPool,
    /// The groups of all rulers.
    pub(crate) graph: Mutex<Arc<RuleGraph>>,
    /// Whether the progress of the senders and the current `for_each` values are known. Until then,
    /// groups only resend their alerts.
    pub(crate) is_ready: watch::Sender<bool>,
    pub(crate) state_cache: Mutex<StateCache>,
    /// The name and this cluster's value of `federation.label`.
    pub(crate) federation_label: MemberLabel,
    pub(crate) external_labels: Labels,
    pub(crate) external_url: String,
    pub(crate) metadata_features: MetadataFeatures,
    pub(crate) catch_up_window: i64,
    /// The value of `ruler.max_sender_wait`.
    pub(crate) max_wait: i64,
    /// The value of `ruler.sender_down_after`.
    pub(crate) down_after: i64,
}

impl Shared {
    /// Compiles a group with this ruler's settings; see [`Group::new`].
    pub(crate) fn compile(&self, key: GroupKey, config: &GroupConfig) -> Result<Group, String> {
        // A large group must not occupy an async worker.
        varve_runtime::block_in_place(|| {
            Group::new(key, config, &self.config, &self.storage.parse_options())
        })
    }

    pub(crate) fn groups(&self) -> Arc<Groups> {
        Arc::clone(&self.graph.lock().groups)
    }

    pub(crate) fn graph(&self) -> Arc<RuleGraph> {
        Arc::clone(&self.graph.lock())
    }

    pub(crate) fn progress(&self) -> Arc<Progress> {
        self.progress.borrow().clone().unwrap_or_default()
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
    last_save: Mutex<LastSave>,
    /// Whether the published position has no rule that is behind or refused.
    is_reported_healthy: AtomicBool,
    /// A signal that a rule may have slots to repeat.
    repeat_wanted: Notify,
    /// A signal that a slot was repeated.
    repeated: Notify,
    pub(crate) duplicates: Mutex<DuplicateCheck>,
}

impl GroupRunner {
    /// Creates a runner that continues from the state of the group's previous owner.
    pub(crate) fn restore(shared: &Arc<Shared>, group: &Arc<Group>, term: u64) -> Self {
        let (last_save, mut state) = (LastSave::load(shared, group), shared.load_state(group));
        state.mark_interrupted(shared.clock.now_ms(), shared.max_wait);
        state.incomplete =
            shared.checkpoints.latest(&group.key.id()).unwrap_or_default().incomplete;
        let runner = Self {
            shared: Arc::clone(shared),
            term,
            group: Mutex::new(Arc::clone(group)),
            changed: Notify::new(),
            last_save: Mutex::new(last_save),
            alert_share: Mutex::new(GroupShare::new(&shared.alert_quota, &state)),
            state: Mutex::new(state),
            is_reported_healthy: AtomicBool::new(false),
            repeat_wanted: Notify::new(),
            repeated: Notify::new(),
            duplicates: Mutex::default(),
        };
        // The new position would make the discarded alerts appear recent.
        if shared.is_outdated(&group.key.id()) {
            runner.save(true);
        }
        runner.report_position();
        runner
    }

    pub(crate) fn group(&self) -> Arc<Group> {
        Arc::clone(&self.group.lock())
    }

    /// Calls `work` with the live state of rule `i`, or with the copy for repeated evaluations.
    fn with_rule<T>(&self, i: usize, is_live: bool, work: impl FnOnce(&mut RuleState) -> T) -> T {
        let rule = &mut self.state.lock().rules[i];
        match &mut rule.repeat {
            Some(repeat) if !is_live => work(&mut repeat.state),
            _ => work(rule),
        }
    }

    /// Returns the state under the latest definition.
    pub(crate) fn current_state(&self) -> GroupState {
        let mut state = self.state.lock().clone();
        state.switch_to(&self.group(), self.shared.clock.now_ms());
        state
    }

    /// Replaces the group's definition. An evaluation in progress finishes with the old one.
    pub(crate) fn replace(&self, group: &Arc<Group>) {
        let previous = std::mem::replace(&mut *self.group.lock(), Arc::clone(group));
        if !Arc::ptr_eq(&previous, group) {
            self.changed.notify_one();
        }
    }
}
