//! The state of one compactor run over one tenant.

use std::collections::BTreeSet;

use varve_model::{Error, TenantId, TimeRange};

use crate::health::FailedJobs;
use crate::plan::Job;
use crate::{CompactionSummary, Compactor};

/// The cause of a run, which determines the jobs that the run executes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// `compactor.interval` has passed. The run executes this compactor's share of the jobs.
    Interval,
    /// A client has sent a request. The run executes all jobs, because the response must mean that
    /// the work is complete. With `force`, it also merges blocks that are not due.
    Request { force: bool },
}

/// The state of one run over one tenant.
pub(crate) struct TenantRun {
    pub(crate) trigger: Trigger,
    pub(crate) summary: CompactionSummary,
    /// Whether some work must wait until deletions have been applied.
    pub(crate) is_postponed: bool,
    /// The end times of the days whose blocks another compactor or a later run is expected to
    /// replace.
    awaited_days: BTreeSet<i64>,
    pub(crate) failed: Option<FailedJobs>,
    /// The days whose raw samples are about to be removed to free space, if any.
    pub(crate) evicted_days: Option<TimeRange>,
    /// The total length of the days that were rolled up before they expire, in milliseconds.
    pub(crate) rolled_up_ms: i64,
}

impl TenantRun {
    pub(crate) fn new(trigger: Trigger) -> Self {
        let (summary, awaited_days) = Default::default();
        Self {
            trigger,
            summary,
            is_postponed: false,
            awaited_days,
            failed: None,
            evicted_days: None,
            rolled_up_ms: 0,
        }
    }

    pub(crate) fn is_forced(&self) -> bool {
        self.trigger == Trigger::Request { force: true }
    }

    /// Records that another compactor or a later run has work to do in the day that ends at `day`.
    pub(crate) fn await_day(&mut self, day: i64) {
        self.awaited_days.insert(day);
    }

    /// Returns whether work is pending in a day that ends within `range`. Work that builds on these
    /// days would be wasted.
    pub(crate) fn awaits(&self, range: TimeRange) -> bool {
        self.awaited_days.iter().any(|day| range.contains(*day))
    }
}

impl Compactor {
    /// Returns whether `run` executes the job, or leaves it to another compactor.
    pub(crate) fn claims(&self, tenant: &TenantId, job: &Job, run: &TenantRun) -> bool {
        run.trigger != Trigger::Interval || self.ownership.claims(tenant, job)
    }

    /// Logs and counts a failed job, and records it for the cluster status.
    pub(crate) fn note_failure(&self, tenant: &TenantId, error: &Error, run: &mut TenantRun) {
        tracing::warn!(%tenant, %error, "compaction job failed, retrying in the next run");
        self.metrics.compactions.with_label_values(&["failed"]).inc();
        let first = || FailedJobs { count: 0, first_error: error.to_string() };
        run.failed.get_or_insert_with(first).count += 1;
    }
}
