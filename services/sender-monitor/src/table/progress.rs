//! Derives the progress that rules follow from the senders of one tenant.

use varve_service::{Location, SenderProgress, TenantProgress};

use super::outage::{self, PollTimes};
use super::{Entry, Sender, Timing, delivery};

/// Updates the senders of one tenant after a poll, and returns their progress. Silence is known up to
/// `observed_ms`.
pub(super) fn update(
    tenant: &mut [Entry<'_>],
    poll: PollTimes,
    observed_ms: i64,
    timing: Timing,
) -> TenantProgress {
    outage::start_recoveries(tenant, poll, timing);
    for server in tenant.chunk_by_mut(|(a, _), (b, _)| a.server() == b.server()) {
        delivery::update(server, (poll.now, observed_ms), timing);
    }
    for (_, sender) in &mut *tenant {
        outage::end_recovery(sender, poll.now, timing);
        let delays_rules = !sender.is_down(observed_ms, timing)
            && sender.delivery.outage_ms.is_none()
            && sender.delivery.missing_ms < poll.now - timing.max_lag();
        let since_ms = sender.delivery.behind_since_ms.unwrap_or(poll.now);
        sender.delivery.behind_since_ms = delays_rules.then_some(since_ms);
    }
    let mut progress = TenantProgress::default();
    for cluster in tenant.chunk_by_mut(|(a, _), (b, _)| a.cluster == b.cluster) {
        add_cluster(&mut progress, cluster, poll, timing);
    }
    progress
}

fn add_cluster(
    progress: &mut TenantProgress,
    cluster: &mut [Entry<'_>],
    poll: PollTimes,
    timing: Timing,
) {
    let (name, on_time_ms) = (&cluster[0].0.cluster, poll.now - timing.normal_delay);
    let has_regular = cluster
        .iter()
        .any(|(id, sender)| sender.expects_samples() && !sender.is_short_lived_job(id));
    for (id, sender) in &mut *cluster {
        sender.delivery.is_auxiliary =
            sender.is_short_lived_job(id) && (has_regular || sender.delivery.is_auxiliary);
    }

    let is_main = |sender: &Sender| sender.expects_samples() && !sender.delivery.is_auxiliary;
    let is_delivering = |sender: &Sender| sender.is_delivering(poll.now, timing);
    let main = || cluster.iter().map(|(_, at)| &**at).filter(|sender| is_main(sender));
    let (reached_ms, is_silent) =
        (main().map(|sender| sender.delivery.reached_ms).max(), !main().any(is_delivering));
    if let Some(reached_ms) = reached_ms.filter(|ms| *ms < on_time_ms) {
        // A sender that was lost earlier, or that stays silent while others deliver, has a limit.
        for (_, sender) in &mut *cluster {
            if is_main(sender)
                && sender.delivery.reached_ms >= reached_ms - timing.down_after
                && (is_silent || is_delivering(sender))
            {
                sender.delivery.stalled_ms = poll.now;
            }
        }
    }

    for server in cluster.chunk_by(|(a, _), (b, _)| a.server() == b.server()) {
        let current = server.iter().filter(|(_, sender)| sender.delivery.reached_ms >= on_time_ms);
        let advanced_ms = current.map(|(_, sender)| sender.advanced_ms).max();
        for (id, sender) in server.iter().filter(|(_, sender)| sender.expects_samples()) {
            let delivery = &sender.delivery;
            let (backlog_ms, missing_ms) = match id.is_identified() || delivery.outage_ms.is_some()
            {
                // The last queues of a backlog may have less than an eighth of the series.
                true => (delivery.backlog_since(i64::MIN), delivery.missing_since(on_time_ms)),
                false => (i64::MAX, i64::MAX),
            };
            let is_partial = backlog_ms < on_time_ms && advanced_ms > Some(backlog_ms);
            progress.senders.push(SenderProgress {
                location: Location::default(),
                cluster: id.cluster.clone(),
                prometheus: id.prometheus.clone(),
                name: if is_partial { id.describe() } else { id.describe_server() },
                missing_ms,
                backlog_ms,
                reached_ms: delivery.reached_ms,
                interval_ms: sender.sample.intervals().max().unwrap_or(0),
                is_overdue: missing_ms < on_time_ms,
                is_partial,
                is_auxiliary: delivery.is_auxiliary,
                recovery_until_ms: sender.recovery_until_ms(timing),
                is_stalled: delivery.stalled_ms == poll.now,
                stalled_ms: delivery.stalled_ms,
            });
        }
    }

    if cluster.iter().any(|(_, sender)| sender.properties.is_independent) {
        progress.independent.insert(name.clone());
    }
    let monitored = cluster.iter().filter(|(id, s)| s.is_sender() && !s.is_short_lived_job(id));
    let newest_ms = monitored.map(|(_, sender)| sender.newest_ms).max();
    if !name.is_empty() && newest_ms.is_some_and(|ms| ms < poll.now - timing.down_after) {
        progress.stale.insert(name.clone());
    }
}
