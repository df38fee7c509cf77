//! Tests the lifecycle of cluster nodes: discovery through the bucket, simultaneous crashes, and
//! lost, copied or restored data directories.

use std::time::Duration;

use serde_json::{Value, json};
use varve_tests::client::Client;
use varve_tests::files::copy_dir;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::send;
use varve_tests::varve::{Varve, status};
use varve_tests::write_load::pod_request;

use crate::BINARY;
use crate::cluster::Cluster;
use crate::storage_failures::ProxiedBucket;
use crate::tenants::{
    SERIES, T0, TENANTS, TIMEOUT, assert_sample_count, count, tenants, try_write, write,
};

#[test]
fn large_tenant_is_spread_over_more_partitions() {
    // Each pod has 20 series.
    const PODS: usize = 12_500;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let mut second = 0;
    wait_for("the tenant uses four partitions", TIMEOUT, || {
        second += 1;
        for first in (0..PODS).step_by(PODS / 10) {
            let body = pod_request("large", first, PODS / 10, (T0 + second * 1000, 1.0));
            let response = send(&varve.write_url(), "large", body);
            assert_eq!(response.status, 204, "{}", response.body);
        }
        (status(&varve)?.nodes[0].stored_partitions.len() == 4).then_some(())
    });
    let client = Client::new("large", TIMEOUT);
    let series = 20 * PODS as i64;
    for (query, expected) in
        [("count(large)", series), ("sum(count_over_time(large[1h]))", second * series)]
    {
        let data = client.query(&varve.url(""), query, T0 / 1000 + second);
        let data = data.unwrap_or_else(|response| panic!("{query}: {}", response.body));
        assert_eq!(data["result"][0]["value"][1], expected.to_string(), "{query}");
    }
}

#[test]
fn nodes_discover_each_other_after_their_ports_change() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), "{}");
    cluster.all = cluster.all.into_iter().map(|varve| varve.grpc_port(0)).collect();
    let mut cluster = cluster.started();
    write(&cluster.all[0], 0);
    for varve in &cluster.all {
        assert_sample_count(varve, 1);
        let output = varve.cluster(&["status"]).expect("run `varve cluster status`");
        assert_eq!(output.matches(" up ").count(), 3, "{output}");
    }
    for round in 0..2 {
        cluster.all.iter_mut().for_each(Varve::kill);
        cluster.all.rotate_left(1);
        cluster.start();
        write(&cluster.all[round], round as i64 + 1);
        cluster.all.iter().for_each(|varve| assert_sample_count(varve, round + 2));
    }
    cluster.settle();
}

#[test]
fn cluster_restarts_while_bucket_is_unavailable() {
    let remote = ProxiedBucket::start();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!("ingester: {{shipped_retention: 0}}\n{}", remote.bucket);
    let mut cluster =
        Cluster::new(dir.path(), &config).bucket("gs://away").with_three_nodes().started();
    write(&cluster.all[0], 0);
    assert!(!cluster.all[0].ship().is_empty());
    write(&cluster.all[1], 1);

    remote.proxy.disconnect();
    cluster.all.iter_mut().for_each(Varve::kill);
    cluster.start();
    write(&cluster.all[2], 2);
    for (varve, tenant) in cluster.all.iter().zip(tenants()) {
        let found = count(varve, &tenant);
        assert!(
            [None, Some(3 * SERIES)].contains(&found),
            "incomplete count {found:?} without the bucket"
        );
    }
    remote.proxy.reconnect();
    cluster.all.iter().for_each(|varve| assert_sample_count(varve, 3));
    cluster.settle();
}

#[test]
#[ignore = "long tier"]
fn node_accepts_no_write_while_the_bucket_records_its_clean_shutdown() {
    let remote = ProxiedBucket::start();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!("distributor: {{request_timeout: 3s}}\n{}", remote.bucket);
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).bucket("gs://away");
    let mut varve = varve.started();
    varve.terminate();

    remote.proxy.disconnect();
    varve.start();
    let response = try_write(&varve, "team", 0);
    assert_eq!(response.status, 503, "{}", response.body);
    remote.proxy.reconnect();
    write(&varve, 0);
    assert_sample_count(&varve, 1);
}

