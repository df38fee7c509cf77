//! Repeats the evaluations that a rule has missed, and corrects its pending alerts afterward.
//!
//! The repeated evaluations have their own copy of the rule's state and their own concurrency limit,
//! so they never delay a live evaluation.

use std::ops::Range;

use tokio::time::timeout;
use varve_alerting::alerts::Alert;

use super::evaluation::{Evaluation, batches};
use super::lifecycle::INPUT_CHECK_INTERVAL;
use super::{GroupRunner, RuleState};
use crate::late::{LateClusters, LateInput};
use crate::rules::Group;

/// The missed slots of one rule.
#[derive(Clone, Debug)]
pub(super) struct Repeat {
    pub(super) slots: Range<i64>,
    /// The state of the rule before the first of `slots`.
    pub(super) state: RuleState,
    /// Whether the first slot has failed. It is retried after the next successful live evaluation.
    pub(super) has_failed: bool,
}

/// A period in which a rule was not evaluated. Its conditions may have ended in this period, so the
/// time before it does not count toward `for` until the period is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gap {
    /// The rule has not been evaluated since.
    Open,
    /// Live evaluation resumed at this slot. Further failures do not move the slot, so a repetition
    /// that never finishes delays an alert by at most its `for` duration.
    ClosedAt(i64),
}

impl GroupRunner {
    /// Repeats the missed slots of all rules, the earliest first. Never returns.
    pub(super) async fn repeat_missed_slots(&self, group: &Group) {
        loop {
            let is_pending =
                |rule: &RuleState| rule.repeat.as_ref().is_some_and(|at| !at.has_failed);
            if !self.state.lock().rules.iter().any(is_pending) {
                self.repeat_wanted.notified().await;
                continue;
            }
            let permit = self.shared.repeat_permits.acquire(group.key.tenant.as_str()).await;
            let input = LateInput::new(&self.shared, group);
            let next = self.next_repeat(group, &input);
            if let Some((slot, rules)) = &next {
                let late_clusters = &LateClusters::new();
                let evaluation = Evaluation { group, slot: *slot, is_live: false, late_clusters };
                self.evaluate(evaluation, rules, &input).await;
            }
            drop(permit);
            self.finish_repeats(group);
            self.report_backlogs();
            self.repeated.notify_waiters();
            match next {
                Some(_) => tokio::task::yield_now().await,
                None => drop(timeout(INPUT_CHECK_INTERVAL, self.repeat_wanted.notified()).await),
            }
        }
    }

    /// Returns the earliest slot that can be repeated, and the rules of one batch that have missed it.
    fn next_repeat(&self, group: &Group, input: &LateInput<'_>) -> Option<(i64, Vec<usize>)> {
        self.finish_repeats(group);
        let missed_slot =
            |rule: &RuleState| Some(rule.repeat.as_ref().filter(|at| !at.has_failed)?.slots.start);
        let (mut slots, batches): (Vec<Option<i64>>, _) = {
            let state = self.state.lock();
            (state.rules.iter().map(missed_slot).collect(), batches(&state))
        };
        // The matchers of a rule may be slow, so they run without the lock.
        for (i, slot) in slots.iter_mut().enumerate() {
            slot.take_if(|slot| input.awaits_repeat(i, *slot));
        }
        let slot = slots.iter().flatten().copied().min()?;
        let selected = |batch: Range<usize>| batch.filter(|i| slots[*i] == Some(slot)).collect();
        let rules = batches.into_iter().map(selected).find(|at: &Vec<_>| !at.is_empty())?;
        Some((slot, rules))
    }

    /// Skips the slots that are too old, and applies the state of the rules that have no slot left.
    fn finish_repeats(&self, group: &Group) {
        let oldest = self.shared.clock.now_ms() - self.shared.catch_up_window;
        let mut state = self.state.lock();
        for rule in &mut state.rules {
            if let Some(repeat) = rule.repeat.as_mut().filter(|at| at.slots.start <= oldest) {
                // The `for` period starts again.
                repeat.state.alerts.retain(|_, alert| !alert.is_pending());
                repeat.slots.start = group.schedule.after(oldest);
            }
            if let Some(repeat) = rule.repeat.take_if(|repeat| repeat.slots.is_empty()) {
                rule.close_gap(repeat.state, group.schedule.last(repeat.slots.end - 1));
            }
        }
        self.alert_share.lock().measure(&state);
    }
}

impl RuleState {
    /// Returns whether `slot` is one of the missed slots that have yet to be repeated.
    pub(super) fn will_repeat(&self, slot: i64) -> bool {
        self.repeat.as_ref().is_some_and(|repeat| repeat.slots.contains(&slot))
    }

