//! Tests that the backlogs of both servers of an HA pair result in one sample per scrape.

use std::ops::Range;

use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use super::{DAY, EDGE, LIVE, START_MS, Sender, TIMEOUT, overtaking};
use crate::BINARY;
use crate::cluster::Cluster;

const A: Sender = Sender { replica: "a", ..EDGE };
const B: Sender = Sender { replica: "b", delay_ms: 12_000, ..EDGE };

#[test]
fn servers_replay_reordered_scrapes_at_different_speeds() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    LIVE.write(&varve, DAY..DAY + 1);
    // Requests with one scrape make the interval look twice as long as it is.
    let mut slow = overtaking(0..240, 1).into_iter();
    for fast in overtaking(0..240, 1).chunks(3) {
        fast.iter().for_each(|request| A.write(&varve, request.clone()));
        slow.by_ref().take(2).for_each(|request| B.write(&varve, request));
    }
    slow.for_each(|request| B.write(&varve, request));
    B.replay(&varve, 240..DAY, 20);
    A.replay(&varve, 240..DAY, 20);
    EDGE.assert_complete(&varve);
}

#[test]
fn slow_server_replays_a_series_that_has_left_the_head() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config =
        "server: {admin_api: true}\ningester: {shipped_retention: 0, seal_interval: 200ms}";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    A.replay(&varve, 0..8 * 60, 20);
    A.replay(&varve, 16 * 60..DAY, 20);
    varve.ship();
    wait_for("the series leaves the head", TIMEOUT, || {
        let metrics = http::get(&varve.url("/metrics"), &[]).body;
        let mut gauges = metrics.lines().filter(|line| line.starts_with("varve_head_series{"));
        gauges.all(|line| line.ends_with(" 0")).then_some(())
    });
    varve.compact(&[]);
    varve.kill();
    varve.start();
    LIVE.write(&varve, DAY..DAY + 1);
    B.replay(&varve, 0..DAY, 20);
    EDGE.assert_complete(&varve);
}

#[test]
fn replay_continues_across_a_split_and_leader_changes() {
    // The split moves some of these senders' series.
    const NAMES: [&str; 6] = ["ash", "beech", "elm", "fir", "oak", "yew"];
    let replay = |nodes: &Cluster, server: Sender, scrapes: Range<i64>| {
        for cluster in NAMES {
            Sender { cluster, ..server }.replay(&nodes.all[0], scrapes.clone(), 45);
        }
    };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yaml");
    let set_limits = |yaml: &str| std::fs::write(&file, yaml).expect("write the limits");
    set_limits("defaults: {}");
    let config = format!("cluster: {{partitions: 4}}\nlimits: {{file: '{}'}}", file.display());
    let mut cluster = Cluster::of_three(dir.path(), &config).started();
    LIVE.write(&cluster.all[0], DAY..DAY + 1);
    replay(&cluster, A, 0..DAY / 2);
    replay(&cluster, B, 0..DAY / 8);

    set_limits("{defaults: {partitions: 4}, tenants: {probe: {max_series: 1, partitions: 1}}}");
    let mut probes = 0..;
    wait_for("the limits are reloaded", TIMEOUT, || {
        let id = probes.next()?.to_string();
        let probe = series(&[("__name__", "probe"), ("id", &id)], &[(START_MS, 1.0)]);
        (send(&cluster.all[0].write_url(), "probe", body(vec![probe])).status == 400).then_some(())
    });
    replay(&cluster, B, DAY / 8..DAY * 3 / 4);
    for node in 0..3 {
        cluster.all[node].kill();
        cluster.all[node].start();
        cluster.settle();
    }
    replay(&cluster, A, DAY / 2..DAY);
    replay(&cluster, B, DAY * 3 / 4..DAY);
    for name in NAMES {
        Sender { cluster: name, ..EDGE }.assert_complete(&cluster.all[1]);
    }
}
