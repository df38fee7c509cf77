//! Detects the outages of Varve, and follows the senders that deliver their backlogs afterward.

use std::collections::BTreeSet;

use super::{Entry, Sender, Timing};

/// The facts about one poll that indicate an outage.
#[derive(Clone, Copy)]
pub(super) struct PollTimes {
    pub(super) previous: i64,
    pub(super) now: i64,
    /// Whether no distributor is known to have run since the previous poll.
    pub(super) follows_outage: bool,
}

impl Sender {
    /// Returns whether at least one queue was on time at `time_ms`.
    fn was_on_time(&self, time_ms: i64, timing: Timing) -> bool {
        self.delivery.reached_ms >= (time_ms - 3 * timing.normal_delay).max(1)
    }

    /// Returns whether samples are overdue because the sender is silent. Series that were missing before
    /// its last samples do not show that.
    fn has_stopped(&self, now: i64, timing: Timing) -> bool {
        let since_silence = self.advanced_ms - timing.normal_delay..now - timing.normal_delay;
        since_silence.contains(&self.delivery.missing_ms) || !self.is_delivering(now, timing)
    }

    /// Returns the time until which all rules wait for the sender after an outage, or 0.
    pub(super) fn recovery_until_ms(&self, timing: Timing) -> i64 {
        self.delivery.outage_ms.map_or(0, |outage_ms| {
            (outage_ms + timing.max_wait).min(outage_ms.max(self.advanced_ms) + timing.down_after)
        })
    }
}

/// Returns the time before the outage that the poll has observed for one tenant, if there is one.
fn outage_start(tenant: &[Entry<'_>], poll: PollTimes, timing: Timing) -> Option<i64> {
    if poll.follows_outage {
        return Some(poll.previous);
    }
    let advanced_ms = tenant.iter().map(|(_, sender)| sender.advanced_ms).max()?;
    let silence_ms = poll.now - advanced_ms;
    if silence_ms < timing.normal_delay {
        return None;
    }
    let has_failed = tenant.iter().any(|(_, sender)| sender.failed_ms > poll.previous);
    // If all of several servers stop, the path to Varve has probably failed. They may also be dead,
    // so the silence and the wait that follows it end within `max_wait`.
    let mut active = tenant.iter().filter(|(_, sender)| {
        sender.properties.is_independent
            && sender.expects_samples()
            && sender.was_on_time(advanced_ms, timing)
    });
    let have_all_stopped = active.clone().map(|(id, _)| id.server()).collect::<BTreeSet<_>>().len()
        > 1
        && active.all(|(_, sender)| sender.has_stopped(poll.now, timing))
        && silence_ms <= (timing.max_wait - timing.down_after).max(timing.down_after);
    (has_failed || have_all_stopped).then_some(advanced_ms)
}

/// Starts the recoveries of one tenant. Call this before the deliveries are updated.
pub(super) fn start_recoveries(tenant: &mut [Entry<'_>], poll: PollTimes, timing: Timing) {
    let Some(start_ms) = outage_start(tenant, poll, timing) else { return };
    for (id, sender) in tenant {
        let is_regular = id.is_identified() || sender.sample.intervals().next().is_some();
        if sender.delivery.outage_ms.is_some()
            || (is_regular && sender.was_on_time(start_ms, timing))
        {
            sender.delivery.outage_ms = Some(poll.now);
        }
    }
}

/// Ends the recovery of a sender that has returned and is on time, or that has reached the limit.
pub(super) fn end_recovery(sender: &mut Sender, now: i64, timing: Timing) {
    let is_on_time =
        sender.delivery.backlog_since(now - timing.normal_delay) >= now - timing.max_lag();
    let has_returned =
        sender.delivery.outage_ms.is_some_and(|ms| ms < now && ms <= sender.advanced_ms);
    if (is_on_time && has_returned) || now >= sender.recovery_until_ms(timing) {
        sender.delivery.outage_ms = None;
    }
}
