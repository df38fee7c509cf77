//! Tests of the progress of simulated senders, with the default settings.

use varve_model::TenantId;
use varve_service::{LabelOrigin, Progress, SenderProgress};
use varve_wire::v1;

use self::Delivery::{After, Ending, Silent};
use super::tests::TIMING;
use super::{SenderId, SenderTable};
use crate::liveness;
use crate::rpc::Poll;
use crate::saved::SavedState;

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const SCRAPE_INTERVAL: i64 = 30 * SECOND;

/// The way in which a sender delivers one series.
#[derive(Clone, Copy, PartialEq)]
enum Delivery {
    /// The samples arrive with this delay.
    After(i64),
    Silent,
    /// The next sample is a stale marker.
    Ending,
}

struct Sender {
    report: v1::Sender,
    series: Vec<(v1::SeriesProgress, Delivery)>,
    scrape_interval: i64,
    failed_ms: i64,
}

struct Fleet {
    now: i64,
    senders: Vec<Sender>,
    table: SenderTable,
    progress: Progress,
    /// The start of the distributors.
    started_ms: i64,
}

impl Fleet {
    /// Starts senders with 64 series each. A name has the form `cluster/prometheus/replica`.
    fn new(names: &[&str]) -> Self {
        Self::prepare(names, |_| {})
    }

    /// Starts senders like [`Self::new`], after `change` has configured them.
    fn prepare(names: &[&str], change: impl FnOnce(&mut Self)) -> Self {
        let sender = |name: &&str| {
            let mut parts = name.split('/').map(str::to_owned);
            let [cluster, prometheus, replica] = [(); 3].map(|()| parts.next().unwrap_or_default());
            let id = SenderId { tenant: "anonymous".to_owned(), cluster, prometheus, replica };
            let report = v1::Sender { writes_alone: true, ..id.to_proto() };
            let series = |id| (v1::SeriesProgress { id, ..Default::default() }, After(0));
            Sender {
                report,
                series: (0..64).map(series).collect(),
                scrape_interval: SCRAPE_INTERVAL,
                failed_ms: 0,
            }
        };
        let senders = names.iter().map(sender).collect();
        let (now, table) = (1_800_000_000_000, SenderTable::new(SavedState::default(), TIMING));
        let mut fleet =
            Self { now, senders, table, progress: Progress::default(), started_ms: now };
        change(&mut fleet);
        fleet.run(3 * MINUTE);
        fleet
    }

    /// Changes the delivery of the first `count` series of a sender.
    fn set(&mut self, sender: usize, count: usize, delivery: Delivery) {
        self.senders[sender].series[..count].iter_mut().for_each(|series| series.1 = delivery);
    }

    /// Records a poll with the given reports of each distributor.
    fn poll(&mut self, reports: Vec<Vec<v1::Sender>>) {
        let report = |(i, senders): (usize, _)| {
            let polled_since_ms = self.started_ms;
            (i.to_string(), v1::SendersResponse { senders, polled_since_ms, ..Default::default() })
        };
        let reports = reports.into_iter().enumerate().map(report).collect();
        self.progress = self.table.record_poll(Poll { reports, failures: Vec::new() }, self.now);
    }

    fn run(&mut self, duration: i64) {
        for _ in 0..duration / (5 * SECOND) {
            self.now += 5 * SECOND;
            let reports = self.senders.iter_mut().map(|sender| sender.write(self.now)).collect();
            self.poll(vec![reports]);
        }
    }

    /// Changes the delivery of all series of the first senders, and runs for `duration`.
    fn deliver(&mut self, deliveries: &[Delivery], duration: i64) {
        for (sender, delivery) in deliveries.iter().enumerate() {
            self.set(sender, 64, *delivery);
        }
        self.run(duration);
    }