#[test]
#[ignore = "long tier"]
fn node_with_new_address_is_not_ready_while_bucket_is_unavailable() {
    let remote = ProxiedBucket::start();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster =
        Cluster::new(dir.path(), &remote.bucket).bucket("gs://away").with_three_nodes();
    cluster.all = cluster.all.into_iter().map(|varve| varve.grpc_port(0)).collect();
    let mut cluster = cluster.started();
    remote.proxy.disconnect();
    cluster.all[1].kill();
    cluster.all[1].launch();
    cluster.all[1].wait_for_not_ready_reason("do not restart any other node");
    remote.proxy.reconnect();
    cluster.all[1].wait_until_ready();
    cluster.settle();
}

#[test]
fn process_waiting_for_bucket_exits_on_sigterm() {
    let remote = ProxiedBucket::start();
    remote.proxy.disconnect();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve =
        Varve::new(BINARY, "varve", dir.path()).config(&remote.bucket).bucket("gs://away");
    varve.launch();
    varve.wait_for_not_ready_reason("the bucket");
    assert!(varve.process().terminate(TIMEOUT).success());
}

#[test]
fn abandoned_work_neither_delays_the_exit_nor_panics() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let bucket = format!("file://{}", dir.path().join("bucket").display());
    let node = |name| Varve::new(BINARY, name, dir.path()).bucket(&bucket);
    let store = node("store").started();
    write(&store, 0);
    let tenant = tenants().next().expect("a tenant");
    for (name, action) in [("slow", "1*sleep(3000)"), ("blocked", "1*pause")] {
        let mut querier = node(name).roles("querier").with_failpoint_file().started();
        querier.set_failpoints(&format!("query.between-pin-and-heads={action}"));
        // The client times out, and the thread of its query remains.
        let params = [("query", "nodes"), ("time", &*(T0 / 1000).to_string())];
        let client = Client::new(&tenant, Duration::from_secs(1));
        let response = client.get(&querier.url("/api/v1/query"), &params);
        assert_eq!(response.status, 0, "{}", response.body);
        drop(client);
        assert!(querier.process().terminate(TIMEOUT).success());
        let log = querier.process().output();
        assert!(!log.contains("panicked"), "{log}");
    }
}

#[test]
fn block_reads_do_not_wait_for_paused_node() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "ingester: {shipped_retention: 0}\nrpc: {keepalive: 10m}\n";
    let mut cluster = Cluster::of_three(dir.path(), config).started();
    write(&cluster.all[0], 0);
    cluster.all[0].ship();
    assert_sample_count(&cluster.all[0], 1);
    cluster.all[2].process().signal("STOP");
    let start = std::time::Instant::now();
    assert_sample_count(&cluster.all[0], 1);
    // If the paused node went undetected, the query would wait for `querier.reads.call_timeout`
    // (one minute).
    assert!(start.elapsed() < Duration::from_secs(45), "{:?}", start.elapsed());
    cluster.all[2].process().signal("CONT");
}

#[test]
fn node_with_lost_data_dir_is_replaced() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster =
        Cluster::new(dir.path(), "ingester: {shipped_retention: 0}").with("a", "all").started();
    let varve = &mut cluster.all[0];
    write(varve, 0);
    varve.ship();

    // Lose the disk after a graceful shutdown, with no unshipped samples.
    varve.terminate();
    std::fs::remove_dir_all(varve.data_dir()).expect("delete the data directory");
    varve.start();
    assert_sample_count(varve, 1);
    write(varve, 1);
    varve.ship();

    // Lose the disk after a crash. The cluster cannot know whether the node had unshipped samples,
    // or whether it will return.
    varve.kill();
    std::fs::remove_dir_all(varve.data_dir()).expect("delete the data directory");
    varve.launch();
    varve.wait_for_not_ready_reason("node 2 (");
    let error = varve.cluster(&["forget", "2"]).expect_err("forget requires --yes");
    assert!(error.contains("loses the unshipped samples") && error.contains("--yes"), "{error}");
    varve.cluster(&["forget", "2", "--yes"]).expect("forget the node");
    varve.wait_until_ready();
    assert_sample_count(varve, 2);
    write(varve, 2);
    assert_sample_count(varve, 3);
    assert_eq!(status(varve).expect("get the cluster status").node, 3);
}

