//! The task of a group: evaluates its slots in order, as their input arrives.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::GroupRunner;
use super::catch_up::{CatchUp, Replay};
use super::state::Gap;
use crate::rules::Group;

/// Time for which catching up may delay the first live evaluation after an interruption, if the
/// group reads no rule output. The remaining slots are caught up between live evaluations.
const MAX_RESUME_DELAY_MS: i64 = 5_000;
/// Number of consecutive evaluations that may take longer than the interval before the group skips
/// slots instead of catching up.
const MAX_CAUGHT_UP_OVERRUNS: u32 = 2;
/// Time for which an evaluation in progress may continue after the task was stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

impl GroupRunner {
    /// Evaluates the group until `stop` is canceled, then saves its state.
    pub(crate) async fn run_until(&self, stop: CancellationToken) {
        let timed_out = async {
            stop.cancelled().await;
            tokio::time::sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            () = self.follow_schedule(&stop) => {}
            () = timed_out => {}
        }
        self.save_for_handover();
    }

    /// Returns the first slot after the last evaluation, or the upcoming slot of a new group.
    pub(super) fn first_slot(&self) -> i64 {
        let (state, now) = (self.state.lock(), self.shared.clock.now_ms());
        let start = if state.evaluated_ms == 0 { now } else { state.evaluated_ms.min(now) };
        state.group.schedule.first_after(start)
    }

    async fn follow_schedule(&self, stop: &CancellationToken) {
        let now = || self.shared.clock.now_ms();
        let until = |deadline: i64| move || !stop.is_cancelled() && now() < deadline;
        if stop.run_until_cancelled(self.shared.ready()).await.is_none() {
            return;
        }
        // `next` is the first slot that is neither evaluated nor part of the catch-up.
        let mut next = self.first_slot();
        let mut catch_up = self.unfinished_catch_up(next);
        let (mut is_resuming, mut overruns) = (false, 0);
        loop {
            let horizon = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.changed.notified() => {
                    let group = self.apply_definition(catch_up.as_ref());
                    next = group.schedule.first_after(now().min(next - 1));
                    self.report_position(next);
                    continue;
                }
                horizon = self.wait_for_senders(next) => horizon,
            };
            let group = Arc::clone(&self.state.lock().group);
            let Group { schedule, interval, .. } = *group;
            let slot = schedule.last(horizon);
            if next < slot {
                let catch_up = catch_up.get_or_insert_with(|| CatchUp::new(self.state()));
                catch_up.add(schedule, next..slot, now() - self.shared.catch_up_window);
                self.open_gap();
                self.record_missing_results(&(next..slot), |_, _| true);
                self.record_interruption(next);
                is_resuming = true;
            }
            let mut replay = Replay::Finished;
            if is_resuming {
                let may_continue = until(now() + self.max_resume_delay(&group));
                replay = self.catch_up(&mut catch_up, slot, may_continue).await;
            }
            self.wait_for_groups(slot, until(now() + self.shared.max_wait)).await;
            if stop.is_cancelled() {
                return;
            }

            let (before, started_ms) = (self.state(), now());
            let is_missed = !self.evaluate(&self.state, slot, true).await;
            // An unfinished catch-up also repeats the first live evaluation, to write staleness
            // markers for the series that ended with it.
            if is_missed || (is_resuming && catch_up.is_some()) {
                catch_up.get_or_insert_with(|| CatchUp::new(before)).slots.push_back(slot);
            }
            is_resuming = self.state.lock().evaluated_ms != slot;
            next = schedule.after(slot);
            self.record_failed_results(&group, slot..next).await;
            overruns = if !is_missed && now() - started_ms > interval { overruns + 1 } else { 0 };
            if overruns > MAX_CAUGHT_UP_OVERRUNS {
                // As in Prometheus, a group that is too slow for its interval skips slots.
                let reached = schedule.last(slot + (now() - started_ms)).max(next);
                self.shared.metrics.missed.inc_by(((reached - next) / interval).unsigned_abs());
                next = reached;
            }
            self.record_missed(catch_up.as_ref());
            self.save_paced().await;
            // Other groups wait for a catch-up only while it makes progress. Otherwise, their rules
            // fail for the slots whose input is missing.
            let is_stuck = is_missed || replay == Replay::Failed;
            let replaying = catch_up.as_ref().and_then(|c| c.slots.front()).filter(|_| !is_stuck);
            self.report_position(replaying.copied().unwrap_or(next));
            let deadline = started_ms + (next - slot);
            self.catch_up(&mut catch_up, next, until(deadline)).await;
        }
    }

    /// Returns the time for which catching up may delay live evaluation. A group that reads rule
    /// output would compute wrong results if it evaluated its slots out of order.
    fn max_resume_delay(&self, group: &Group) -> i64 {
        match group.reads_from(group) || !self.input_groups().is_empty() {
            true => self.shared.max_wait.max(MAX_RESUME_DELAY_MS),
            false => MAX_RESUME_DELAY_MS,
        }
    }

    /// Switches the live state and the catch-up state to the latest definition of the group, and
    /// returns it. Definitions change only here, so never during an evaluation.
    fn apply_definition(&self, catch_up: Option<&CatchUp>) -> Arc<Group> {
        let (group, now) = (self.group(), self.shared.clock.now_ms());
        let mut state = self.state.lock();
        state.switch_to(&group, now);
        self.shared.adopt_alerts(&mut state);
        if let Some(mut replayed) = catch_up.map(|catch_up| catch_up.state.lock()) {
            replayed.switch_to(&group, now);
            replayed.previous_output = None;
        }
        drop(state);
        self.save();
        group
    }

    /// Records that no rule of the group was evaluated.
    fn open_gap(&self) {
        for rule in &mut self.state.lock().rules {
            rule.gap.get_or_insert(Gap::Open);
        }
    }
}
