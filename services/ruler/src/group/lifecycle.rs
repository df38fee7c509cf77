//! The task of a group: restores its state, evaluates it on schedule, and catches up on missed
//! evaluations.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{GroupRunner, GroupState};
use crate::state::SavedState;
use varve_alerting::alerts;

/// Interval between saves of the group's state while no alert changes. It limits the number of
/// evaluations that another ruler repeats when it takes over the group.
const SAVE_INTERVAL_MS: i64 = 5 * 60_000;

/// The missed slots that still have to be evaluated, and the state of the group before the first of
/// them.
#[derive(Default)]
struct CatchUp {
    slots: VecDeque<i64>,
    state: Mutex<GroupState>,
    /// The last slot that the group's previous owner evaluated. It is cleared once this ruler has
    /// determined which series were written at that slot.
    previous_owner_slot: Option<i64>,
}

impl GroupRunner {
    /// Evaluates the group at each slot until `stop` is canceled, then saves its state.
    pub(crate) async fn run_until(&self, stop: CancellationToken) {
        let mut catch_up = self.restore().await;
        let now = self.shared.clock.now_ms();
        let schedule = self.group().schedule;
        // If slots were missed, the latest one is evaluated immediately.
        let mut next = match catch_up.slots.back() {
            Some(latest) => *latest,
            None => schedule.after(schedule.last(now)),
        };
        if catch_up.previous_owner_slot.is_some() && catch_up.slots.is_empty() {
            catch_up.slots.push_back(next);
        }
        let mut saved = (i64::MIN, String::new());
        loop {
            let wait = next.saturating_sub(self.shared.clock.now_ms());
            let wait = Duration::from_millis(u64::try_from(wait).unwrap_or(0));
            tokio::select! {
                () = stop.cancelled() => break,
                () = self.changed.notified() => {
                    let schedule = self.group().schedule;
                    next = schedule.after(schedule.last(self.shared.clock.now_ms()));
                    continue;
                }
                () = tokio::time::sleep(wait) => {}
            }
            let before = self.state();
            if self.is_paused(&self.group()) || !self.evaluate(&self.state, next, true).await {
                // On the first failure, keep the state from before the evaluation. Catch-up starts
                // from that state.
                if catch_up.slots.is_empty() {
                    *catch_up.state.lock() = before;
                }
                if catch_up.slots.back() != Some(&next) {
                    catch_up.slots.push_back(next);
                }
            }
            self.save(next, &mut saved, false).await;
            let schedule = self.group().schedule;
            if self.is_paused(&self.group()) {
                self.resend_firing_alerts(next);
            }
            while !stop.is_cancelled()
                && !self.is_paused(&self.group())
                && self.shared.clock.now_ms() < schedule.after(next)
                && let Some(slot) = catch_up.slots.front().copied()
            {
                if let Some(last) = catch_up.previous_owner_slot {
                    if !self.recover_written_series(&catch_up.state, last).await {
                        break;
                    }
                    catch_up.previous_owner_slot = None;
                }
                let too_old = slot < self.shared.clock.now_ms() - self.shared.catch_up_window;
                if !too_old && !self.evaluate(&catch_up.state, slot, false).await {
                    break;
                }
                catch_up.slots.pop_front();
            }
            let due = schedule.last(self.shared.clock.now_ms());
            let skipped = (due - schedule.after(next)) / self.group().interval;
            self.shared.metrics.missed.inc_by(u64::try_from(skipped).unwrap_or(0));
            next = schedule.after(next).max(due);
        }
        let last = self.state.lock().evaluated_ms;
        self.save(last, &mut saved, true).await;
    }

    /// Resends firing alerts without re-evaluating their rules.
    fn resend_firing_alerts(&self, at: i64) {
        let group = self.group();
        for (rule, state) in group.rules.iter().zip(&mut self.state.lock().rules) {
            self.send_alerts(&group, &rule.expr, &mut state.alerts, at);
        }
    }

    /// Restores the alerts that the previous owner saved, and returns the slots missed since then.
    async fn restore(&self) -> CatchUp {
        let group = self.group();
        let mut catch_up = CatchUp::default();
        let saved = match crate::state::load(&self.shared.bucket, &group.key).await {
            Ok(Some(saved)) => saved,
            Ok(None) => return catch_up,
            Err(error) => {
                tracing::error!(group = group.key.name, %error, "failed to load group state, starting without its alerts");
                return catch_up;
            }
        };
        let mut state = self.state.lock();
        for (rule, state) in group.rules.iter().zip(&mut state.rules) {
            let alerts = saved.alerts.get(&rule.identity()).into_iter().flatten();
            state.alerts = alerts.map(|alert| (alert.labels.clone(), alert.clone())).collect();
        }
        state.evaluated_ms = saved.evaluated_ms;
        *catch_up.state.lock() = state.clone();
        let now = self.shared.clock.now_ms();
        let oldest = now - self.shared.catch_up_window;
        // Remember the previous owner's last slot, so that catch-up can determine which series that
        // owner wrote. Catch-up ends by repeating this task's first live evaluation, which writes
        // staleness markers for the series that no longer exist.
        catch_up.previous_owner_slot = Some(saved.evaluated_ms).filter(|last| *last > oldest);
        let mut slot = group.schedule.after(saved.evaluated_ms.max(oldest));
        while slot <= now {
            catch_up.slots.push_back(slot);
            slot = group.schedule.after(slot);
        }
        catch_up
    }

    /// Saves the state if `force` is set, an alert has changed, or the save interval has passed.
    /// `saved` holds the time and alert fingerprint of the last save.
    async fn save(&self, at: i64, saved: &mut (i64, String), force: bool) {
        let group = self.group();
        let state = self.state();
        let alerts =
            group.rules.iter().zip(state.rules).filter(|(_, state)| !state.alerts.is_empty());
        let alerts: BTreeMap<_, Vec<_>> = alerts
            .map(|(rule, state)| (rule.identity(), state.alerts.into_values().collect()))
            .collect();
        // Only fields that affect the next evaluation count as a change. Annotations and send times
        // do not.
        let fingerprint = alerts.values().flatten().map(|alert: &alerts::Alert| {
            (
                &alert.labels,
                alert.active_ms,
                alert.fired_ms,
                alert.resolved_ms,
                alert.keep_firing_since_ms,
            )
        });
        let fingerprint = format!("{:?}", fingerprint.collect::<Vec<_>>());
        if !force && fingerprint == saved.1 && at < saved.0 + SAVE_INTERVAL_MS {
            return;
        }
        let object = SavedState { group: group.key.id(), evaluated_ms: at, alerts };
        match crate::state::save(&self.shared.bucket, &group.key, &object).await {
            Ok(()) => *saved = (at, fingerprint),
            Err(error) => {
                tracing::warn!(group = group.key.name, %error, "failed to save group state");
            }
        }
    }
}
