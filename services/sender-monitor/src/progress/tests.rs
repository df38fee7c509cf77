//! Tests of the progress of simulated senders, with the default settings.

use varve_model::TenantId;
use varve_service::{SenderCapacity, TenantProgress};
use varve_wire::v1;

use super::{Servers, Timing};

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const SCRAPE_INTERVAL: i64 = 30 * SECOND;
const TIMING: Timing =
    Timing { normal_delay: 30 * SECOND, max_silence: 5 * MINUTE, max_wait: 15 * MINUTE };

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
    servers: Servers,
}

impl Fleet {
    /// Starts senders with 64 series each. A name has the form `cluster/prometheus/replica`.
    fn new(names: &[&str]) -> Self {
        let sender = |name: &&str| {
            let mut parts = name.split('/').map(str::to_owned);
            let [cluster, prometheus, replica] = [(); 3].map(|()| parts.next().unwrap_or_default());
            let (tenant, writes_alone) = ("anonymous".to_owned(), true);
            let report = v1::Sender {
                tenant,
                cluster,
                prometheus,
                replica,
                writes_alone,
                ..Default::default()
            };
            let series = |id| (v1::SeriesProgress { id, ..Default::default() }, Delivery::After(0));
            Sender {
                report,
                series: (0..64).map(series).collect(),
                scrape_interval: SCRAPE_INTERVAL,
                failed_ms: 0,
            }
        };
        let senders = names.iter().map(sender).collect();
        let mut fleet = Self { now: 1_800_000_000_000, senders, servers: Servers::default() };
        fleet.run(3 * MINUTE);
        fleet
    }

    /// Changes the delivery of the first `count` series of a sender.
    fn set(&mut self, sender: usize, count: usize, delivery: Delivery) {
        self.senders[sender].series[..count].iter_mut().for_each(|series| series.1 = delivery);
    }

    fn run(&mut self, duration: i64) {
        for _ in 0..duration / (5 * SECOND) {
            self.now += 5 * SECOND;
            let reports = self.senders.iter_mut().map(|sender| sender.write(self.now)).collect();
            self.servers.record(vec![reports], self.now, TIMING);
        }
    }

    /// Restarts Varve with its saved state after `duration`. The senders have not resumed yet.
    fn outage(&mut self, duration: i64) {
        self.servers =
            serde_json::from_value(serde_json::to_value(&self.servers).unwrap()).unwrap();
        self.now += duration;
        (0..self.senders.len()).for_each(|sender| self.set(sender, 64, Delivery::Silent));
        self.servers.record(vec![Vec::new()], self.now, TIMING);
    }

    fn progress(&self) -> TenantProgress {
        self.servers.progress(TIMING).remove(&TenantId::anonymous()).unwrap()
    }

    /// Returns by how many whole minutes a cluster is behind.
    fn lag(&self, cluster: &str) -> i64 {
        (self.now - self.progress().clusters[cluster]).max(0) / MINUTE
    }

    /// Returns the server that the rules over all clusters wait for.
    fn awaited(&self) -> Option<String> {
        self.progress().recovering.map(|(name, _)| name)
    }
}