    /// Restarts Varve with its saved state after `duration`. The senders have not resumed yet.
    fn outage(&mut self, duration: i64) {
        let saved = serde_json::to_value(self.table.to_saved()).unwrap();
        self.table = SenderTable::new(serde_json::from_value(saved).unwrap(), TIMING);
        self.now += duration;
        self.started_ms = self.now;
        (0..self.senders.len()).for_each(|sender| self.set(sender, 64, Silent));
        self.poll(vec![Vec::new()]);
    }

    fn progress(&self) -> &[SenderProgress] {
        &self.progress.tenants[&TenantId::anonymous()].senders
    }

    /// Returns by how many whole minutes the slowest sender of a cluster is behind.
    fn lag(&self, cluster: &str) -> i64 {
        let senders = self.progress().iter().filter(|sender| sender.cluster == cluster);
        senders.map(|sender| (self.now - sender.missing_ms).max(0) / MINUTE).max().unwrap()
    }

    /// Returns the last sender that all rules wait for.
    fn awaited(&self) -> Option<String> {
        let awaited = self.progress().iter().rfind(|sender| sender.recovery_until_ms > self.now);
        awaited.map(|sender| sender.name.clone())
    }

    /// Returns the names of the active built-in alerts.
    fn alerts(&self) -> Vec<String> {
        let alerts =
            liveness::find(&self.table, self.now, TIMING.down_after).into_values().flatten();
        alerts.map(|(labels, _)| labels.get("alertname").to_owned()).collect()
    }

    /// Gives a sender the series from `first` on, so that it is a shard of its own.
    fn shard(&mut self, sender: usize, first: u64) {
        let all = self.senders[sender].series.iter_mut();
        all.zip(first..).for_each(|((series, _), id)| series.id = id);
    }
}

impl Sender {
    fn write(&mut self, now: i64) -> v1::Sender {
        for (series, delivery) in &mut self.series {
            let until = match *delivery {
                After(delay) => now - delay,
                Ending if !series.has_ended => now,
                Ending | Silent => continue,
            };
            let phase = series.id.cast_signed() * 7_919 % self.scrape_interval;
            let newest_ms = until - (until - phase) % self.scrape_interval;
            if newest_ms > series.newest_ms {
                let has_ended = *delivery == Ending;
                *series = v1::SeriesProgress { newest_ms, has_ended, ..*series };
                self.report.newest_ms = self.report.newest_ms.max(newest_ms);
                self.report.seen_ms = now;
            }
        }
        let series = self.series.iter().map(|(series, _)| *series).collect();
        let failed_ms = self.failed_ms;
        let progress = v1::SenderProgress { series, failed_ms, level: 0, ids_omit_replica: true };
        v1::Sender { progress: Some(progress), ..self.report.clone() }
    }
}

/// Returns the report of a distributor that samples at `level`.
fn at_level(mut report: v1::Sender, level: u32) -> v1::Sender {
    let progress = report.progress.as_mut().unwrap();
    progress.level = level;
    progress.series.retain(|series| series.id.trailing_zeros() >= level);
    report
}

#[test]
fn cluster_is_as_far_as_its_slowest_queue() {
    for delivery in [Silent, After(3 * MINUTE + 10 * SECOND)] {
        let mut fleet = Fleet::new(&["eu", "us"]);
        assert!(fleet.progress()[0].missing_ms > fleet.now);
        fleet.set(0, 16, delivery);
        fleet.run(3 * MINUTE + 30 * SECOND);
        assert_eq!((fleet.lag("eu"), fleet.lag("us"), fleet.awaited()), (3, 0, None));
        fleet.set(0, 16, After(0));
        fleet.run(35 * SECOND);
        assert_eq!(fleet.lag("eu"), 0);
    }
}

