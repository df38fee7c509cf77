//! Nodes of a cluster, and what happens to them: they find each other by their
//! bucket alone, die all at once, lose their data folder, or work in a copy.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use varve_tests::client::Client;
use varve_tests::flood::pods;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{Varve, status};

use crate::BINARY;
use crate::cluster::Cluster;
use crate::shortage::Away;

const T0: i64 = 1_700_000_000_000;
const SOON: Duration = Duration::from_secs(60);
const SERIES: usize = 100;
/// Tenants have partitions of their own, which are thus at all nodes.
const TENANTS: usize = 8;

fn tenants() -> impl Iterator<Item = String> {
    (0..TENANTS).map(|tenant| format!("tenant-{tenant}"))
}

/// Writes the sample of one second of each series, again until it is taken.
fn write(varve: &Varve, second: i64) {
    for tenant in tenants() {
        let all = (0..SERIES).map(|id| {
            let labels = [("__name__", "nodes"), ("id", &*id.to_string())];
            series(&labels, &[(T0 + second * 1000, id as f64)])
        });
        let body = body(all.collect());
        wait_for("a write is taken", SOON, || {
            let answer = send(&varve.write_url(), &tenant, body.clone());
            assert!([204, 503].contains(&answer.status), "{} {}", answer.status, answer.body);
            (answer.status == 204).then_some(())
        });
    }
}

/// How many samples a tenant has; `None` while that cannot be said.
fn count(varve: &Varve, tenant: &str) -> Option<usize> {
    let at = (T0 / 1000 + 600).to_string();
    let params = [("query", "sum(count_over_time(nodes[1h]))"), ("time", &*at)];
    let answer = Client::new(tenant, SOON).get(&varve.url("/api/v1/query"), &params);
    assert!([200, 503].contains(&answer.status), "{} {}", answer.status, answer.body);
    let value = &answer.json()["data"]["result"][0]["value"][1];
    (answer.status == 200).then(|| value.as_str().and_then(|n| n.parse().ok()).unwrap_or(0))
}

/// Waits for answers, which must have `seconds` samples of each series.
fn check(varve: &Varve, seconds: usize) {
    for tenant in tenants() {
        let found = wait_for("an answer", SOON, || count(varve, &tenant));
        assert_eq!(found, seconds * SERIES, "{tenant}");
    }
}

/// Three processes with every role that are told of nothing but their bucket.
fn three(cluster: Cluster) -> Cluster {
    ["a", "b", "c"].iter().fold(cluster, |cluster, name| cluster.with(name, "all"))
}

#[test]
fn a_large_tenant_is_spread_over_more_partitions() {
    // Of 20 series each.
    const PODS: usize = 12_500;
    let dir = tempfile::tempdir().expect("make a folder");
    let config = "ingester: {seal_interval: 1s}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let mut second = 0;
    wait_for("it is in two partitions", SOON, || {
        second += 1;
        for first in (0..PODS).step_by(PODS / 10) {
            let body = pods("large", first, PODS / 10, (T0 + second * 1000, 1.0));
            let answer = send(&varve.write_url(), "large", body);
            assert_eq!(answer.status, 204, "{}", answer.body);
        }
        (status(&varve)?.nodes[0].held.len() == 2).then_some(())
    });
    let client = Client::new("large", SOON);
    let series = 20 * PODS as i64;
    for (query, expected) in
        [("count(large)", series), ("sum(count_over_time(large[1h]))", second * series)]
    {
        let data = client.query(&varve.url(""), query, T0 / 1000 + second);
        let data = data.unwrap_or_else(|answer| panic!("{query}: {}", answer.body));
        assert_eq!(data["result"][0]["value"][1], expected.to_string(), "{query}");
    }
}

