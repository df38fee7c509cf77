//! The task of a group: evaluates each rule for the newest slot whose input has arrived.
//!
//! A *pass* visits all rules in order. It starts in every slot, and whenever the input of a waiting
//! rule has changed. A rule that has missed slots repeats them concurrently (`repeat`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use varve_runtime::FairPermit;

use super::evaluation::{Evaluation, batches};
use super::rule_state::Delay;
use super::{GroupRunner, LastOutput};
use crate::late::{Completeness, LateInput};
use crate::rules::Group;

/// Time for which the repeated evaluations of a pass may delay its live evaluations.
const MAX_RESUME_DELAY: Duration = Duration::from_secs(5);
/// Interval between checks of whether a writer has advanced. The checks read no series.
pub(super) const INPUT_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum duration of a single slow pass that loses no slot. A failover can delay queries this long.
const MAX_REPEATED_OVERRUN: Duration = Duration::from_secs(30);
/// Time for which an evaluation in progress may continue after the task was stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of one pass.
struct Pass<'a> {
    group: &'a Group,
    /// The newest slot that was due when the pass started.
    newest: i64,
    /// Whether the pass is the first one in `newest`.
    is_new_slot: bool,
    resume_deadline: Option<Instant>,
    permit: Option<FairPermit>,
    /// The time spent in the queue and in reads.
    busy: Duration,
    /// The indexes of the evaluated rules.
    evaluated: Vec<usize>,
}

impl GroupRunner {
    /// Evaluates the group until `stop` is canceled, then saves its state.
    pub(crate) async fn run_until(&self, stop: CancellationToken) {
        let timed_out = async {
            stop.cancelled().await;
            sleep(STOP_TIMEOUT).await;
        };
        let follow_definitions = async {
            stop.run_until_cancelled(self.shared.ready()).await;
            while !stop.is_cancelled() {
                let group = self.apply_definition();
                tokio::select! {
                    biased;
                    () = self.follow_schedule(&group, &stop) => {}
                    () = self.repeat_missed_slots(&group) => {}
                }
            }
        };
        tokio::select! {
            () = follow_definitions => {}
            () = timed_out => {}
        }
        self.save_for_handover();
    }

    /// Switches the state to the latest definition of the group, and returns that definition.
    /// Definitions change only here, so never during a pass.
    fn apply_definition(&self) -> Arc<Group> {
        let (group, mut state) = (self.group(), self.state.lock());
        if !Arc::ptr_eq(&state.group, &group) {
            state.switch_to(&group, self.shared.clock.now_ms());
            self.shared.adopt_alerts(&mut state);
            drop(state);
            self.save(false);
            self.report_position();
        }
        group
    }

