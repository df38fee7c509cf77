//! Tests nodes that are running but unhealthy. One such node of three must not stop any tenant, and
//! the fault must appear in `varve cluster status` within one minute. If Prometheus is available,
//! the fault must also appear in an alert of the chart.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use varve_testkit::Proxy;
use varve_tests::files::files;
use varve_tests::http;
use varve_tests::monitor::Monitor;
use varve_tests::process::wait_for;
use varve_tests::tmpfs::{EmptyDisk, Tmpfs};
use varve_tests::varve::{Varve, status};

use crate::BINARY;
use crate::cluster::Cluster;
use crate::nodes::assert_start_fails;
use crate::replicas::delete_dir;
use crate::storage_failures::ProxiedBucket;
use crate::tenants::{SERIES, TIMEOUT, assert_sample_count, count, tenants, try_write, write};

/// The time within which a fault must be reported.
const REPORT_DEADLINE: Duration = Duration::from_secs(60);
const CONFIG: &str = "cluster: {partitions: 12}\n";

/// A cluster of three nodes, in which every tenant has one sample per series.
struct Fixture {
    cluster: Cluster,
    monitor: Option<Monitor>,
}

impl Fixture {
    fn start(dir: &EmptyDisk, cluster: Cluster) -> Self {
        let cluster = cluster.started();
        let monitor = Monitor::optional(dir.path(), &cluster.all);
        write(&cluster.all[0], 0);
        Self { cluster, monitor }
    }

    /// Returns the index of the node that leads the most groups, and the index of another node.
    fn busiest_and_other(&self) -> (usize, usize) {
        let leading =
            |index: &usize| self.cluster.all[*index].metric("varve_raft_led_groups") as u64;
        let busiest = wait_for("a node reports leadership", TIMEOUT, || {
            (0..3).filter(|index| leading(index) > 0).max_by_key(leading)
        });
        (busiest, (busiest + 1) % 3)
    }

    /// Asserts that the status of node `observer` shows `problem` and that `alert` fires, both
    /// within [`REPORT_DEADLINE`] of `since`.
    fn assert_reported(&self, observer: usize, since: Instant, problem: &str, alert: &str) {
        let remaining = || REPORT_DEADLINE.saturating_sub(since.elapsed());
        if let Some(monitor) = &self.monitor {
            let delay = wait_for(&format!("{alert} is active"), remaining(), || {
                monitor.active_alerts().remove(alert)
            });
            assert!(delay <= remaining(), "{alert} fires after {:?}", since.elapsed() + delay);
        }
        wait_for(&format!("the status contains {problem:?}"), remaining(), || {
            self.cluster.all[observer].cluster(&["status"]).ok().filter(|s| s.contains(problem))
        });
    }

    /// Asserts that node `repaired` has kept its damaged files, and that the cluster is redundant.
    fn assert_repaired(&mut self, (repaired, other): (usize, usize), seconds: usize) {
        let quarantine = self.cluster.all[repaired].data_dir().join("ingester/quarantine");
        assert!(!files(&quarantine).is_empty(), "the damaged files are kept");
        self.assert_redundant((repaired, other), seconds);
    }

    /// Clears the quarantine of node `repaired`, and asserts that the cluster is redundant again:
    /// without node `other`, all `seconds` samples of each series are still there.
    fn assert_redundant(&mut self, (repaired, other): (usize, usize), seconds: usize) {
        let quarantine = self.cluster.all[repaired].data_dir().join("ingester/quarantine");
        self.cluster.settle_while(|| drop(fs::remove_dir_all(&quarantine)));
        self.cluster.all[other].kill();
        write(&self.cluster.all[repaired], seconds as i64);
        assert_sample_count(&self.cluster.all[repaired], seconds + 1);
    }
}

/// Flips one bit of a file in place. Does nothing if the file is too short or has been deleted.
pub(crate) fn flip_bit(path: &Path, offset: u64) {
    use std::os::unix::fs::FileExt;
    let mut byte = [0];
    if let Ok(file) = fs::File::options().read(true).write(true).open(path)
        && file.read_exact_at(&mut byte, offset).is_ok()
    {
        file.write_all_at(&[byte[0] ^ 4], offset).expect("overwrite one byte");
    }
}

/// Returns a node's sealed files with the given extension.
pub(crate) fn sealed_files(varve: &Varve, extension: &str) -> Vec<PathBuf> {
    let mut all = files(&varve.data_dir().join("ingester/partitions"));
    all.retain(|path| path.extension().is_some_and(|e| e == extension));
    all
}