#[test]
fn ended_series_small_lags_and_longer_intervals_do_not_hold_back_a_cluster() {
    // The changed series, the scrape interval, the tolerated minutes, and the checks after them.
    let cases = [
        ((32, Ending), SCRAPE_INTERVAL, 0, (20, MINUTE)),
        ((4, Silent), SCRAPE_INTERVAL, 0, (20, MINUTE)),
        ((32, Silent), SCRAPE_INTERVAL, 6, (20, MINUTE)),
        ((32, After(10 * MINUTE)), SCRAPE_INTERVAL, 16, (20, MINUTE)),
        ((64, After(45 * SECOND)), SCRAPE_INTERVAL, 0, (60, 5 * SECOND)),
        ((64, After(0)), 4 * MINUTE, 30, (20, 30 * SECOND)),
    ];
    for (case, ((count, delivery), interval, minutes, (checks, step))) in (0..).zip(cases) {
        let mut fleet = Fleet::new(&["eu"]);
        fleet.set(0, count, delivery);
        fleet.senders[0].scrape_interval = interval;
        fleet.run(minutes * MINUTE);
        for _ in 0..checks {
            fleet.run(step);
            assert_eq!(fleet.lag("eu"), 0, "case {case}");
        }
    }
}

#[test]
fn replica_covers_its_partner_but_a_shard_does_not() {
    let mut fleet = Fleet::prepare(&["eu/k8s/0", "eu/k8s/1", "eu/k8s/shard"], |at| at.shard(2, 64));
    fleet.deliver(&[Silent], 10 * MINUTE);
    assert_eq!((fleet.lag("eu"), fleet.alerts()), (0, Vec::new()));
    fleet.deliver(&[Silent, After(0), Silent], 10 * MINUTE + 5 * SECOND);
    assert_eq!((fleet.lag("eu"), fleet.alerts()), (10, vec!["SenderDown".to_owned()]));
    assert!(fleet.progress().iter().all(|sender| !sender.is_stalled));

    // The shard that was lost first does not count toward the stall of the cluster.
    fleet.deliver(&[Silent; 3], 120 * MINUTE);
    assert_eq!(Vec::from_iter(fleet.progress().iter().map(|at| at.is_stalled)), [true, false]);
}

#[test]
fn shard_whose_series_have_moved_raises_no_alert() {
    let mut fleet = Fleet::prepare(&["eu/k8s/0", "eu/k8s/1"], |fleet| fleet.shard(1, 64));
    let moved = fleet.senders.remove(1).series;
    fleet.senders[0].series.extend(moved);
    for _ in 0..20 {
        fleet.run(MINUTE);
        assert_eq!((fleet.lag("eu"), fleet.alerts()), (0, Vec::new()));
    }
}

#[test]
fn sparse_sender_is_down_only_when_a_sample_is_missing() {
    let mut fleet = Fleet::prepare(&["edge/k8s"], |fleet| {
        fleet.senders[0].series.truncate(1);
        fleet.senders[0].scrape_interval = 10 * MINUTE;
    });
    fleet.run(7 * MINUTE);
    for _ in 0..30 {
        fleet.run(MINUTE);
        assert_eq!(fleet.alerts(), [""; 0]);
    }
    fleet.set(0, 1, Silent);
    fleet.run(11 * MINUTE + 5 * SECOND);
    assert_eq!(fleet.alerts(), ["SenderDown"]);
}

#[test]
fn steady_lag_raises_an_alert_after_it_has_delayed_rules() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.deliver(&[After(3 * MINUTE)], 5 * MINUTE);
    assert_eq!(fleet.alerts(), [""; 0]);
    fleet.run(2 * MINUTE);
    assert_eq!(fleet.alerts(), ["SenderBehind"]);
}

#[test]
fn lost_sender_does_not_share_the_stall_of_a_lagging_cluster() {
    let mut fleet = Fleet::new(&["eu/lagging", "eu/lost"]);
    fleet.deliver(&[After(3 * MINUTE), Silent], 4 * MINUTE);
    assert_eq!(Vec::from_iter(fleet.progress().iter().map(|at| at.is_stalled)), [true, false]);
}