    /// Runs passes until the task is stopped or the definition has changed.
    async fn follow_schedule(&self, group: &Group, stop: &CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.changed.notified() => return,
                () = self.next_pass(group) => {}
            }
            self.run_pass(group).await;
        }
    }

    /// Waits until a slot is due or a waiting rule has a reason to check its input again.
    async fn next_pass(&self, group: &Group) {
        let has_waits = self.state.lock().rules.iter().any(|rule| rule.wait().is_some());
        let longest = if has_waits { INPUT_CHECK_INTERVAL } else { Duration::MAX };
        let remaining_ms = || self.state.lock().next_ms - self.shared.clock.now_ms();
        while let remaining_ms @ 1.. = remaining_ms() {
            sleep(Duration::from_millis(remaining_ms.unsigned_abs()).min(longest)).await;
            if has_waits && self.has_changed_input(group) {
                break;
            }
        }
        let now = self.shared.clock.now_ms();
        if self.state.lock().mark_interrupted(now, self.shared.max_wait) {
            self.report_position();
        }
        // The progress is outdated if this process was frozen.
        let mut progress = self.shared.progress.clone();
        let _ = progress.wait_for(|at| at.as_ref().is_none_or(|at| at.valid_until_ms > now)).await;
    }

    fn has_changed_input(&self, group: &Group) -> bool {
        let (input, state) = (LateInput::new(&self.shared, group), self.state.lock());
        let mut rules = state.rules.iter().enumerate();
        !input.is_cluster_removed()
            && rules.any(|(i, rule)| rule.wait().is_some_and(|at| input.has_changed(i, at)))
    }

    async fn run_pass(&self, group: &Group) {
        let (started, started_ms) = (Instant::now(), self.shared.clock.now_ms());
        let newest = group.schedule.last(started_ms);
        let ranges = {
            let state = self.state.lock();
            // Rules may have been added, moved or removed since the last pass.
            self.alert_share.lock().measure(&state);
            batches(&state)
        };
        let mut pass = Pass {
            group,
            newest,
            is_new_slot: newest >= self.state.lock().next_ms,
            resume_deadline: None,
            permit: None,
            busy: Duration::ZERO,
            evaluated: Vec::new(),
        };
        for range in ranges {
            self.run_batch(&mut pass, range).await;
        }
        pass.permit = None;
        self.finish_pass(&pass, (started_ms, started.elapsed()));
        self.end_removed_metrics(group, newest).await;
        self.save_paced().await;
        self.report_position();
        self.repeat_wanted.notify_one();
    }

    /// Checks the input of the rules in `range`, which do not read each other, and evaluates them.
    async fn run_batch(&self, pass: &mut Pass<'_>, range: Range<usize>) {
        let (group, newest) = (pass.group, pass.newest);
        let (input, mut due) =
            ((!pass.is_new_slot).then(|| LateInput::new(&self.shared, group)), Vec::new());
        for (i, rule) in
            self.state.lock().rules.iter().enumerate().take(range.end).skip(range.start)
        {
            let has_changed =
                |input: &LateInput<'_>| rule.wait().is_some_and(|at| input.has_changed(i, at));
            if rule.next_ms <= newest && input.as_ref().is_none_or(has_changed) {
                due.push((i, rule.next_ms));
                // A slow rule lets the other groups go first.
                pass.permit.take_if(|_| rule.is_slow());
            }
        }
        if due.is_empty() {
            return;
        }
        self.acquire_permit(pass).await;
        // The rules by slot and completeness. Those that have missed no slot come first.
        let mut selected = BTreeMap::<(bool, i64, Completeness), Vec<usize>>::new();
        let (input, started) = (LateInput::new(&self.shared, group), Instant::now());
        if input.is_cluster_removed() {
            return;
        }
        for (i, next_ms) in due {
            // The last samples before a long stop must not fire the discarded alerts again.
            let restart_ms = self.state.lock().alerts_restart_ms;
            let first = match restart_ms.filter(|_| !group.rules[i].is_recording()) {
                Some(ms) => group.schedule.last(ms).clamp(next_ms, newest),
                None => next_ms,
            };
            let decision = input.decide(i, (first, newest)).await;
            tracing::trace!(group = group.key.id(), rule = i, next_ms, ?decision, "checked input");
            let mut state = self.state.lock();
            state.rules[i].record_decision(decision.slot, decision.wait);
            // If no replica fills the gap, the repeated results will have it too.
            if decision.input == Completeness::HasGaps {
                let clusters = input.late_clusters(newest, decision.input);
                state.mark_incomplete(i, newest, &clusters, self.shared.max_wait);
            }
            if let Some(slot) = decision.slot {
                selected.entry((slot > next_ms, slot, decision.input)).or_default().push(i);
            }
        }
        pass.busy += started.elapsed();
        self.report_backlogs();
        for ((has_missed, slot, completeness), rules) in selected {
            if has_missed {
                self.await_repeats(pass, &rules).await;
            }
            let late_clusters = &input.late_clusters(slot, completeness);
            let lag_ms = (self.shared.clock.now_ms() - slot).max(0);
            if pass.evaluated.is_empty() {
                self.shared.metrics.lag.observe(lag_ms as f64 / 1_000.0);
            }
            let evaluation = Evaluation { group, slot, is_live: true, late_clusters };
            pass.busy += self.evaluate(evaluation, &rules, &input).await;
            pass.evaluated.extend(rules);
            self.report_backlogs();
        }
    }

    async fn acquire_permit(&self, pass: &mut Pass<'_>) {
        if pass.permit.is_none() {
            let started = Instant::now();
            pass.permit = self.shared.permits.acquire(pass.group.key.tenant.as_str()).await.ok();
            pass.busy += started.elapsed();
        }
    }

    /// Gives `rules` some time to repeat their missed slots, so that most rules see all slots in order.
    async fn await_repeats(&self, pass: &mut Pass<'_>, rules: &[usize]) {
        let deadline =
            *pass.resume_deadline.get_or_insert_with(|| Instant::now() + MAX_RESUME_DELAY);
        let is_repeating = || {
            let state = self.state.lock();
            rules.iter().any(|i| state.rules[*i].repeat.as_ref().is_some_and(|at| !at.has_failed))
        };
        pass.permit = None;
        self.repeat_wanted.notify_one();
        while is_repeating() && timeout_at(deadline, self.repeated.notified()).await.is_ok() {}
        self.acquire_permit(pass).await;
    }

    fn finish_pass(&self, pass: &Pass<'_>, (started_ms, duration): (i64, Duration)) {
        let (Group { schedule, interval, .. }, mut state) = (pass.group, self.state.lock());
        (state.evaluated_ms, state.next_ms) =
            (pass.newest, state.next_ms.max(schedule.after(pass.newest)));
        if pass.evaluated.is_empty() {
            return;
        }
        self.shared.metrics.group_duration.observe(duration.as_secs_f64());
        let limit = Duration::from_millis(interval.unsigned_abs());
        let is_slow = pass.busy > limit && (state.was_slow || pass.busy > MAX_REPEATED_OVERRUN);
        state.was_slow = pass.busy > limit;
        (state.started_ms, state.duration) = (started_ms, duration);
        if let Some(output) = LastOutput::of(&state) {
            state.recorded = Some(output);
        }
        // As in Prometheus, a group that is too slow for its interval skips slots.
        let skipped_ms = schedule.last(self.shared.clock.now_ms()) - schedule.after(pass.newest);
        if is_slow && skipped_ms > 0 {
            self.shared.metrics.missed.inc_by((skipped_ms / interval).unsigned_abs());
            state.next_ms += skipped_ms;
            for i in &pass.evaluated {
                let rule = &mut state.rules[*i];
                if !matches!(rule.delay, Some(Delay::Unavailable)) {
                    rule.next_ms += skipped_ms;
                }
            }
        }
    }
}
