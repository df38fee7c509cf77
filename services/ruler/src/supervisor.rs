//! Keeps one task running for each rule group that this node owns, and resends their alerts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join_all, join3};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use varve_runtime::Watchdog;

use crate::group::{GroupRunner, Shared};
use crate::rules::{Group, GroupKey};

/// Interval between checks for alerts that must be resent, and between exchanges of checkpoints.
const TICK: Duration = Duration::from_secs(1);
/// Interval between checks of whether the rulers or the contact with the majority have changed.
const OWNERSHIP_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a round of resending may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(120);

/// The tasks of the groups that this node evaluates.
pub(crate) struct Supervisor {
    shared: Arc<Shared>,
    tasks: Mutex<BTreeMap<GroupKey, GroupTask>>,
    /// The lock that serializes calls of [`Self::assign`].
    assigning: tokio::sync::Mutex<()>,
    /// Set at shutdown, after which no task starts.
    is_shut_down: AtomicBool,
}

struct GroupTask {
    runner: Arc<GroupRunner>,
    stop: CancellationToken,
    handle: JoinHandle<()>,
}

impl Supervisor {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            tasks: Mutex::default(),
            assigning: tokio::sync::Mutex::default(),
            is_shut_down: AtomicBool::new(false),
        }
    }

    /// Returns the runners of the groups that this node evaluates.
    pub(crate) fn runners(&self) -> Vec<Arc<GroupRunner>> {
        self.tasks.lock().values().map(|task| Arc::clone(&task.runner)).collect()
    }

    /// Starts, updates and stops tasks to match the groups that this node owns.
    ///
    /// A node that is cut off from the majority keeps its groups, but takes over no others. When
    /// contact resumes, all tasks restart, because other rulers may have newer state.
    pub(crate) async fn assign(&self) {
        let _exclusive = self.assigning.lock().await;
        let Some(rulers) = self.shared.store.rulers() else { return };
        let groups = self.shared.groups();
        let is_owned = |key: &GroupKey| groups.contains_key(key) && rulers.members.owns(&key.id());
        // Stop tasks first, so that rules that have moved to a new group find their latest state.
        let is_lost = |key: &GroupKey, task: &mut GroupTask| {
            !is_owned(key) || task.runner.term != rulers.term
        };
        let (lost, tasks): (Vec<_>, Vec<_>) = self.tasks.lock().extract_if(.., is_lost).unzip();
        stop(tasks).await;
        for key in lost.iter().filter(|key| !is_owned(key)) {
            if groups.contains_key(key) {
                self.shared.checkpoints.hand_over(key, self.shared.clock.now_ms());
            } else {
                self.shared.checkpoints.remove(key);
            }
        }

        let mut new = Vec::new();
        for (key, group) in groups.iter().filter(|(key, _)| is_owned(key)) {
            match self.tasks.lock().get(key) {
                Some(task) => task.runner.replace(group),
                None => new.push(group),
            }
        }
        if rulers.is_current && !new.is_empty() {
            self.shared.refresh_state().await;
            // All groups report their position before any rule checks its input.
            let restore =
                |group: &Arc<Group>| GroupRunner::restore(&self.shared, group, rulers.term);
            let runners: Vec<_> = new.into_iter().map(restore).collect();
            let mut tasks = self.tasks.lock();
            if !self.is_shut_down.load(Ordering::Acquire) {
                tasks.extend(runners.into_iter().map(GroupTask::spawn));
            }
        }
        self.shared.clear_state_cache();
        self.shared.metrics.groups.set(self.tasks.lock().len() as i64);
    }

    /// Follows changes of ownership, resends alerts and exchanges checkpoints. None of these tasks
    /// waits for a query. Never returns.
    pub(crate) async fn run(&self) {
        let ownership = async {
            let mut assigned = None;
            loop {
                let rulers = self.shared.store.rulers();
                let view = rulers.map(|view| (view.term, view.is_current, view.members.nodes));
                if view != assigned {
                    assigned = view;
                    self.assign().await;
                }
                tokio::time::sleep(OWNERSHIP_CHECK_INTERVAL).await;
            }
        };
        let resend = async {
            let watchdog = Watchdog::start("alert_resend", TICK, LONGEST_ROUND);
            loop {
                let runners = self.runners();
                runners.iter().for_each(|runner| runner.resend_alerts());
                self.update_metrics(&runners);
                watchdog.completed();
                tokio::time::sleep(TICK).await;
            }
        };
        let checkpoints = async {
            loop {
                self.shared.checkpoints.exchange(&self.shared.store, self.shared.clock.now_ms());
                tokio::time::sleep(TICK).await;
            }
        };
        join3(ownership, resend, checkpoints).await;
    }

    fn update_metrics(&self, runners: &[Arc<GroupRunner>]) {
        let (metrics, (alerts, bytes)) = (&self.shared.metrics, self.shared.alert_quota.total());
        let causes: Vec<_> = runners.iter().filter_map(|at| Some(at.wait()?.0.cause)).collect();
        metrics.set_waiting(&causes);
        let delay_ms = runners.iter().map(|runner| runner.delay_ms()).max().unwrap_or(0);
        metrics.delay.set(delay_ms / 1_000);
        metrics.active_alerts.set(alerts as i64);
        metrics.alert_bytes.set(bytes as i64);
        let limited = runners.iter().flat_map(|runner| runner.limited_rules());
        metrics.limited_rules.set(limited.count() as i64);
    }

    /// Stops all tasks, and saves the state of their groups on disk and in the bucket.
    pub(crate) async fn shut_down(&self) {
        self.is_shut_down.store(true, Ordering::Release);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        stop(tasks.into_values().collect()).await;
        self.shared.checkpoints.save(&self.shared.store, self.shared.clock.now_ms());
        self.shared.store.flush().await;
    }

    /// Ends all tasks at once, like a crash.
    #[cfg(test)]
    pub(crate) fn abort(&self) {
        self.tasks.lock().values().for_each(|task| task.handle.abort());
    }
}

async fn stop(tasks: Vec<GroupTask>) {
    tasks.iter().for_each(|task| task.stop.cancel());
    join_all(tasks.into_iter().map(|task| task.handle)).await;
}

impl GroupTask {
    fn spawn(runner: GroupRunner) -> (GroupKey, Self) {
        let (runner, stop) = (Arc::new(runner), CancellationToken::new());
        let (task_runner, task_stop) = (Arc::clone(&runner), stop.clone());
        let handle = varve_runtime::spawn(async move { task_runner.run_until(task_stop).await });
        (runner.group().key.clone(), Self { runner, stop, handle })
    }
}