#[test]
fn pause_between_the_scrapes_of_the_last_running_sender_is_not_an_outage() {
    let mut fleet = Fleet::prepare(&["eu/a", "eu/b", "us"], |fleet| {
        fleet.senders[2].series.truncate(1);
        fleet.senders[2].scrape_interval = MINUTE;
    });
    (0..2).for_each(|sender| fleet.set(sender, 64, Silent));
    for _ in 0..60 {
        fleet.run(5 * SECOND);
        assert_eq!(fleet.awaited(), None);
    }
}

#[test]
fn job_raises_an_alert_only_after_a_run_of_one_hour() {
    let mut fleet = Fleet::new(&["eu", "eu/k8s"]);
    let job = fleet.table.senders().next().unwrap().0.clone();
    fleet.table.set_origin(&job, Some(LabelOrigin::Unscraped), fleet.now);
    for (minutes, alerts) in [(30, 0), (30, 0), (61, 1)] {
        fleet.deliver(&[After(0)], minutes * MINUTE);
        fleet.deliver(&[Silent], 20 * MINUTE);
        assert_eq!((fleet.alerts().len(), fleet.progress()[0].is_auxiliary), (alerts, alerts == 0));
    }
}

#[test]
fn series_with_a_fast_clock_does_not_hide_a_silent_sender() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.set(0, 1, After(-4 * MINUTE));
    fleet.run(20 * MINUTE);
    fleet.deliver(&[Silent], 2 * MINUTE + 10 * SECOND);
    assert_eq!(fleet.lag("eu"), 2);
}