    /// Adds slots to repeat. The repetition starts from the current state, unless one is in progress.
    pub(super) fn add_repeats(&mut self, slots: Range<i64>) {
        match &mut self.repeat {
            Some(repeat) => (repeat.slots.end, repeat.has_failed) = (slots.end, false),
            None => {
                let state = Self { delay: None, gap: None, ..self.clone() };
                self.repeat = Some(Box::new(Repeat { slots, state, has_failed: false }));
            }
        }
    }

    /// Applies the state that repeating the rule's gap up to `repeated_ms` has produced.
    ///
    /// Only a live evaluation fires or resolves an alert, because only it sends notifications.
    fn close_gap(&mut self, repeated: Self, repeated_ms: i64) {
        match self.gap.take() {
            None => {}
            Some(Gap::Open) => {
                (self.written, self.written_memory) = (repeated.written, repeated.written_memory);
                (self.written_ms, self.previous_ms) = (repeated.written_ms, repeated.previous_ms);
                self.alerts.retain(|_, alert| !alert.is_pending());
                for (labels, alert) in repeated.alerts {
                    match self.alerts.get_mut(&labels).filter(|live| live.is_firing()) {
                        Some(live) => live.keep_firing_since_ms = alert.keep_firing_since_ms,
                        None if alert.is_active() => {
                            self.alerts.insert(labels, Alert { fired_ms: None, ..alert });
                        }
                        None => {}
                    }
                }
            }
            Some(Gap::ClosedAt(resumed_ms)) => {
                let pending = self.alerts.values_mut().filter(|alert| alert.is_pending());
                for live in pending.filter(|alert| alert.active_ms <= resumed_ms) {
                    let alert = repeated.alerts.get(&live.labels).filter(|a| a.is_active());
                    live.active_ms = alert.map_or(resumed_ms.max(repeated_ms), |a| a.active_ms);
                }
            }
        }
    }

    /// Records a live evaluation at `at`, and returns whether pending alerts may fire in it.
    pub(super) fn resume(&mut self, at: i64, for_ms: i64) -> bool {
        if self.gap == Some(Gap::Open) {
            self.gap = Some(Gap::ClosedAt(at));
        }
        !matches!(self.gap, Some(Gap::ClosedAt(resumed_ms)) if at - resumed_ms < for_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use varve_alerting::alerts::{self, Condition, Durations};
    use varve_model::Labels;

    use super::*;

    const FOR: i64 = 5;

    /// Simulates a rule whose condition holds at the slots where `holds` has a `1`. The slots in
    /// `gap` are missed, and are repeated before the slot `repeat_at`. Returns the first slot at
    /// which the live alert fires.
    fn fires_at(holds: &[u8], gap: std::ops::Range<i64>, repeat_at: i64) -> Option<i64> {
        let evaluate = |state: &mut RuleState, at: i64| {
            let labels = Labels::from_pairs([("alertname", "A")]).unwrap();
            let condition = Condition { annotations: BTreeMap::new(), value: String::new() };
            let holding = (holds[at as usize] == b'1').then_some((labels, condition));
            let for_ms = if state.resume(at, FOR) { FOR } else { i64::MAX };
            let durations = Durations { for_ms, keep_firing_for_ms: 0 };
            alerts::update(&mut state.alerts, &holding.into_iter().collect(), at, durations);
        };
        let (mut live, mut repeated) = (RuleState::default(), RuleState::default());
        (0..holds.len() as i64).find(|at| {
            if *at == gap.start {
                repeated = live.clone();
                live.gap = Some(Gap::Open);
            }
            if *at == repeat_at {
                gap.clone().for_each(|slot| evaluate(&mut repeated, slot));
                live.close_gap(repeated.clone(), gap.end - 1);
            }
            if !gap.contains(at) {
                evaluate(&mut live, *at);
            }
            live.alerts.values().any(Alert::is_firing)
        })
    }

    #[test]
    fn alert_fires_only_if_its_condition_held_throughout_the_gap() {
        let (gap, length) = (3..8, 12);
        for bits in 0..1_u32 << length {
            let holds = format!("{bits:0length$b}").into_bytes();
            let has_held = |at: i64| holds[(at - FOR) as usize..=at as usize] == [b'1'; 6];
            for repeat_at in [8, 9, 10] {
                let expected = (repeat_at..length as i64).find(|at| has_held(*at));
                let actual = fires_at(&holds, gap.clone(), repeat_at);
                assert_eq!(actual, expected, "{bits:0length$b}, repeated at {repeat_at}");
            }
        }
    }

    #[test]
    fn unfinished_repetition_delays_an_alert_by_at_most_its_for_duration() {
        assert_eq!(fires_at(&[b'1'; 20], 3..8, i64::MAX), Some(8 + FOR));
    }
}