/// Waits until every replica of a node that has samples has sealed them.
fn wait_for_seals(varve: &Varve) {
    wait_for("all replicas have sealed", TIMEOUT, || {
        let status = status(varve)?;
        let own = status.nodes.iter().find(|node| node.node == status.node)?;
        let sealed = sealed_files(varve, "chunks").len();
        (sealed > 0 && sealed >= own.stored_partitions.len()).then_some(())
    });
    // A seal writes several files. Let the last one finish.
    std::thread::sleep(Duration::from_secs(2));
}

#[test]
fn stalled_disk_stops_no_tenant() {
    let dir = EmptyDisk::create();
    let cluster = Cluster::of_three(dir.path(), CONFIG).with_failpoint_files();
    let fixture = Fixture::start(&dir, cluster);
    let all = &fixture.cluster.all;
    // Stall each node in turn, so that one of them is the controller.
    for (stalled, other) in [(0, 1), (1, 2), (2, 0)] {
        all[stalled].set_failpoints("log.sync=pause");
        let since = Instant::now();
        write(&all[other], stalled as i64 + 1);
        assert_sample_count(&all[other], stalled + 2);
        assert!(since.elapsed() < Duration::from_secs(25), "paused for {:?}", since.elapsed());
        fixture.assert_reported(other, since, "is stalled", "VarveDiskStalled");
        assert_eq!(http::get(&all[stalled].url("/-/ready"), &[]).status, 503);
        all[stalled].set_failpoints("log.sync=off");
        fixture.cluster.settle();
        assert_sample_count(&all[stalled], stalled + 2);
    }
}

#[test]
fn slow_disks_on_all_nodes_only_delay_writes() {
    let dir = EmptyDisk::create();
    let cluster = Cluster::of_three(dir.path(), CONFIG).with_failpoint_files();
    let fixture = Fixture::start(&dir, cluster);
    let all = &fixture.cluster.all;
    for varve in all {
        varve.set_failpoints("log.sync=sleep(600)");
    }
    let since = Instant::now();
    std::thread::scope(|scope| {
        for (tenant, varve) in tenants().zip(all.iter().cycle()) {
            scope.spawn(move || {
                for second in 1..=10 {
                    let response = try_write(varve, &tenant, second);
                    assert_eq!(response.status, 204, "{tenant}: {}", response.body);
                }
            });
        }
    });
    fixture.assert_reported(0, since, "is slow", "VarveDiskSlow");
    assert_sample_count(&all[0], 11);
}

#[test]
fn full_disk_stops_no_tenant() {
    let dir = EmptyDisk::create();
    let config = format!("{CONFIG}ingester: {{wal_segment_size: 1MiB}}");
    let cluster = Cluster::of_three(dir.path(), &config);
    let disks = cluster.all.iter().map(|varve| Tmpfs::mount(&varve.data_dir(), 128));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else { return };
    let mut fixture = Fixture::start(&dir, cluster);
    let (full, other) = fixture.busiest_and_other();
    disks[full].fill();
    fixture.assert_reported(other, Instant::now(), "is full", "VarveOutOfDiskSpace");
    write(&fixture.cluster.all[other], 1);
    assert_sample_count(&fixture.cluster.all[other], 2);
    disks[full].unfill();
    fixture.cluster.settle();
    fixture.cluster.all[other].kill();
    write(&fixture.cluster.all[full], 2);
    assert_sample_count(&fixture.cluster.all[full], 3);
}

#[test]
fn damaged_chunks_on_a_leader_are_repaired() {
    // The damage is found by a query in the first case, and by shipping in the second.
    for ships_first in [false, true] {
        let dir = EmptyDisk::create();
        let config = format!("{CONFIG}ingester: {{seal_interval: 1s, ship_check_interval: 1h}}");
        let cluster = Cluster::of_three(dir.path(), &config);
        let mut fixture = Fixture::start(&dir, cluster);
        let (damaged, other) = fixture.busiest_and_other();
        let all = &fixture.cluster.all;
        wait_for_seals(&all[damaged]);
        for path in sealed_files(&all[damaged], "chunks") {
            flip_bit(&path, 20);
        }
        let since = Instant::now();
        if ships_first {
            wait_for("shipping succeeds", TIMEOUT, || {
                (all[other].try_ship().status == 200).then_some(())
            });
        }
        assert_sample_count(&all[other], 1);
        fixture.assert_reported(other, since, "quarantined", "VarveReplicaDamaged");
        fixture.assert_repaired((damaged, other), 1);
    }
}