/// Returns the tenants whose partial results lack their series. Asserts that exactly these results
/// have a warning, and that they are errors unless a partial result is allowed. `global`
/// federates the cluster of `varve`.
fn tenants_with_unavailable_partitions(varve: &Varve, global: &Varve) -> Vec<String> {
    let time = (T0 / 1000).to_string();
    let lacks_series = |tenant: &str, url: &str, is_partial: bool| {
        let choice = is_partial.to_string();
        let params = [
            ("query", "nodes"),
            ("match[]", "nodes"),
            ("time", &time),
            ("partial_response", &choice),
        ];
        let response = Client::new(tenant, TIMEOUT).get(url, &params);
        let is_missing = !response.body.contains("\"99\"");
        let status = if is_missing && !is_partial { 503 } else { 200 };
        assert_eq!(response.status, status, "{url}: {}", response.body);
        let is_named = response.body.contains("is unavailable (no response from");
        assert_eq!(is_named, is_missing, "{url}: {}", response.body);
        // The federated cluster still returns its other partitions.
        assert!(!response.body.contains("is missing from this result"), "{}", response.body);
        is_missing
    };
    let requests = [
        (varve.url("/api/v1/query"), false),
        (varve.url("/api/v1/query"), true),
        (varve.url("/api/v1/series"), true),
        (varve.url("/api/v1/label/id/values"), true),
        (global.url("/api/v1/query"), false),
        (global.url("/api/v1/query"), true),
    ];
    // Each request waits for the partition, so all requests run at the same time.
    std::thread::scope(|scope| {
        let start = |tenant: String| {
            let threads = requests.each_ref().map(|(url, is_partial)| {
                let tenant = tenant.clone();
                scope.spawn(move || lacks_series(&tenant, url, *is_partial))
            });
            (tenant, threads)
        };
        let mut unavailable = Vec::new();
        for (tenant, threads) in tenants().map(start).collect::<Vec<_>>() {
            let missing = threads.map(|thread| thread.join().expect("the response is valid"));
            assert_eq!(missing, [missing[0]; 6], "{tenant}");
            unavailable.extend(missing[0].then_some(tenant));
        }
        unavailable
    })
}

#[test]
fn queries_warn_about_samples_lost_with_a_disk() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {replication_factor: 1}";
    let mut cluster = Cluster::new(dir.path(), config).with("a", "all").with("b", "all").started();
    write(&cluster.all[0], 0);
    cluster.all.iter().for_each(|varve| assert_sample_count(varve, 1));
    let remote = json!({"label_value": "us", "url": cluster.all[0].url("")});
    let config =
        json!({"federation": {"label": "region", "label_value": "eu", "clusters": [remote]}});
    let global = Varve::new(BINARY, "global", dir.path()).config(&config.to_string()).started();
    // Nodes report their state every second.
    std::thread::sleep(Duration::from_secs(3));
    let number = status(&cluster.all[1]).expect("get the cluster status").node;
    cluster.all[1].kill();
    std::fs::remove_dir_all(cluster.all[1].data_dir()).expect("delete the data directory");
    let varve = &cluster.all[0];
    let unavailable = tenants_with_unavailable_partitions(varve, &global);
    varve.cluster(&["forget", &number.to_string(), "--yes"]).expect("forget the node");
    let affected: Vec<String> = tenants()
        .filter(|tenant| wait_for("the query succeeds", TIMEOUT, || count(varve, tenant)) == 0)
        .collect();
    assert!(
        (1..TENANTS).contains(&affected.len()),
        "each of the two nodes must have stored some tenants"
    );

    assert_eq!(unavailable, affected);

    let client = Client::new(&affected[0], TIMEOUT);
    let params = [("match[]", "nodes"), ("partial_response", "true")];
    let strict = client.get(&varve.url("/federate"), &params[..1]);
    assert!(strict.status == 422 && strict.body.contains("acknowledge-loss"), "{}", strict.body);
    assert_eq!(client.get(&varve.url("/federate"), &params).coverage()["lost"][0]["node"], number);
    let query_at = |time: i64| {
        let timestamp = (T0 / 1000 + time).to_string();
        let params = [("query", "nodes"), ("time", &timestamp), ("partial_response", "true")];
        let response = client.get(&varve.url("/api/v1/query"), &params);
        let strict = client.get(&varve.url("/api/v1/query"), &params[..2]);
        assert_eq!(
            strict.status == 200,
            response.coverage()["complete"] == true,
            "{}",
            strict.body
        );
        let coverage = response.headers.get("x-varve-coverage").cloned().unwrap_or_default();
        let coverage: Value = serde_json::from_str(&coverage).expect("parse the coverage header");
        let warning = response.json()["warnings"][0].as_str().unwrap_or_default().to_owned();
        (coverage["complete"] == true, coverage["lost"][0]["node"].as_u64(), warning)
    };
    let (complete, lost, warning) = query_at(60);
    assert_eq!((complete, lost), (false, Some(number)), "{warning}");
    let cause = format!("may be missing: the disk of node {number} (");
    assert!(
        warning.starts_with("samples from 2023-11-14") && warning.contains(&cause),
        "{warning}"
    );
    assert_eq!(
        query_at(-86_400),
        (true, None, String::new()),
        "the lost disk had no samples of the previous day"
    );
}