impl Sender {
    fn write(&mut self, now: i64) -> v1::Sender {
        for (series, delivery) in &mut self.series {
            let until = match *delivery {
                Delivery::After(delay) => now - delay,
                Delivery::Ending if !series.has_ended => now,
                Delivery::Ending | Delivery::Silent => continue,
            };
            let phase = series.id.cast_signed() * 7_919 % self.scrape_interval;
            let newest_ms = until - (until - phase) % self.scrape_interval;
            if newest_ms > series.newest_ms {
                let has_ended = *delivery == Delivery::Ending;
                *series = v1::SeriesProgress { newest_ms, has_ended, ..*series };
                self.report.newest_ms = self.report.newest_ms.max(newest_ms);
                self.report.seen_ms = now;
            }
        }
        let series = self.series.iter().map(|(series, _)| *series).collect();
        let progress = Some(v1::SenderProgress { series, failed_ms: self.failed_ms, level: 0 });
        v1::Sender { progress, ..self.report.clone() }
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
    for delivery in [Delivery::Silent, Delivery::After(3 * MINUTE + 10 * SECOND)] {
        let mut fleet = Fleet::new(&["eu", "us"]);
        assert!(fleet.progress().clusters["eu"] > fleet.now);
        fleet.set(0, 16, delivery);
        fleet.run(3 * MINUTE + 30 * SECOND);
        assert_eq!((fleet.lag("eu"), fleet.lag("us"), fleet.awaited()), (3, 0, None));
        fleet.set(0, 16, Delivery::After(0));
        fleet.run(5 * SECOND);
        assert_eq!(fleet.lag("eu"), 0);
    }
}

#[test]
fn series_that_end_or_stay_late_do_not_hold_back_their_cluster() {
    let cases = [
        (32, Delivery::Ending, 0),
        (4, Delivery::Silent, 0),
        (32, Delivery::Silent, 5),
        (32, Delivery::After(10 * MINUTE), 16),
    ];
    for (count, delivery, tolerated_minutes) in cases {
        let mut fleet = Fleet::new(&["eu"]);
        fleet.set(0, count, delivery);
        fleet.run(tolerated_minutes * MINUTE);
        for _ in 0..20 {
            fleet.run(MINUTE);
            assert_eq!(fleet.lag("eu"), 0, "{count} series, {tolerated_minutes} minutes");
        }
    }
}

#[test]
fn cluster_waits_for_each_server_but_for_only_one_replica() {
    let mut fleet = Fleet::new(&["eu/k8s/0", "eu/k8s/1", "eu/apps"]);
    fleet.set(0, 64, Delivery::Silent);
    fleet.run(10 * MINUTE);
    assert_eq!(fleet.lag("eu"), 0);
    fleet.set(2, 64, Delivery::Silent);
    fleet.run(10 * MINUTE + 5 * SECOND);
    assert_eq!(fleet.lag("eu"), 10);
    fleet.run(7 * MINUTE);
    assert_eq!(fleet.lag("eu"), 0);
    fleet.set(1, 64, Delivery::Silent);
    fleet.run(120 * MINUTE + 5 * SECOND);
    assert_eq!(fleet.lag("eu"), 120);
}

#[test]
fn tenant_waits_after_an_outage_until_all_queues_of_active_senders_have_returned() {
    let mut fleet = Fleet::new(&["eu", "us", "dead"]);
    fleet.set(2, 64, Delivery::Silent);
    fleet.run(10 * MINUTE);
    assert_eq!(fleet.awaited(), None);
    fleet.outage(9 * MINUTE);
    fleet.set(0, 64, Delivery::After(0));
    fleet.set(1, 60, Delivery::After(0));
    fleet.run(20 * SECOND);
    assert_eq!((fleet.awaited().as_deref(), fleet.lag("us")), (Some(r#"cluster "us""#), 9));
    fleet.set(1, 64, Delivery::After(0));
    fleet.run(10 * SECOND);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn first_start_is_not_an_outage() {
    let (now, mut servers) = (1_800_000_000_000, Servers::default());
    servers.record(vec![vec![Fleet::new(&["eu"]).senders[0].write(now)]], now, TIMING);
    assert!(servers.progress(TIMING).values().all(|tenant| tenant.recovering.is_none()));
}

#[test]
fn wait_after_an_outage_has_a_limit() {
    for (delivery, minutes) in [(Delivery::Silent, 5), (Delivery::After(8 * MINUTE), 15)] {
        let mut fleet = Fleet::new(&["eu", "us"]);
        fleet.outage(9 * MINUTE);
        fleet.set(0, 64, Delivery::After(0));
        fleet.set(1, 64, delivery);
        fleet.run(minutes * MINUTE - 10 * SECOND);
        assert!(fleet.awaited().is_some(), "{minutes}");
        fleet.run(20 * SECOND);
        assert_eq!(fleet.awaited(), None, "{minutes}");
    }
}

#[test]
fn silence_of_all_senders_counts_as_an_outage() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    (0..2).for_each(|sender| fleet.set(sender, 64, Delivery::Silent));
    fleet.run(MINUTE);
    assert!(fleet.awaited().is_some());
    fleet.run(10 * MINUTE);
    assert!(fleet.awaited().is_some());
    fleet.run(5 * MINUTE);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn sender_whose_series_have_ended_is_not_awaited() {
    let mut fleet = Fleet::new(&["eu", "database"]);
    fleet.set(1, 64, Delivery::Ending);
    fleet.run(MINUTE);
    assert!(fleet.servers.properties(["anonymous", "database", "", ""]).has_ended);
    fleet.outage(MINUTE);
    fleet.set(0, 64, Delivery::After(0));
    fleet.run(15 * SECOND);
    assert_eq!((fleet.progress().clusters.len(), fleet.awaited()), (1, None));
}

#[test]
fn longer_scrape_interval_does_not_delay_a_cluster_permanently() {
    let mut fleet = Fleet::new(&["eu"]);
    fleet.senders[0].scrape_interval = 4 * MINUTE;
    fleet.run(30 * MINUTE);
    for _ in 0..20 {
        fleet.run(30 * SECOND);
        assert_eq!(fleet.lag("eu"), 0);
    }
}

#[test]
fn single_write_does_not_hold_back_its_cluster() {
    let mut fleet = Fleet::new(&["eu/k8s"]);
    fleet.senders.extend(Fleet::new(&["eu/job"]).senders);
    fleet.set(1, 64, Delivery::Silent);
    fleet.run(5 * MINUTE);
    assert_eq!(fleet.lag("eu"), 0);
}

#[test]
fn forgotten_cluster_is_awaited_until_its_groups_are_removed() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.set(0, 64, Delivery::Silent);
    fleet.run(10 * MINUTE + 5 * SECOND);
    let forgotten = vec![v1::Sender { seen_ms: fleet.now, ..fleet.senders[0].report.clone() }];
    fleet.servers.adopt_status(&v1::SendersResponse { forgotten, ..Default::default() }, TIMING);
    fleet.run(MINUTE);
    assert_eq!(fleet.lag("eu"), 11);
    fleet.run(2 * MINUTE);
    assert_eq!(Vec::from_iter(fleet.progress().clusters.into_keys()), ["us"]);
}

#[test]
fn write_that_fails_slowly_starts_an_outage() {
    let mut fleet = Fleet::new(&["eu"]);
    fleet.set(0, 64, Delivery::Silent);
    fleet.run(110 * SECOND);
    fleet.senders[0].failed_ms = fleet.now + SECOND;
    fleet.run(10 * MINUTE);
    assert!(fleet.awaited().is_some());
    fleet.run(7 * MINUTE);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn tenants_share_the_capacity_for_senders() {
    let report = |tenant: &str| -> Vec<v1::Sender> {
        let sender = |i: u32| v1::Sender {
            tenant: tenant.to_owned(),
            cluster: i.to_string(),
            ..Default::default()
        };
        (0..100).map(sender).collect()
    };
    let mut reports = ["a", "b", "c", "d"].map(report);
    Servers::default().limit_reports(&mut reports, SenderCapacity(80), |_| 100);
    assert_eq!(reports.map(|report| report.len()), [70, 9, 2, 2]);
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
        fleet.servers.record(vec![vec![former.clone()], vec![current]], fleet.now, TIMING);
        assert_eq!(fleet.lag("eu"), 0, "poll {poll}");
    }
}

#[test]
fn stalled_queue_is_noticed_after_a_distributor_with_a_smaller_sample_has_left() {
    let mut fleet = Fleet::new(&["eu"]);
    fleet.senders[0].series.iter_mut().for_each(|series| series.0.interval_ms = SCRAPE_INTERVAL);
    fleet.set(0, 16, Delivery::Silent);
    fleet.run(10 * SECOND);
    let former = at_level(fleet.senders[0].write(fleet.now), 2);
    for _ in 0..40 {
        fleet.now += 5 * SECOND;
        let current = fleet.senders[0].write(fleet.now);
        fleet.servers.record(vec![vec![former.clone()], vec![current]], fleet.now, TIMING);
    }
    assert_eq!(fleet.lag("eu"), 3);
}

#[test]
fn stopped_sender_with_a_future_timestamp_is_not_awaited() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.senders[0].report.newest_ms = fleet.now + 10 * MINUTE;
    fleet.set(0, 64, Delivery::Silent);
    fleet.run(3 * MINUTE);
    fleet.outage(MINUTE);
    fleet.set(1, 64, Delivery::After(0));
    fleet.run(MINUTE);
    assert_eq!(fleet.awaited(), None);
}

#[test]
fn cluster_that_returns_just_before_a_crash_is_awaited() {
    // The late series have ended without stale markers, or their queues still wait for a retry.
    for late_series in [0, 4, 48] {
        let mut fleet = Fleet::new(&["eu", "us"]);
        fleet.run(8 * MINUTE);
        fleet.set(0, 64, Delivery::Silent);
        fleet.run(8 * MINUTE);
        let revision = fleet.servers.revision(TIMING);
        fleet.set(0, 64, Delivery::After(0));
        fleet.set(0, late_series, Delivery::Silent);
        fleet.run(10 * SECOND);
        // Within this time, only a new revision is saved.
        assert_ne!(fleet.servers.revision(TIMING), revision, "{late_series}");
        fleet.outage(9 * MINUTE);
        fleet.set(1, 64, Delivery::After(0));
        fleet.run(MINUTE);
        assert!(fleet.awaited().is_some_and(|name| name.contains("eu")), "{late_series}");
    }
}

#[test]
fn one_sender_that_returns_while_another_falls_behind_changes_the_revision() {
    let mut fleet = Fleet::new(&["eu", "us"]);
    fleet.run(8 * MINUTE);
    fleet.set(0, 64, Delivery::Silent);
    fleet.run(8 * MINUTE);
    let revision = fleet.servers.revision(TIMING);
    fleet.set(0, 64, Delivery::After(0));
    fleet.set(1, 64, Delivery::Silent);
    fleet.run(8 * MINUTE);
    assert_ne!(fleet.servers.revision(TIMING), revision);
}
