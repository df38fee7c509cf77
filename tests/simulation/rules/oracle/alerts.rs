//! Checks at each step that an alert fires if it must, and only if it may.

use super::conditions::{Evaluation, Evaluator, Truth};
use super::delays::Delays;
use super::notifications::{State, Timeline};
use super::{Output, QUERY_OFFSET, Report, guarantees};
use crate::rules::rule_files::Condition;
use crate::rules::scenario::{Cause, FaultKind, STEP, Scenario, Span, overlap};

/// Maximum time from the deletion of a rule or a cluster until its alerts have resolved.
const DELETION_DELAY: i64 = 240;
/// Maximum time from the start of a ruler until it has resent its alerts.
const RESEND_DELAY: i64 = 90;

struct Alert<'a> {
    output: &'a Output<'a>,
    name: String,
    delays: &'a Delays,
    /// One evaluation per step.
    evaluations: Vec<Evaluation>,
    timeline: Timeline,
}

pub(super) fn check(output: &Output<'_>, report: &mut Report) {
    let Output { scenario, history, rule, .. } = output;
    let (delays, cluster) = (Delays::of(output), output.cluster_label());
    let evaluator = Evaluator::new(output, &delays);
    let steps = || (0..=scenario.duration).step_by(STEP as usize);
    let alert = Alert {
        output,
        name: output.name(),
        delays: &delays,
        evaluations: steps().map(|slot| evaluator.evaluate(slot)).collect(),
        timeline: Timeline::new(scenario, history, |labels| {
            (labels.get("alertname"), labels.get("id"), labels.get("cluster"))
                == (&rule.name, &rule.id, &cluster)
        }),
    };
    let (holds, ends_at) = (guarantees::holds(output), rule.deleted_at.min(output.removed_at()));
    // A short-lived job can keep the groups of a removed cluster active.
    let has_job = scenario.jobs.iter().any(|job| Some(job.cluster) == output.cluster);
    let mut has_paged = false;
    for now in steps() {
        if now < ends_at {
            has_paged = alert.check_firing(now, has_paged, report);
            holds.iter().for_each(|hold| alert.check_hold(now, hold, report));
            alert.check_silent(now, report);
        } else if delays.oldest_state(now) > ends_at + DELETION_DELAY && !has_job {
            let is_silent = alert.timeline.state(now) != State::Firing;
            let why = || alert.explain(now, "its rule or cluster was removed", &(ends_at..now));
            report.check("resolves", &alert.name, is_silent, why);
        }
    }
}

/// Returns whether no ruler may have been running to resend alerts shortly before `now`.
pub(super) fn may_have_expired(scenario: &Scenario, now: i64) -> bool {
    scenario.faults.iter().any(|fault| {
        let stops_all_rulers = match fault.kind {
            FaultKind::Outage { cause, .. } => cause != Cause::Network && scenario.rulers == 0,
            FaultKind::RulerDown { .. } => scenario.rulers == 1,
            _ => false,
        };
        stops_all_rulers && (fault.span.start..fault.span.end + RESEND_DELAY).contains(&now)
    })
}