/// Starts a process and asserts that it exits and logs `reason`.
pub(crate) fn assert_start_fails(varve: &mut Varve, reason: &str) {
    varve.launch();
    let log = varve.process().log();
    varve.wait_for_exit();
    let output = std::fs::read_to_string(log).expect("read the process log");
    assert!(output.contains(reason), "{reason:?} is missing from the log:\n{output}");
}

#[test]
fn copied_data_dir_is_refused() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::new(dir.path(), "{}").with("a", "all").with("copy", "all");
    cluster.all[0].start();
    write(&cluster.all[0], 0);
    let (original, copy) = (cluster.all[0].data_dir(), cluster.all[1].data_dir());
    cluster.all[0].snapshot_dir(&original, &copy);
    assert_start_fails(&mut cluster.all[1], "this data directory or a copy of it");
    write(&cluster.all[0], 1);
    assert_sample_count(&cluster.all[0], 2);
}

/// A sample is stored on two of three disks. One of the two is restored from a backup that lacks
/// the sample, and the other is down. Queries must fail until the node that is down returns.
#[test]
#[ignore = "long tier"]
fn restoring_data_dir_from_backup_loses_no_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), "cluster: {partitions: 4}").started();
    write(&cluster.all[0], 0);
    let (restored, backup) = (cluster.all[1].data_dir(), dir.path().join("backup"));
    cluster.all[1].snapshot_dir(&restored, &backup);
    // Wait for a checkpoint. Each node writes one every five seconds, and the other nodes fetch and
    // store it.
    std::thread::sleep(Duration::from_secs(20));
    cluster.all[2].kill();
    write(&cluster.all[0], 1);
    cluster.all[..2].iter_mut().for_each(Varve::kill);
    std::fs::remove_dir_all(&restored).expect("delete the data directory");
    copy_dir(&backup, &restored);

    cluster.all[1..].iter_mut().for_each(Varve::launch);
    let rejoined = || status(&cluster.all[1]).filter(|status| status.node != 0);
    let number = wait_for("the restored node has rejoined", TIMEOUT, rejoined).node;
    // Allow enough time for leader elections, which must fail for lack of a majority.
    std::thread::sleep(Duration::from_secs(5));
    std::thread::scope(|scope| {
        for tenant in tenants() {
            let varve = &cluster.all[2];
            scope.spawn(move || {
                assert_eq!(
                    count(varve, &tenant),
                    None,
                    "{tenant}: query succeeded without a majority"
                );
            });
        }
    });
    cluster.all[0].start();
    cluster.settle();
    assert_eq!(status(&cluster.all[1]).expect("get the cluster status").node, number);
    cluster.all.iter().for_each(|varve| assert_sample_count(varve, 2));
    write(&cluster.all[1], 2);
    assert_sample_count(&cluster.all[2], 3);
}

/// A failpoint makes one replica silently drop a batch from its head.
#[test]
fn diverged_replica_is_replaced() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "{cluster: {partitions: 4}, ingester: {seal_interval: 3s}}";
    let mut cluster = Cluster::of_three(dir.path(), config);
    cluster.all[1].set_env("VARVE_FAILPOINTS", "state.forgets-a-batch=1*return");
    let cluster = cluster.started();
    write(&cluster.all[0], 0);
    wait_for("the replica is replaced", TIMEOUT, || {
        let metrics = http::get(&cluster.all[1].url("/metrics"), &[]).body;
        metrics.contains("varve_ingester_replicas_replaced_total 1").then_some(())
    });
    cluster.settle();
    cluster.all.iter().for_each(|varve| assert_sample_count(varve, 1));
    write(&cluster.all[1], 1);
    cluster.all.iter().for_each(|varve| assert_sample_count(varve, 2));
}