#[test]
fn three_processes_find_each_other_whatever_their_ports() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = three(Cluster::new(dir.path(), "{}"));
    cluster.all = cluster.all.into_iter().map(|varve| varve.grpc_port(0)).collect();
    let mut cluster = cluster.started();
    write(&cluster.all[0], 0);
    for varve in &cluster.all {
        check(varve, 1);
        let told = varve.cluster(&["status"]).expect("the cluster's state");
        assert_eq!(told.matches(" answers ").count(), 3, "{told}");
    }
    for round in 0..2 {
        cluster.all.iter_mut().for_each(Varve::kill);
        cluster.all.rotate_left(1);
        cluster.start();
        write(&cluster.all[round], round as i64 + 1);
        cluster.all.iter().for_each(|varve| check(varve, round + 2));
    }
    cluster.settle();
}

#[test]
fn all_die_and_start_while_the_bucket_is_away() {
    let away = Away::start();
    let dir = tempfile::tempdir().expect("make a folder");
    let config = format!("ingester: {{hold: 0}}\n{}", away.bucket);
    let mut cluster = three(Cluster::new(dir.path(), &config).bucket("gs://away")).started();
    write(&cluster.all[0], 0);
    assert!(!cluster.all[0].ship().is_empty());
    write(&cluster.all[1], 1);

    away.wire.cut();
    cluster.all.iter_mut().for_each(Varve::kill);
    cluster.start();
    write(&cluster.all[2], 2);
    for (varve, tenant) in cluster.all.iter().zip(tenants()) {
        let found = count(varve, &tenant);
        assert!([None, Some(3 * SERIES)].contains(&found), "{found:?} without the bucket");
    }
    away.wire.join();
    cluster.all.iter().for_each(|varve| check(varve, 3));
    cluster.settle();
}

#[test]
fn a_node_that_moves_while_the_bucket_is_away_is_not_ready() {
    let away = Away::start();
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = three(Cluster::new(dir.path(), &away.bucket).bucket("gs://away"));
    cluster.all = cluster.all.into_iter().map(|varve| varve.grpc_port(0)).collect();
    let mut cluster = cluster.started();
    away.wire.cut();
    cluster.all[1].kill();
    cluster.all[1].launch();
    waits(&mut cluster.all[1], "restart no other node");
    away.wire.join();
    cluster.all[1].wait_until_ready();
    cluster.settle();
}

#[test]
fn a_process_that_waits_for_its_bucket_heeds_a_signal() {
    let away = Away::start();
    away.wire.cut();
    let dir = tempfile::tempdir().expect("make a folder");
    let mut varve =
        Varve::new(BINARY, "varve", dir.path()).config(&away.bucket).bucket("gs://away");
    varve.launch();
    waits(&mut varve, "the bucket");
    assert!(varve.process().terminate(SOON).success());
}

#[test]
fn blocks_are_read_soon_while_a_node_stands_still() {
    let dir = tempfile::tempdir().expect("make a folder");
    let config = "ingester: {hold: 0}\nrpc: {keepalive: 10m}\n";
    let mut cluster = three(Cluster::new(dir.path(), config)).started();
    write(&cluster.all[0], 0);
    cluster.all[0].ship();
    check(&cluster.all[0], 1);
    cluster.all[2].process().signal("STOP");
    let begun = std::time::Instant::now();
    check(&cluster.all[0], 1);
    // Without a watch it takes `querier.reads.call_timeout`, a minute.
    assert!(begun.elapsed() < Duration::from_secs(45), "{:?}", begun.elapsed());
    cluster.all[2].process().signal("CONT");
}

/// Waits until a process that is not ready says why.
fn waits(varve: &mut Varve, says: &str) {
    wait_for(says, SOON, || {
        varve.process().must_run();
        let ready = http::get(&varve.url("/-/ready"), &[]);
        assert_ne!(ready.status, 200, "{}", ready.body);
        ready.body.contains(says).then_some(())
    });
}

