//! Replays the evaluations that a group has missed, and corrects its pending alerts afterward.
//!
//! The replay has its own copy of the group's state, so live evaluation can continue meanwhile.

use std::collections::VecDeque;
use std::ops::Range;

use parking_lot::Mutex;
use varve_alerting::alerts::Alert;

use super::GroupRunner;
use super::state::{Gap, GroupState, RuleState};
use crate::rules::{Kind, Rule};
use crate::schedule::Schedule;

/// The missed slots that still have to be evaluated.
pub(super) struct CatchUp {
    pub(super) slots: VecDeque<i64>,
    /// The state of the group before the first of `slots`.
    pub(super) state: Mutex<GroupState>,
}

/// The result of an attempt to catch up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replay {
    Finished,
    Interrupted,
    Failed,
}

impl CatchUp {
    /// Creates a catch-up that starts from `state` and has no slots yet.
    pub(super) fn new(state: GroupState) -> Self {
        Self { slots: VecDeque::new(), state: Mutex::new(state) }
    }

    /// Adds the slots in `missed`. Slots up to `oldest` are skipped.
    pub(super) fn add(&mut self, schedule: Schedule, missed: Range<i64>, oldest: i64) {
        let mut slot = missed.start;
        if slot <= oldest {
            self.slots.clear();
            self.skip();
            slot = schedule.first_after(oldest);
        }
        while slot < missed.end {
            self.slots.push_back(slot);
            slot = schedule.after(slot);
        }
    }

    /// Restarts the `for` period of pending alerts, because a slot is too old to be evaluated.
    fn skip(&self) {
        for rule in &mut self.state.lock().rules {
            rule.alerts.retain(|_, alert| !alert.is_pending());
        }
    }
}

impl GroupRunner {
    /// Returns the catch-up that the previous owner of the group has not finished. `next` is the
    /// first slot after its last live evaluation.
    pub(super) fn unfinished_catch_up(&self, next: i64) -> Option<CatchUp> {
        let state = GroupState { previous_output: None, ..self.state() };
        let (schedule, since) = (state.group.schedule, state.missed_since_ms?);
        let missed = schedule.first_after(since - 1)..next;
        let mut catch_up = CatchUp::new(state);
        catch_up.add(schedule, missed, self.shared.clock.now_ms() - self.shared.catch_up_window);
        Some(catch_up).filter(|catch_up| !catch_up.slots.is_empty())
    }

    /// Records the first slot of the catch-up, so that the next owner can continue with it. The
    /// results of earlier slots are no longer missing.
    pub(super) fn record_missed(&self, catch_up: Option<&CatchUp>) {
        let first = catch_up.and_then(|c| c.slots.front().copied());
        self.state.lock().missed_since_ms = first;
        self.missing.lock().remove_before(first.unwrap_or(i64::MAX));
    }

    /// Records that the selected recording rules have no results for `slots`.
    pub(super) fn record_missing_results(
        &self,
        slots: &Range<i64>,
        is_selected: impl Fn(&Rule, &RuleState) -> bool,
    ) {
        let (state, mut missing) = (self.state.lock(), self.missing.lock());
        for (rule, rule_state) in state.group.rules.iter().zip(&state.rules) {
            if matches!(rule.kind, Kind::Record(_)) && is_selected(rule, rule_state) {
                missing.add(&rule.name, slots);
            }
        }
    }

    /// Replays missed slots until one fails or `may_continue` returns `false`. After the last slot,
    /// corrects the live state and clears `pending`. `next_live` is the next live slot.
    pub(super) async fn catch_up(
        &self,
        pending: &mut Option<CatchUp>,
        next_live: i64,
        may_continue: impl Fn() -> bool,
    ) -> Replay {
        let Some(catch_up) = pending else { return Replay::Finished };
        while let Some(slot) = catch_up.slots.front().copied() {
            if slot < self.shared.clock.now_ms() - self.shared.catch_up_window {
                catch_up.skip();
            } else if !self.wait_for_groups(slot, &may_continue).await || !may_continue() {
                return Replay::Interrupted;
            } else if !self.evaluate(&catch_up.state, slot, false).await {
                self.report_position(next_live);
                return Replay::Failed;
            }
            catch_up.slots.pop_front();
            self.record_missed(Some(catch_up));
            self.report_position(catch_up.slots.front().copied().unwrap_or(next_live));
        }
        if let Some(replayed) = pending.take().map(|done| done.state.into_inner()) {
            let mut state = self.state.lock();
            for (live, rule) in state.rules.iter_mut().zip(replayed.rules) {
                live.close_gap(rule, replayed.evaluated_ms);
            }
            let mut share = self.alert_share.lock();
            share.measure(&state, true);
            share.end_replay();
        }
        Replay::Finished
    }
}

impl RuleState {
    /// Applies the state that replaying the rule's gap up to `replayed_ms` has produced.
    ///
    /// Only a live evaluation fires or resolves an alert, because only it sends notifications.
    fn close_gap(&mut self, replayed: Self, replayed_ms: i64) {
        match self.gap.take() {
            None => {}
            Some(Gap::Open) => {
                self.written = replayed.written;
                self.alerts.retain(|_, alert| !alert.is_pending());
                for (labels, alert) in replayed.alerts {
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
                    let alert = replayed.alerts.get(&live.labels).filter(|a| a.is_active());
                    live.active_ms = alert.map_or(resumed_ms.max(replayed_ms), |a| a.active_ms);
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
    /// `gap` are missed, and are replayed before the slot `replay_at`. Returns the first slot at
    /// which the live alert fires.
    fn fires_at(holds: &[u8], gap: std::ops::Range<i64>, replay_at: i64) -> Option<i64> {
        let evaluate = |state: &mut RuleState, at: i64| {
            let labels = Labels::from_pairs([("alertname", "A")]).unwrap();
            let condition = Condition { annotations: BTreeMap::new(), value: String::new() };
            let holding = (holds[at as usize] == b'1').then_some((labels, condition));
            let for_ms = if state.resume(at, FOR) { FOR } else { i64::MAX };
            let durations = Durations { for_ms, keep_firing_for_ms: 0 };
            alerts::update(&mut state.alerts, &holding.into_iter().collect(), at, durations);
        };
        let (mut live, mut replayed) = (RuleState::default(), RuleState::default());
        (0..holds.len() as i64).find(|at| {
            if *at == gap.start {
                replayed = live.clone();
                live.gap = Some(Gap::Open);
            }
            if *at == replay_at {
                gap.clone().for_each(|slot| evaluate(&mut replayed, slot));
                live.close_gap(replayed.clone(), gap.end - 1);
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
            for replay_at in [8, 9, 10] {
                let expected = (replay_at..length as i64).find(|at| has_held(*at));
                let actual = fires_at(&holds, gap.clone(), replay_at);
                assert_eq!(actual, expected, "{bits:0length$b}, replayed at {replay_at}");
            }
        }
    }

    #[test]
    fn unfinished_catch_up_delays_an_alert_by_at_most_its_for_duration() {
        assert_eq!(fires_at(&[b'1'; 20], 3..8, i64::MAX), Some(8 + FOR));
    }
}