#[test]
fn damaged_chunks_that_nothing_reads_are_repaired() {
    let dir = EmptyDisk::create();
    let config = format!("{CONFIG}ingester: {{seal_interval: 1s, ship_check_interval: 1h}}");
    let mut fixture = Fixture::start(&dir, Cluster::of_three(dir.path(), &config));
    let (damaged, other) = fixture.busiest_and_other();
    wait_for_seals(&fixture.cluster.all[damaged]);
    for path in sealed_files(&fixture.cluster.all[damaged], "chunks") {
        flip_bit(&path, 20);
    }
    fixture.assert_reported(other, Instant::now(), "quarantined", "VarveReplicaDamaged");
    fixture.assert_repaired((damaged, other), 1);
}

#[test]
fn node_that_missed_the_first_write_of_a_group_restores_its_majority() {
    let dir = EmptyDisk::create();
    let mut cluster = Cluster::of_three(dir.path(), CONFIG).started();
    cluster.all[2].kill();
    write(&cluster.all[0], 0);
    cluster.all[1].kill();
    // Wait until the leaders on the first node have noticed that they have no majority.
    std::thread::sleep(Duration::from_secs(2));
    cluster.all[2].start();
    write(&cluster.all[0], 1);
    assert_sample_count(&cluster.all[0], 2);
}

/// Stops a node, applies `damage` to it, and asserts that the node recovers without an operator.
fn assert_recovers_from(damage: impl Fn(&Varve)) {
    let dir = EmptyDisk::create();
    let config = format!("{CONFIG}ingester: {{seal_interval: 1s, ship_check_interval: 1h}}");
    let mut fixture = Fixture::start(&dir, Cluster::of_three(dir.path(), &config));
    let (damaged, other) = fixture.busiest_and_other();
    let varve = &mut fixture.cluster.all[damaged];
    wait_for_seals(varve);
    write(varve, 1);
    varve.kill();
    damage(varve);
    let since = Instant::now();
    varve.start();
    assert_sample_count(varve, 2);
    fixture.assert_reported(other, since, "quarantined", "VarveReplicaDamaged");
    fixture.assert_repaired((damaged, other), 2);
}

#[test]
fn node_recovers_from_a_deleted_wal() {
    assert_recovers_from(|varve| {
        fs::remove_dir_all(varve.data_dir().join("ingester/log")).expect("delete the WAL");
    });
}

#[test]
fn shipping_and_deletion_fail_while_the_only_replica_cannot_be_opened() {
    let dir = EmptyDisk::create();
    let config = "server: {admin_api: true}\ningester: {ship_check_interval: 1h}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    wait_for("the write is accepted", TIMEOUT, || {
        (try_write(&varve, "anonymous", 0).status == 204).then_some(())
    });
    varve.kill();
    // A directory in the place of a manifest causes an I/O error, which does not count as damage.
    let (replicas, saved) =
        (varve.data_dir().join("ingester/partitions"), dir.path().join("saved"));
    fs::rename(&replicas, &saved).expect("move the replicas");
    for replica in fs::read_dir(&saved).expect("list the replicas").flatten() {
        let manifest = replicas.join(replica.file_name()).join("manifest");
        fs::create_dir_all(manifest).expect("create a directory");
    }
    varve.start();
    let delete_url = varve.url("/api/v1/admin/tsdb/delete_series");
    let responses = std::thread::scope(|scope| {
        let deletion = scope.spawn(|| http::post(&delete_url, &[("match[]", "nodes")]));
        [varve.try_ship(), deletion.join().expect("send the deletion")]
    });
    for response in responses {
        assert_eq!(response.status / 100, 5, "{}", response.body);
        assert!(response.body.contains("has no leader"), "{}", response.body);
    }

    varve.kill();
    fs::remove_dir_all(&replicas).expect("delete the directories");
    fs::rename(&saved, &replicas).expect("restore the replicas");
    varve.start();
    varve.ship();
    assert_eq!(wait_for("the query succeeds", TIMEOUT, || count(&varve, "anonymous")), SERIES);
}

/// Returns the paths of a node's WAL segments.
fn wal_segments(varve: &Varve) -> Vec<PathBuf> {
    let mut segments = files(&varve.data_dir().join("ingester/log"));
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "segment"));
    segments
}

#[test]
fn node_recovers_from_deleted_wal_segments() {
    assert_recovers_from(|varve| {
        for segment in wal_segments(varve) {
            fs::remove_file(segment).expect("delete a WAL segment");
        }
    });
}

#[test]
fn node_recovers_from_a_corrupt_wal() {
    assert_recovers_from(|varve| {
        for segment in wal_segments(varve) {
            flip_bit(&segment, 10);
        }
    });
}

#[test]
fn node_recovers_from_a_deleted_ingester_directory() {
    assert_recovers_from(|varve| {
        fs::remove_dir_all(varve.data_dir().join("ingester")).expect("delete the directory");
    });
}