#[test]
fn a_lost_data_folder_is_replaced() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = Cluster::new(dir.path(), "ingester: {hold: 0}").with("a", "all").started();
    let varve = &mut cluster.all[0];
    write(varve, 0);
    varve.ship();

    // It has stopped, and nothing was left on its disk.
    varve.terminate();
    std::fs::remove_dir_all(varve.data_dir()).expect("lose the data folder");
    varve.start();
    check(varve, 1);
    write(varve, 1);
    varve.ship();

    // Nobody knows what was on its disk, nor whether it comes back.
    varve.kill();
    std::fs::remove_dir_all(varve.data_dir()).expect("lose the data folder");
    varve.launch();
    waits(varve, "node 2 at ");
    let refused = varve.cluster(&["forget", "2"]).expect_err("it takes a --yes");
    assert!(refused.contains("are lost") && refused.contains("--yes"), "{refused}");
    varve.cluster(&["forget", "2", "--yes"]).expect("it is given up");
    varve.wait_until_ready();
    check(varve, 2);
    write(varve, 2);
    check(varve, 3);
    assert_eq!(status(varve).expect("it answers").node, 3);
}

/// Two ingesters have one replica of each partition, so a disk takes samples with it.
#[test]
fn answers_tell_of_what_was_lost_with_a_disk() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = Cluster::new(dir.path(), "{}").with("a", "all").with("b", "all").started();
    write(&cluster.all[0], 0);
    cluster.all.iter().for_each(|varve| check(varve, 1));
    // Nodes report every second.
    std::thread::sleep(Duration::from_secs(3));
    let number = status(&cluster.all[1]).expect("it answers").node;
    cluster.all[1].kill();
    std::fs::remove_dir_all(cluster.all[1].data_dir()).expect("lose the data folder");
    let varve = &cluster.all[0];
    varve.cluster(&["forget", &number.to_string(), "--yes"]).expect("it is given up");
    let left = tenants().filter(|tenant| wait_for("an answer", SOON, || count(varve, tenant)) > 0);
    assert!((1..TENANTS).contains(&left.count()), "some tenants were there, and some here");

    let client = Client::new("tenant-0", SOON);
    let ask = |time: i64| {
        let at = (T0 / 1000 + time).to_string();
        let answer = client.get(&varve.url("/api/v1/query"), &[("query", "nodes"), ("time", &at)]);
        let coverage = answer.headers.get("x-varve-coverage").cloned().unwrap_or_default();
        let coverage: Value = serde_json::from_str(&coverage).expect("a coverage object");
        let warning = answer.json()["warnings"][0].as_str().unwrap_or_default().to_owned();
        (coverage["complete"] == true, coverage["lost"][0]["node"].as_u64(), warning)
    };
    let (complete, lost, warning) = ask(60);
    assert_eq!((complete, lost), (false, Some(number)), "{warning}");
    let said = format!("may be missing: node {number} was given up with its disk");
    assert!(
        warning.starts_with("samples from 2023-11-14") && warning.ends_with(&said),
        "{warning}"
    );
    assert_eq!(ask(-86_400), (true, None, String::new()), "nothing of the day before was there");
}

/// Starts a process that must end by itself, and say why.
fn refused(varve: &mut Varve, says: &str) {
    varve.launch();
    let log = varve.process().log();
    varve.wait_for_end();
    let output = std::fs::read_to_string(log).expect("read its log");
    assert!(output.contains(says), "no {says:?} in\n{output}");
}

pub(crate) fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-r").arg(from).arg(to).status();
    assert!(copied.is_ok_and(|status| status.success()), "copy a data folder");
}

#[test]
fn a_copied_data_folder_is_refused() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = Cluster::new(dir.path(), "{}").with("a", "all").with("copy", "all");
    cluster.all[0].start();
    write(&cluster.all[0], 0);
    copy(&cluster.all[0].data_dir(), &cluster.all[1].data_dir());
    refused(&mut cluster.all[1], "with this data folder, or with a copy of it");
    write(&cluster.all[0], 1);
    check(&cluster.all[0], 2);
}

