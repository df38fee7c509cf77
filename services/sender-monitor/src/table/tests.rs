//! Tests for the silence of senders and its alerts.

use varve_model::Error;
use varve_service::SenderCapacity;

use super::*;
use crate::liveness;

const MINUTE: i64 = 60_000;
/// The default settings.
pub(super) const TIMING: Timing = Timing {
    normal_delay: 30_000,
    down_after: 5 * MINUTE,
    max_wait: 15 * MINUTE,
    query_offset: MINUTE,
};

fn sender(replica: &str, samples: u64, minute: i64) -> v1::Sender {
    let (tenant, cluster, replica) = ("t".to_owned(), "eu".to_owned(), replica.to_owned());
    let (seen_ms, newest_ms) = (minute * MINUTE, minute * MINUTE);
    v1::Sender { tenant, cluster, replica, samples, seen_ms, newest_ms, ..Default::default() }
}

fn table(saved: SavedState) -> SenderTable {
    SenderTable::new(saved, TIMING)
}

fn alert_count(table: &SenderTable, minute: i64) -> usize {
    liveness::find(table, minute * MINUTE, TIMING.down_after).values().flatten().count()
}

/// Returns the poll of one distributor that has been reachable since `minute`.
fn poll(minute: i64, senders: &[v1::Sender]) -> Poll {
    let (senders, polled_since_ms) = (senders.to_vec(), minute * MINUTE + 1);
    let report = v1::SendersResponse { senders, polled_since_ms, ..Default::default() };
    Poll { reports: vec![("d1".to_owned(), report)], failures: Vec::new() }
}

/// Returns the first minute at which a sender is down that wrote last in minute 1. `poll_at` returns
/// the poll of each later minute. After a minute without a poll, a new owner takes over.
fn down_at(poll_at: impl Fn(i64) -> Option<Poll>) -> Option<i64> {
    let mut current = table(SavedState::default());
    current.record_poll(poll(0, &[sender("a", 1, 1)]), MINUTE);
    (2..40).find(|minute| {
        match poll_at(*minute) {
            Some(poll) => drop(current.record_poll(poll, minute * MINUTE)),
            None => current = table(current.to_saved()),
        }
        current.status().senders[0].down
    })
}

#[test]
fn rate_excludes_the_samples_before_the_first_poll() {
    let mut current = table(SavedState::default());
    for (minute, expected) in [(10, 0.0), (11, 1.0)] {
        current.record_poll(poll(0, &[sender("a", 60 * minute as u64, minute)]), minute * MINUTE);
        assert!((current.status().senders[0].rate - expected).abs() < 0.001);
    }
}

#[test]
fn refusal_is_recent_for_five_minutes() {
    let refusing = |count: u64, minute| {
        let refused = [("series_limit".to_owned(), count)].into();
        poll(0, &[v1::Sender { refused, ..sender("a", 1, minute) }])
    };
    let mut current = table(SavedState::default());
    for (minute, count, expected) in [(1, 1, true), (5, 1, true), (7, 1, false), (8, 2, true)] {
        current.record_poll(refusing(count, minute), minute * MINUTE);
        assert_eq!(current.status().senders[0].recently_refused, expected, "minute {minute}");
    }
    let mut successor = table(current.to_saved());
    successor.record_poll(refusing(2, 20), 20 * MINUTE);
    assert!(!successor.status().senders[0].recently_refused);
}

#[test]
fn silence_counts_only_while_all_distributors_can_be_polled() {
    assert_eq!(down_at(|_| Some(poll(0, &[]))), Some(7));
    assert_eq!(down_at(|minute| (minute > 5).then(|| poll(0, &[]))), Some(7));
    let two_outages = |minute| match minute {
        10..12 => Some(poll(10, &[])),
        20.. => Some(poll(20, &[])),
        _ => None,
    };
    assert_eq!(down_at(two_outages), Some(25));
    let without_distributors =
        |minute| Some(if minute < 10 { Poll::default() } else { poll(10, &[]) });
    assert_eq!(down_at(without_distributors), Some(16));
    let failed_polls = |minute| {
        let failure = (minute < 20).then(|| ("d2".to_owned(), Error::invalid("too large")));
        Some(Poll { failures: failure.into_iter().collect(), ..poll(0, &[]) })
    };
    assert_eq!(down_at(failed_polls), Some(20));
}