#[test]
fn replica_directories_deleted_while_running_are_replaced() {
    let dir = EmptyDisk::create();
    let config = format!("{CONFIG}ingester: {{seal_interval: 1s, ship_check_interval: 1h}}");
    let mut fixture = Fixture::start(&dir, Cluster::of_three(dir.path(), &config));
    let (damaged, other) = fixture.busiest_and_other();
    let all = &fixture.cluster.all;
    wait_for_seals(&all[damaged]);
    let replicas = fs::read_dir(all[damaged].data_dir().join("ingester/partitions"));
    replicas.expect("list the replicas").flatten().for_each(|entry| delete_dir(&entry.path()));
    let since = Instant::now();
    write(&all[other], 1);
    fixture.assert_reported(other, since, "quarantined", "VarveReplicaDamaged");
    fixture.assert_redundant((damaged, other), 2);
}

#[test]
fn single_node_keeps_its_samples_when_its_identity_file_is_lost() {
    let dir = EmptyDisk::create();
    let mut varve = Varve::new(BINARY, "varve", dir.path());
    let path = varve.data_dir().join("cluster.json");
    varve.start();
    for (round, content) in [(0, None), (1, Some("{"))] {
        write(&varve, round);
        varve.kill();
        content
            .map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text))
            .expect("damage the file");
        varve.start();
        assert_sample_count(&varve, round as usize + 1);
    }
}

#[test]
fn single_node_refuses_to_start_without_its_unshipped_samples() {
    let dir = EmptyDisk::create();
    let mut varve = Varve::new(BINARY, "varve", dir.path());
    let (path, moved) = (varve.data_dir().join("ingester"), dir.path().join("moved"));
    varve.start();
    write(&varve, 0);
    varve.kill();
    fs::rename(&path, &moved).expect("move the ingester's directory");
    for _ in 0..2 {
        assert_start_fails(&mut varve, "No other node has these samples");
    }
    fs::remove_dir_all(&path).expect("delete the new directory");
    fs::rename(&moved, &path).expect("restore the ingester's directory");
    varve.start();
    assert_sample_count(&varve, 1);
}

#[test]
fn node_recovers_from_deleted_sealed_files() {
    assert_recovers_from(|varve| {
        for path in sealed_files(varve, "chunks") {
            fs::remove_file(path).expect("delete a sealed file");
        }
    });
}

#[test]
fn node_that_alone_cannot_reach_the_bucket_is_not_ready() {
    let (dir, remote) = (EmptyDisk::create(), ProxiedBucket::start());
    let target = remote.proxy.url().replace("http://", "").parse().expect("parse the address");
    let own_proxy = Proxy::start(target).expect("start a proxy");
    let config = format!("{CONFIG}{}", remote.bucket);
    let mut cluster = Cluster::new(dir.path(), &config).bucket("gs://away").with_three_nodes();
    let isolated = cluster.all.remove(0);
    let mut isolated = isolated.config(&config.replace(&remote.proxy.url(), &own_proxy.url()));
    // The first node becomes the controller.
    isolated.start();
    isolated.terminate();
    cluster.all.insert(0, isolated);
    let mut fixture = Fixture::start(&dir, cluster);

    own_proxy.disconnect();
    let problem = "cannot reach the bucket, but other nodes can";
    fixture.assert_reported(1, Instant::now(), problem, "VarveNodeCannotReachBucket");
    let all = &mut fixture.cluster.all;
    all[0].wait_for_not_ready_reason(problem);
    write(&all[1], 1);
    wait_for("shipping succeeds", TIMEOUT, || (all[1].try_ship().status == 200).then_some(()));
    assert_sample_count(&all[1], 2);

    own_proxy.reconnect();
    all[0].wait_until_ready();
    assert_sample_count(&all[0], 2);
}

#[test]
fn wrong_clock_is_reported() {
    let dir = EmptyDisk::create();
    let mut fixture = Fixture::start(&dir, Cluster::of_three(dir.path(), CONFIG));
    let controller = status(&fixture.cluster.all[0]).expect("get the cluster status").controller;
    let is_controller = |varve: &Varve| status(varve).is_some_and(|s| s.node == controller);
    let wrong = fixture.cluster.all.iter().position(is_controller).expect("find the controller");
    let varve = &mut fixture.cluster.all[wrong];
    varve.kill();
    varve.set_clock_offset(-300);
    varve.start();
    let problem = format!("the clock of node {controller} (");
    fixture.assert_reported((wrong + 1) % 3, Instant::now(), &problem, "VarveClockSkew");
    if let Some(monitor) = &fixture.monitor {
        assert_eq!(monitor.query("abs(varve_cluster_clock_offset_seconds) > 10").len(), 1);
    }
    assert_sample_count(&fixture.cluster.all[(wrong + 1) % 3], 1);
}