/// A sample is on a majority of disks, of which one is brought back from a backup that has
/// not got it, while the other is away. Without it the cluster must answer nothing.
#[test]
fn a_data_folder_from_a_backup_loses_nothing() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = three(Cluster::new(dir.path(), "cluster: {partitions: 4}")).started();
    write(&cluster.all[0], 0);
    let backup = dir.path().join("backup");
    cluster.all[1].process().signal("STOP");
    copy(&cluster.all[1].data_dir(), &backup);
    cluster.all[1].process().signal("CONT");
    // Every five seconds a folder gets a checkpoint, others ask for it, and keep it.
    std::thread::sleep(Duration::from_secs(20));
    cluster.all[2].kill();
    write(&cluster.all[0], 1);
    cluster.all[..2].iter_mut().for_each(Varve::kill);
    let restored = cluster.all[1].data_dir();
    std::fs::remove_dir_all(&restored).expect("lose the data folder");
    copy(&backup, &restored);

    cluster.all[1..].iter_mut().for_each(Varve::launch);
    let is_back = || status(&cluster.all[1]).filter(|status| status.node != 0);
    let number = wait_for("the node is back", SOON, is_back).node;
    // Time enough to elect leaders, if there were a majority.
    std::thread::sleep(Duration::from_secs(5));
    std::thread::scope(|scope| {
        for tenant in tenants() {
            let varve = &cluster.all[2];
            scope.spawn(move || assert_eq!(count(varve, &tenant), None, "{tenant} lacks samples"));
        }
    });
    cluster.all[0].start();
    cluster.settle();
    assert_eq!(status(&cluster.all[1]).expect("it answers").node, number);
    cluster.all.iter().for_each(|varve| check(varve, 2));
    write(&cluster.all[1], 2);
    check(&cluster.all[2], 3);
}

/// One replica has lost a batch out of its memory, which nobody could see before.
#[test]
fn a_replica_that_differs_from_the_others_is_replaced() {
    let dir = tempfile::tempdir().expect("make a folder");
    let config = "{cluster: {partitions: 4}, ingester: {seal_interval: 3s}}";
    let mut cluster = three(Cluster::new(dir.path(), config));
    cluster.all[1].set_env("VARVE_FAILPOINTS", "state.forgets-a-batch=1*return");
    let cluster = cluster.started();
    write(&cluster.all[0], 0);
    wait_for("it is replaced", SOON, || {
        let metrics = http::get(&cluster.all[1].url("/metrics"), &[]).body;
        metrics.contains("varve_ingester_replicas_expelled_total 1").then_some(())
    });
    cluster.settle();
    cluster.all.iter().for_each(|varve| check(varve, 1));
    write(&cluster.all[1], 1);
    cluster.all.iter().for_each(|varve| check(varve, 2));
}

#[test]
fn a_data_folder_of_another_cluster_is_refused() {
    let dir = tempfile::tempdir().expect("make a folder");
    let other = dir.path().join("other").display().to_string();
    let mut varve = Varve::new(BINARY, "a", dir.path()).bucket(&other).started();
    varve.kill();
    let _others = Cluster::new(dir.path(), "{}").with("b", "all").started();
    let bucket = dir.path().join("bucket").display().to_string();
    refused(&mut Varve::new(BINARY, "a", dir.path()).bucket(&bucket), "belongs to cluster");
}

#[test]
fn a_cluster_tells_what_is_wrong() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut cluster = Cluster::new(dir.path(), "{}").with("a", "all").with("b", "all").started();
    let forget = cluster.all[0].cluster(&["forget", "2", "--yes"]).expect_err("it answers");
    assert!(forget.contains("drain it"), "{forget}");
    let unknown = cluster.all[0].cluster(&["drain", "7"]).expect_err("there is none");
    assert!(unknown.contains("no node 7"), "{unknown}");
    let number = status(&cluster.all[1]).expect("it answers").node;
    cluster.all[1].kill();
    wait_for("its silence is told", SOON, || {
        let told = cluster.all[0].cluster(&["status"]).expect("the cluster's state");
        let says = format!("! node {number} at ");
        (told.contains(&says) && told.contains("start it again")).then_some(())
    });
    cluster.all[1].start();
    cluster.settle();
    let json = http::get(&cluster.all[0].url("/api/v1/admin/cluster"), &[]).json();
    assert_eq!((&json["status"], &json["data"]["problems"]), (&json!("success"), &json!([])));
    assert_eq!(json["data"]["nodes"].as_array().map(Vec::len), Some(2));
    assert_ne!(json["data"]["nodes"][0]["partitions"], Value::Array(Vec::new()));
}