#[test]
fn ha_pair_alerts_only_when_both_replicas_are_down() {
    let mut current = table(SavedState::default());
    current.record_poll(poll(0, &[sender("a", 60, 1), sender("b", 60, 1)]), MINUTE);
    // The distributor restarts, which resets its counters.
    current.record_poll(poll(1, &[sender("a", 20, 8)]), 8 * MINUTE);
    let senders = current.status().senders;
    assert_eq!((senders[0].samples, senders[0].down, senders[1].down), (80, false, true));
    let history = &senders[0].rate_history;
    assert_eq!((history.len(), history[0], history[7]), (8, 0.0, (20.0 / 420.0_f64) as f32));
    assert_eq!(alert_count(&current, 8), 0);
    let tenant = TenantId::new("t").unwrap();
    assert_eq!(current.record_poll(poll(1, &[]), 14 * MINUTE).tenants[&tenant].stale.len(), 1);
    assert_eq!(alert_count(&current, 14), 1);
    // The cluster is forgotten together with its last sender.
    for (replica, forgotten) in [("a", 0), ("b", 1)] {
        assert!(current.forget(|id| id.replica == replica, 15 * MINUTE));
        let progress = current.record_poll(poll(1, &[]), 15 * MINUTE);
        assert_eq!(progress.tenants[&tenant].forgotten.len(), forgotten);
    }
    // The distributor still reports a forgotten sender. It reappears only after a new write.
    current.record_poll(poll(1, &[sender("a", 20, 8)]), 16 * MINUTE);
    assert_eq!((current.status().senders.len(), alert_count(&current, 16)), (0, 0));
    current.record_poll(poll(1, &[sender("a", 30, 17)]), 17 * MINUTE);
    assert_eq!(current.status().senders[0].samples, 10);
}

#[test]
fn changing_senders_displace_only_short_lived_senders_of_their_tenant() {
    let named = |tenant: &str, cluster: &str, minute| v1::Sender {
        tenant: tenant.to_owned(),
        cluster: cluster.to_owned(),
        ..sender("", 1, minute)
    };
    let mut current = table(SavedState::default());
    for minute in 0..200 {
        // The long-lived sender goes down, and distributors report idle senders for a while.
        let mut senders = vec![named("t", "old", minute.min(90)), named("quiet", "brief", 0)];
        senders
            .extend((minute.max(70) - 60..=minute).map(|at| named("t", &format!("new{at}"), at)));
        let mut poll = poll(0, &senders);
        current.apply_limit(&mut poll, minute * MINUTE, SenderCapacity(100), |_| 4);
        current.record_poll(poll, minute * MINUTE);
        let (senders, alerts) = (current.senders().count(), alert_count(&current, minute));
        assert!(senders <= 5 && alerts <= 5, "minute {minute}: {alerts}");
        if minute % 50 == 49 {
            current = table(current.to_saved());
        }
    }
    let senders = current.status().senders;
    assert_eq!(
        (&*senders[0].cluster, &*senders[4].cluster, senders[4].down),
        ("brief", "old", true)
    );
    assert!(senders[1..4].iter().all(|sender| sender.seen_ms > 180 * MINUTE), "{senders:?}");
}

#[test]
fn new_replica_replaces_its_predecessor_at_the_limit() {
    let mut current = table(SavedState::default());
    for (replica, minute) in [("a", 0), ("a", 100), ("b", 101), ("b", 103), ("b", 104), ("b", 107)]
    {
        let mut poll = poll(0, &[sender(replica, 1, minute)]);
        current.apply_limit(&mut poll, minute * MINUTE, SenderCapacity(100), |_| 1);
        current.record_poll(poll, minute * MINUTE);
        let alerts = alert_count(&current, minute);
        assert_eq!((current.status().senders.len(), alerts), (1, 0), "minute {minute}");
    }
    assert_eq!(current.status().senders[0].replica, "b");
}

#[test]
fn tenants_share_the_capacity_and_each_can_track_an_ha_pair() {
    let mut senders = Vec::new();
    for (tenant, count) in [("a", 100), ("b", 100), ("c", 100), ("quiet", 2)] {
        let of_tenant =
            |i: u32| v1::Sender { tenant: tenant.to_owned(), ..sender(&i.to_string(), 1, 1) };
        senders.extend((0..count).map(of_tenant));
    }
    let mut current = table(SavedState::default());
    for _poll in 0..2 {
        let mut poll = poll(0, &senders);
        let full = current.apply_limit(&mut poll, MINUTE, SenderCapacity(80), |_| 100);
        current.record_poll(poll, MINUTE);
        let tracked = ["a", "b", "c", "quiet"].map(|tenant| current.senders_of(tenant).count());
        assert_eq!((tracked, full.len()), ([70, 9, 2, 2], 3));
    }
}
