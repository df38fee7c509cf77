//! Detects background tasks that have stopped making progress.
//!
//! A task that hangs logs no error and increments no failure counter. Each periodic task therefore
//! records its completed rounds in a [`Watchdog`], and the process reports the age of the last one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The watchdogs of all tasks of this process.
static WATCHDOGS: Mutex<Vec<Weak<State>>> = Mutex::new(Vec::new());

/// A task is stalled after this many intervals without a completed round.
const STALLED_INTERVALS: u32 = 24;

/// The progress record of one running task. Dropping it ends the supervision.
#[derive(Debug)]
pub struct Watchdog(Arc<State>);

#[derive(Debug)]
struct State {
    task: &'static str,
    max_age: Duration,
    progress: Mutex<Progress>,
}

#[derive(Clone, Debug)]
struct Progress {
    /// The end of the last completed round.
    completed_at: Instant,
    /// The failure of the last round since then.
    failure: Option<TaskFailure>,
    /// The age that the finished steps of the running round allow.
    extended_age: Duration,
}

impl Progress {
    fn new() -> Self {
        Self { completed_at: Instant::now(), failure: None, extended_age: Duration::ZERO }
    }
}

/// The failure of a round of a background task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskFailure {
    /// An error that may disappear when the round is repeated.
    Transient(String),
    /// An invalid file, which only an operator can fix. The task is stalled immediately.
    InvalidFile(String),
}

/// The progress of a background task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskStatus {
    /// The task's name, such as `shipping`.
    pub task: &'static str,
    /// Time since the task last completed a round, or since it started.
    pub age: Duration,
    /// Whether `age` exceeds the task's limit, or the task cannot continue without an operator.
    pub is_stalled: bool,
    /// The failure of the last round, if that round failed.
    pub failure: Option<TaskFailure>,
}

impl Watchdog {
    /// Starts supervising a task that begins a round every `interval`.
    ///
    /// The task is stalled when it has completed no round for 24 intervals, or for `longest_round`
    /// if that is longer. Several instances may use the same name, such as one per partition.
    pub fn start(task: &'static str, interval: Duration, longest_round: Duration) -> Self {
        let max_age = interval.saturating_mul(STALLED_INTERVALS).max(longest_round);
        let state = Arc::new(State { task, max_age, progress: Mutex::new(Progress::new()) });
        let mut all = WATCHDOGS.lock();
        all.retain(|state| state.strong_count() > 0);
        all.push(Arc::downgrade(&state));
        Self(state)
    }

    /// Records that a round has completed.
    pub fn completed(&self) {
        *self.0.progress.lock() = Progress::new();
    }

    /// Records that the running round has finished a step, and therefore does not hang.
    ///
    /// The task's limit then counts from this step, up to an age of `longest_round`. Steps have no
    /// effect after a failed round, until a round has completed.
    pub fn advanced(&self, longest_round: Duration) {
        let mut progress = self.0.progress.lock();
        let age = progress.completed_at.elapsed();
        progress.extended_age = age.saturating_add(self.0.max_age).min(longest_round);
    }

    /// Records that a round has failed.
    pub fn failed(&self, error: &impl ToString) {
        self.0.progress.lock().failure = Some(TaskFailure::Transient(error.to_string()));
    }

    /// Records that a round has failed because a file is invalid.
    pub(crate) fn found_invalid_file(&self, error: String) {
        self.0.progress.lock().failure = Some(TaskFailure::InvalidFile(error));
    }
}

/// Returns the status of each supervised task, sorted by name. A task with several instances has
/// the status of the instance whose last completed round is oldest.
pub fn background_tasks() -> Vec<TaskStatus> {
    let mut tasks: BTreeMap<&str, TaskStatus> = BTreeMap::new();
    for state in WATCHDOGS.lock().iter().filter_map(Weak::upgrade) {
        let Progress { completed_at, failure, extended_age } = state.progress.lock().clone();
        let (task, age) = (state.task, completed_at.elapsed());
        if tasks.get(task).is_none_or(|other| other.age < age) {
            let is_stalled = match failure {
                None => age > state.max_age.max(extended_age),
                Some(TaskFailure::Transient(_)) => age > state.max_age,
                Some(TaskFailure::InvalidFile(_)) => true,
            };
            tasks.insert(task, TaskStatus { task, age, is_stalled, failure });
        }
    }
    tasks.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn task_is_stalled_while_any_instance_completes_no_round() {
        let start = || Watchdog::start("task", Duration::from_secs(1), Duration::from_secs(60));
        let status = || {
            let own = background_tasks().into_iter().find(|status| status.task == "task");
            own.map(|task| (task.is_stalled, task.failure))
        };
        let (healthy, failing) = (start(), start());
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(status(), Some((false, None)));
        tokio::time::advance(Duration::from_secs(1)).await;
        healthy.completed();
        failing.failed(&"no response");
        assert_eq!(status(), Some((true, Some(TaskFailure::Transient("no response".to_owned())))));
        failing.completed();
        assert_eq!(status(), Some((false, None)));
        drop((healthy, failing));
        assert_eq!(status(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn steps_extend_a_round_up_to_its_longest_duration_unless_a_round_has_failed() {
        let watchdog = Watchdog::start("steps", Duration::from_secs(1), Duration::ZERO);
        let is_stalled = || background_tasks().iter().any(|s| s.task == "steps" && s.is_stalled);
        for (has_failed, expected) in [(false, [false, false, true]), (true, [false, true, true])] {
            watchdog.completed();
            if has_failed {
                watchdog.failed(&"no response");
            }
            let mut stalled = Vec::new();
            for _ in 0..3 {
                watchdog.advanced(Duration::from_secs(50));
                tokio::time::advance(Duration::from_secs(20)).await;
                stalled.push(is_stalled());
            }
            assert_eq!(stalled, expected);
        }
    }
}
