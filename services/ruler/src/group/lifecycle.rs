//! The task of a group: restores its state, evaluates it on schedule, and saves its state.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use varve_alerting::alerts::Alert;

use super::GroupRunner;
use super::catch_up::CatchUp;
use super::state::Gap;
use crate::rules::Group;
use crate::schedule::Schedule;

/// Interval between saves of the group's state while no alert changes. It limits the number of
/// evaluations that another ruler repeats when it takes over the group.
const SAVE_INTERVAL_MS: i64 = 5 * 60_000;
/// Time for which catching up may delay the first live evaluation after an interruption.
/// The remaining slots are caught up between live evaluations.
const MAX_RESUME_DELAY_MS: i64 = 5_000;

impl GroupRunner {
    /// Evaluates the group at each slot until `stop` is canceled, then saves its state.
    pub(crate) async fn run_until(&self, stop: CancellationToken) {
        let now = || self.shared.clock.now_ms();
        let may_run_until =
            |deadline| !stop.is_cancelled() && !self.is_paused() && now() < deadline;
        let (mut next, mut catch_up) = self.restore().await;
        let mut is_resuming = true;
        let mut saved = (i64::MIN, String::new());
        loop {
            let wait = Duration::from_millis(u64::try_from(next - now()).unwrap_or(0));
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.changed.notified() => {
                    let schedule = self.apply_definition(catch_up.as_ref()).await;
                    next = schedule.after(schedule.last(now()));
                    continue;
                }
                () = tokio::time::sleep(wait) => {}
            }
            if is_resuming {
                let deadline = now() + MAX_RESUME_DELAY_MS;
                self.catch_up(&mut catch_up, || may_run_until(deadline)).await;
            }
            let (before, is_paused) = (self.state(), self.is_paused());
            let Group { schedule, interval, .. } = *before.group;
            if is_paused {
                self.open_gap();
                self.resend_firing_alerts(next);
            }
            let is_missed = is_paused || !self.evaluate(&self.state, next, true).await;
            // An unfinished catch-up also repeats the first live evaluation, to write staleness
            // markers for the series that ended with it.
            if is_missed || (is_resuming && catch_up.is_some()) {
                catch_up.get_or_insert_with(|| CatchUp::new(before)).slots.push_back(next);
            }
            if let Some(catch_up) = catch_up.as_mut().filter(|_| is_missed) {
                // Queries that hang until their timeout also miss the following slots.
                let due = schedule.last(now());
                while schedule.after(next) < due {
                    next = schedule.after(next);
                    catch_up.slots.push_back(next);
                }
            }
            is_resuming = self.state.lock().evaluated_ms != next;
            self.save(&mut saved, false).await;
            self.catch_up(&mut catch_up, || may_run_until(schedule.after(next))).await;
            let due = schedule.last(now());
            let skipped = (due - schedule.after(next)) / interval;
            self.shared.metrics.missed.inc_by(u64::try_from(skipped).unwrap_or(0));
            next = schedule.after(next).max(due);
        }
        self.save(&mut saved, true).await;
    }

    /// Switches the live state and the catch-up state to the latest definition of the group, and
    /// returns its schedule. Definitions change only here, so never during an evaluation.
    async fn apply_definition(&self, catch_up: Option<&CatchUp>) -> Schedule {
        let (group, now) = (self.group(), self.shared.clock.now_ms());
        self.state.lock().switch_to(&group, now);
        if let Some(mut state) = catch_up.map(|catch_up| catch_up.state.lock()) {
            state.switch_to(&group, now);
            state.orphaned_series.clear();
        }
        self.shared.adopt_alerts(&self.state).await;
        group.schedule
    }

    /// Records that no rule of the group was evaluated.
    fn open_gap(&self) {
        self.state.lock().rules.iter_mut().for_each(|rule| rule.gap = Some(Gap::Open));
    }

    /// Resends firing alerts without re-evaluating their rules.
    fn resend_firing_alerts(&self, at: i64) {
        let mut state = self.state.lock();
        (0..state.rules.len()).for_each(|i| self.send_alerts(&mut state, i, at));
    }

    /// Restores the state that the previous owner saved. Returns the first slot to evaluate live,
    /// and the slots that were missed before it.
    async fn restore(&self) -> (i64, Option<CatchUp>) {
        let group = self.group();
        match self.shared.load_state(Arc::clone(&group)).await {
            Ok(state) => *self.state.lock() = state,
            Err(error) => {
                tracing::error!(group = group.key.name, %error, "failed to load group state, starting without its alerts");
            }
        }
        self.is_restored.store(true, Ordering::Release);
        let (saved, now) = (self.state(), self.shared.clock.now_ms());
        let latest = saved.group.schedule.last(now);
        let upcoming = saved.group.schedule.after(latest);
        if saved.evaluated_ms == 0 {
            return (upcoming, None);
        }
        // If slots were missed, the latest one is evaluated immediately.
        let next = if saved.evaluated_ms < latest { latest } else { upcoming };
        self.open_gap();
        (next, Some(CatchUp::after_takeover(saved, now - self.shared.catch_up_window, next)))
    }

    /// Saves the state if `force` is set, an alert has changed or is pending, or the save interval
    /// has passed. `saved` holds the time and fingerprint of the last save.
    async fn save(&self, saved: &mut (i64, String), force: bool) {
        let (state, now) = (self.state.lock().to_saved(), self.shared.clock.now_ms());
        // Only fields that affect the next evaluation count as a change. Annotations and send times
        // do not. For a pending alert, the time up to which its condition is known does.
        let alert_fields = |alert: &Alert| {
            let Alert { labels, active_ms, fired_ms, resolved_ms, keep_firing_since_ms, .. } =
                alert;
            let observed_ms = alert.is_pending().then_some(state.evaluated_ms);
            let times = (active_ms, fired_ms, resolved_ms, keep_firing_since_ms, observed_ms);
            format!("{labels:?} {times:?}")
        };
        let mut fingerprint = String::new();
        for rule in &state.rules {
            fingerprint.push_str(&format!("{:?}", (&rule.signature, rule.removed_ms)));
            fingerprint.extend(rule.alerts.values().map(alert_fields));
        }
        if !force && fingerprint == saved.1 && now < saved.0 + SAVE_INTERVAL_MS {
            return;
        }
        let key = &self.group().key;
        match crate::state::save(&self.shared.bucket, key, state).await {
            Ok(()) => *saved = (now, fingerprint),
            Err(error) => tracing::warn!(group = key.name, %error, "failed to save group state"),
        }
    }
}