impl Alert<'_> {
    fn during(&self, slots: &Span) -> &[Evaluation] {
        let index = |time: i64| ((time.max(0) / STEP) as usize).min(self.evaluations.len());
        &self.evaluations[index(slots.start).min(index(slots.end))..index(slots.end)]
    }

    /// Returns the evaluation times from `oldest` that can affect the alert at `now`.
    fn slots(&self, oldest: i64, now: i64) -> Span {
        oldest - self.output.model.pending..now - QUERY_OFFSET + 2 * STEP
    }

    /// Returns the first time for which the rule is certainly evaluated.
    fn first_slot(&self) -> i64 {
        let cluster = self.output.cluster.filter(|_| self.output.rule.for_each);
        cluster.map_or(0, |cluster| self.output.scenario.clusters[cluster].known_from())
    }

    fn is_firing(&self, now: i64) -> bool {
        let is_active = match self.timeline.state(now) {
            State::Firing => true,
            State::Expired => may_have_expired(self.output.scenario, now),
            State::Inactive | State::Resolved => false,
        };
        is_active && !self.timeline.has_just_resolved(now)
    }

    /// Checks that the alert fires if its condition holds. Returns whether it has paged for that.
    fn check_firing(&self, now: i64, has_paged: bool, report: &mut Report) -> bool {
        let slots = self.slots(self.delays.oldest_state(now), now);
        if slots.start < self.first_slot()
            || !self.during(&slots).iter().all(|one| one.as_of(now) == Truth::True)
        {
            return false;
        }
        let (delays, faults) = (self.delays, &self.output.scenario.faults);
        let kind = if has_paged {
            "keeps_firing"
        } else if delays.waits.iter().any(|wait| overlap(&wait.span, &slots)) {
            "pages_after_wait"
        } else if delays.lag > 0 {
            "pages_after_lag"
        } else if faults.iter().any(|fault| overlap(&fault.span, &slots)) {
            "pages_despite_fault"
        } else {
            "pages_on_time"
        };
        let is_firing = self.is_firing(now);
        report
            .check(kind, &self.name, is_firing, || self.explain(now, "its condition held", &slots));
        has_paged || is_firing
    }

    /// Checks that an alert whose condition holds keeps firing while its cluster is behind.
    fn check_hold(&self, now: i64, hold: &Span, report: &mut Report) {
        let slots = self.slots(self.delays.oldest_state(hold.start), now);
        if hold.contains(&now)
            && self.timeline.state(hold.start) == State::Firing
            && self.during(&slots).iter().all(|one| one.complete == Truth::True)
        {
            let why = || self.explain(now, "its cluster was behind and its condition held", &slots);
            report.check("keeps_firing_while_behind", &self.name, self.is_firing(now), why);
        }
    }

    /// Checks that the alert does not fire unless its condition may have held for long enough.
    fn check_silent(&self, now: i64, report: &mut Report) {
        let Output { rule, model, .. } = self.output;
        let slots = self.slots(self.delays.oldest_firing_state(now), now);
        if slots.start < 0 && model.condition == Condition::Absent {
            // All series are absent before the start of the schedule.
            return;
        }
        // Evaluations can miss a short interruption, and a reader can see one result twice.
        let max_gap = (1 + 2 * model.chain) * rule.interval;
        let min_duration = model.pending - 2 * model.chain * rule.interval - 2 * STEP;
        let (mut first, mut last) = (0, None);
        for (time, evaluation) in (0..).step_by(STEP as usize).zip(self.during(&slots)) {
            // An alert that was kept firing continues without a new `for` period.
            let was_kept = evaluation.complete == Truth::True
                && self.delays.was_held(slots.start.max(0) + time, now);
            if was_kept || evaluation.as_of(now) != Truth::False {
                if last.is_none_or(|last| time - last > max_gap + STEP) {
                    first = time;
                }
                last = Some(time);
                if time - first >= min_duration {
                    return;
                }
            }
        }
        let state = self.timeline.state(now);
        let kind = if state != State::Inactive
            && self.timeline.state(slots.start + model.pending + rule.interval) == State::Firing
        {
            "resolves"
        } else if self.during(&slots).iter().any(|one| one.is_late) {
            "does_not_fire_while_waiting"
        } else {
            "does_not_fire"
        };
        let why = || self.explain(now, "its condition did not hold for long enough", &slots);
        report.check(kind, &self.name, state != State::Firing, why);
    }

    fn explain(&self, now: i64, reason: &str, slots: &Span) -> String {
        let (state, notifications) = (self.timeline.state(now), self.timeline.describe());
        let waits: Vec<_> = self.delays.waits.iter().map(|wait| &wait.span).collect();
        format!(
            "{state:?} at {now}, although {reason} in {slots:?}; notifications: {notifications}; \
             permitted waits: {waits:?}, lag {}",
            self.delays.lag
        )
    }
}
