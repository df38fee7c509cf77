//! Reports the progress of background tasks as metrics and as cluster problems.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, Opts};
use varve_runtime::{TaskFailure, TaskStatus, background_tasks};
use varve_wire::v1::ClusterProblem;

/// A collector that reads the status of the background tasks at each scrape.
pub(super) struct TaskMetrics {
    age: GaugeVec,
    stalled: GaugeVec,
}

impl TaskMetrics {
    pub(super) fn new() -> prometheus::Result<Self> {
        let age = Opts::new(
            "varve_background_task_age_seconds",
            "Time since a background task last completed a round, in seconds.",
        );
        let stalled = Opts::new(
            "varve_background_task_stalled",
            "1 if a background task has completed no round for far longer than its interval, and 0 \
             otherwise.",
        );
        Ok(Self {
            age: GaugeVec::new(age, &["task"])?,
            stalled: GaugeVec::new(stalled, &["task"])?,
        })
    }
}

impl Collector for TaskMetrics {
    fn desc(&self) -> Vec<&Desc> {
        [self.age.desc(), self.stalled.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.age.reset();
        self.stalled.reset();
        for status in background_tasks() {
            self.age.with_label_values(&[status.task]).set(status.age.as_secs_f64());
            self.stalled.with_label_values(&[status.task]).set(u8::from(status.is_stalled).into());
        }
        [self.age.collect(), self.stalled.collect()].concat()
    }
}

/// Returns one problem for each stalled task. `node` describes this node.
pub(super) fn problems(node: &str) -> Vec<ClusterProblem> {
    let stalled = background_tasks().into_iter().filter(|status| status.is_stalled);
    stalled.map(|status| problem(node, status)).collect()
}

fn problem(node: &str, TaskStatus { task, age, failure, .. }: TaskStatus) -> ClusterProblem {
    let remedy = match failure {
        Some(TaskFailure::InvalidFile(error)) => {
            return ClusterProblem {
                summary: format!("{node} {error}"),
                impact: "the previous values stay in effect, and the process would fail to restart"
                    .to_owned(),
                remedy: "fix the file, and verify it with `varve config check`".to_owned(),
                group: "changed files cannot be loaded".to_owned(),
                runbook: "VarveBackgroundTaskStalled".to_owned(),
                ..Default::default()
            };
        }
        Some(TaskFailure::Transient(error)) => format!("fix the cause of the last error: {error}"),
        None => "check the node's log, and restart the process if the task hangs".to_owned(),
    };
    let minutes = age.as_secs() / 60;
    ClusterProblem {
        summary: format!("the {task} task of {node} has not completed a round for {minutes} min"),
        impact: "the task's work is delayed".to_owned(),
        remedy,
        group: "background tasks are stalled".to_owned(),
        runbook: "VarveBackgroundTaskStalled".to_owned(),
        ..Default::default()
    }
}