#[test]
fn wait_after_an_outage_gives_the_last_queues_of_active_senders_a_moment() {
    let mut fleet = Fleet::new(&["eu", "us", "dead"]);
    fleet.deliver(&[After(0), After(0), Silent], 10 * MINUTE);
    assert_eq!(fleet.awaited(), None);
    fleet.outage(9 * MINUTE);
    fleet.set(0, 64, After(0));
    fleet.set(1, 60, After(0));
    fleet.run(20 * SECOND);
    assert_eq!((fleet.awaited().as_deref(), fleet.lag("us")), (Some(r#"cluster "us""#), 9));
    fleet.run(15 * SECOND);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn backlog_of_the_slower_replica_is_awaited_unless_it_lagged_before_the_outage() {
    for (lag, is_awaited) in [(0, true), (20 * MINUTE, false)] {
        let mut fleet = Fleet::prepare(&["eu/k8s/0", "eu/k8s/1"], |at| at.set(1, 64, After(lag)));
        fleet.outage(10 * MINUTE);
        fleet.deliver(&[After(0), After(lag + 9 * MINUTE)], 4 * MINUTE);
        assert_eq!((fleet.lag("eu"), fleet.awaited().is_some()), (0, is_awaited));
        fleet.run(90 * SECOND);
        assert_eq!(fleet.awaited(), None);
    }
}

#[test]
fn first_start_is_not_an_outage() {
    let mut fleet = Fleet::new(&["eu"]);
    fleet.table = SenderTable::new(SavedState::default(), TIMING);
    fleet.run(5 * SECOND);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn wait_after_an_outage_has_a_limit() {
    for (delivery, minutes) in [(Silent, 5), (After(8 * MINUTE), 15)] {
        let mut fleet = Fleet::new(&["eu", "us"]);
        fleet.outage(9 * MINUTE);
        fleet.deliver(&[After(0), delivery], minutes * MINUTE - 10 * SECOND);
        assert!(fleet.awaited().is_some(), "{minutes}");
        fleet.run(20 * SECOND);
        assert_eq!(fleet.awaited(), None, "{minutes}");
    }
}

#[test]
fn silence_of_all_senders_counts_as_an_outage() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.deliver(&[Silent, Silent], MINUTE);
    assert!(fleet.awaited().is_some());
    fleet.run(10 * MINUTE);
    assert!(fleet.awaited().is_some());
    fleet.run(5 * MINUTE);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn sender_whose_series_have_ended_is_not_awaited() {
    let mut fleet = Fleet::new(&["eu", "database"]);
    fleet.deliver(&[After(0), Ending], MINUTE);
    assert_eq!(fleet.table.senders().count(), 1);
    fleet.outage(MINUTE);
    fleet.deliver(&[After(0)], 35 * SECOND);
    assert_eq!((fleet.progress().len(), fleet.awaited()), (1, None));
}

#[test]
fn write_that_fails_slowly_starts_an_outage() {
    let mut fleet = Fleet::new(&["eu"]);
    fleet.deliver(&[Silent], 110 * SECOND);
    fleet.senders[0].failed_ms = fleet.now + SECOND;
    fleet.run(4 * MINUTE);
    assert!(fleet.awaited().is_some());
    fleet.run(2 * MINUTE);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn series_that_move_to_a_distributor_with_a_smaller_sample_are_not_late() {
    let mut fleet = Fleet::new(&["eu"]);
    fleet.senders[0].series.iter_mut().for_each(|series| series.0.interval_ms = SCRAPE_INTERVAL);
    let former = fleet.senders[0].write(fleet.now);
    for poll in 0..40 {
        fleet.now += 5 * SECOND;
        // Every second poll finds no new write.
        let current = at_level(fleet.senders[0].write(fleet.now - poll % 2 * 5 * SECOND), 1);
        fleet.poll(vec![vec![former.clone()], vec![current]]);
        assert_eq!(fleet.lag("eu"), 0, "poll {poll}");
    }
}

#[test]
fn stalled_queue_is_noticed_after_a_distributor_with_a_smaller_sample_has_left() {
    let mut fleet = Fleet::new(&["eu"]);
    fleet.senders[0].series.iter_mut().for_each(|series| series.0.interval_ms = SCRAPE_INTERVAL);
    fleet.set(0, 16, Silent);
    fleet.run(10 * SECOND);
    let former = at_level(fleet.senders[0].write(fleet.now), 2);
    for _ in 0..40 {
        fleet.now += 5 * SECOND;
        let current = fleet.senders[0].write(fleet.now);
        fleet.poll(vec![vec![former.clone()], vec![current]]);
    }
    assert_eq!(fleet.lag("eu"), 3);
}

#[test]
fn stopped_sender_with_a_future_timestamp_is_not_awaited() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.senders[0].report.newest_ms = fleet.now + 10 * MINUTE;
    fleet.deliver(&[Silent], 3 * MINUTE);
    fleet.outage(MINUTE);
    fleet.deliver(&[Silent, After(0)], MINUTE);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn cluster_that_returns_just_before_a_crash_is_awaited() {
    // The late series have ended without stale markers, or their queues still wait for a retry.
    for late_series in [0, 4, 48] {
        let mut fleet = Fleet::new(&["eu", "us"]);
        fleet.run(8 * MINUTE);
        fleet.deliver(&[Silent], 8 * MINUTE);
        let summary = fleet.table.summary();
        fleet.set(0, 64, After(0));
        fleet.set(0, late_series, Silent);
        fleet.run(10 * SECOND);
        // Within this time, only a new summary is saved.
        assert_ne!(fleet.table.summary(), summary, "{late_series}");
        fleet.outage(9 * MINUTE);
        fleet.deliver(&[Silent, After(0)], MINUTE);
        assert!(fleet.progress()[0].recovery_until_ms > fleet.now, "{late_series}");
    }
}

#[test]
fn one_sender_that_returns_while_another_falls_behind_changes_the_summary() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.run(8 * MINUTE);
    fleet.deliver(&[Silent], 8 * MINUTE);
    let summary = fleet.table.summary();
    fleet.deliver(&[After(0), Silent], 8 * MINUTE);
    assert_ne!(fleet.table.summary(), summary);
}