#[test]
fn data_dir_of_another_cluster_is_refused() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let other = dir.path().join("other").display().to_string();
    let mut varve = Varve::new(BINARY, "a", dir.path()).bucket(&other).started();
    varve.kill();
    let _others = Cluster::new(dir.path(), "{}").with("b", "all").started();
    let bucket = dir.path().join("bucket").display().to_string();
    assert_start_fails(
        &mut Varve::new(BINARY, "a", dir.path()).bucket(&bucket),
        "belongs to cluster",
    );
}

#[test]
fn cluster_status_reports_down_node() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::new(dir.path(), "{}").with("a", "all").with("b", "all").started();
    let forget = cluster.all[0]
        .cluster(&["forget", "2", "--yes"])
        .expect_err("a running node cannot be forgotten");
    assert!(forget.contains("drain it to avoid losing data"), "{forget}");
    let unknown = cluster.all[0].cluster(&["drain", "7"]).expect_err("node 7 does not exist");
    assert!(unknown.contains("no node 7"), "{unknown}");
    let number = status(&cluster.all[1]).expect("get the cluster status").node;
    cluster.all[1].kill();
    wait_for("the status reports that the node is down", TIMEOUT, || {
        let output = cluster.all[0].cluster(&["status"]).expect("run `varve cluster status`");
        let problem = format!("! node {number} (");
        (output.contains(&problem) && output.contains("restart the node")).then_some(())
    });
    cluster.all[1].start();
    cluster.settle();
    let json = http::get(&cluster.all[0].url("/api/v1/admin/cluster"), &[]).json();
    assert_eq!((&json["status"], &json["data"]["problems"]), (&json!("success"), &json!([])));
    assert_eq!(json["data"]["nodes"].as_array().map(Vec::len), Some(2));
    assert_ne!(json["data"]["nodes"][0]["partitions"], Value::Array(Vec::new()));
}

#[test]
fn drain_of_the_last_node_of_a_zone_warns_and_shows_in_the_status() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), "{}").with("d", "all");
    for (varve, zone) in cluster.all.iter_mut().zip(["east", "east", "north", "west"]) {
        varve.set_env("VARVE_ZONE", zone);
    }
    let cluster = cluster.started();
    let run = |args: &[&str]| cluster.all[0].cluster(args).expect("run `varve cluster`");
    wait_for("no zone is essential", TIMEOUT, || {
        (!run(&["status"]).contains("would stop writes")).then_some(())
    });

    let number = status(&cluster.all[3]).expect("get the cluster status").node;
    let output = run(&["drain", &number.to_string()]);
    assert!(output.contains("add an ingester to zone west"), "{output}");
    wait_for("the status names the essential zone, but no problem", TIMEOUT, || {
        let output = run(&["status"]);
        let is_noted = output.contains("the loss of zone east would stop writes");
        (is_noted && !output.contains("\n! ")).then_some(())
    });
}

#[test]
fn worker_is_reported_as_down_only_after_a_crash() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let cluster = Cluster::new(dir.path(), "{}").with("a", "all");
    let mut cluster = cluster.with("stopped", "querier").with("killed", "querier").started();
    let killed = status(&cluster.all[2]).expect("get the cluster status").node;
    cluster.all[1].terminate();
    cluster.all[2].kill();
    // The first worker has been silent for longer than the second.
    let reported = wait_for("the status reports a problem", TIMEOUT, || {
        status(&cluster.all[0]).filter(|status| !status.problems.is_empty())
    });
    let down = reported.nodes.iter().filter(|node| !node.up).map(|node| node.node);
    assert_eq!(down.collect::<Vec<_>>(), [killed]);
    let [problem] = &reported.problems[..] else { panic!("{:?}", reported.problems) };
    assert!(problem.summary.starts_with(&format!("node {killed} (")), "{problem:?}");

    cluster.all[1..].iter_mut().for_each(Varve::start);
    cluster.settle();
}
