//! Tests that alerts keep firing while the nodes of a cluster are replaced one at a time.
//!
//! With `make upgrade`, the cluster starts with an earlier build, is upgraded, and is rolled back.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;
use varve_model::format::OLDEST;
use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::varve::Varve;

use super::queue::{Queue, deliver_until};
use super::setup::{config, notified, write_rules};
use crate::BINARY;
use crate::cluster::Cluster;

#[test]
fn alerts_keep_firing_in_a_cluster_with_an_earlier_build() {
    let (dir, receiver) = (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let rules = ["{record: targets, expr: count(up)}", "{alert: Scraped, expr: targets, for: 2s}"];
    write_rules(dir.path(), "one", &[("g", &rules)]);
    let ruler = config(dir.path(), &receiver, "for_each: cluster", "")
        .replace("resend_delay: 10s", "resend_delay: 3s");
    let mut cluster =
        Cluster::of_three(dir.path(), &format!("cluster: {{max_format: {OLDEST}}}\n{ruler}"));
    let earlier = std::env::var_os("VARVE_UPGRADE_FROM").map(PathBuf::from);
    earlier
        .iter()
        .for_each(|earlier| cluster.all.iter_mut().for_each(|varve| varve.set_binary(earlier)));
    let mut cluster = cluster.started();

    let mut queues = ["ash", "elm", "fir", "oak"].map(|name| Queue::new("up", name, "a"));
    let mut await_notifications = |cluster: &Cluster| {
        let (sent, count) = (receiver.alerts().len(), queues.len());
        deliver_until("each alert is sent", &cluster.all[0], &mut queues, || {
            let clusters = receiver
                .alerts()
                .split_off(sent)
                .into_iter()
                .map(|alert| alert["labels"]["cluster"].to_string());
            BTreeSet::from_iter(clusters).len() == count
        });
    };
    await_notifications(&cluster);
    for binary in [PathBuf::from(BINARY)].into_iter().chain(earlier) {
        for index in 0..cluster.all.len() {
            cluster.all[index].terminate();
            cluster.all[index].set_binary(&binary);
            cluster.all[index].start();
            await_notifications(&cluster);
        }
    }
    assert_eq!(notified(&receiver, "resolved", "cluster"), [""; 0]);
    let starts = receiver
        .alerts()
        .into_iter()
        .map(|alert| format!("{} {}", alert["labels"], alert["startsAt"]));
    let starts = BTreeSet::from_iter(starts);
    assert_eq!(starts.len(), queues.len(), "an alert has started again: {starts:?}");
}

/// Release 0.2.0 identifies the sampled series of an HA pair differently, and would wait for them.
#[test]
fn ruler_with_an_earlier_build_continues_when_a_distributor_changes_its_build() {
    let (dir, receiver) = (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let rule = "{alert: Scraped, expr: timestamp(up), annotations: {at: '{{ $value | printf \"%.0f\" }}'}}";
    write_rules(dir.path(), "one", &[("g", &[rule])]);
    let ruler = config(dir.path(), &receiver, "for_each: cluster", "")
        .replace("resend_delay: 10s", "resend_delay: 1s");
    let mut cluster =
        Cluster::new(dir.path(), &format!("cluster: {{max_format: {OLDEST}}}\n{ruler}"))
            .with("ruler", "all")
            .with("distributor", "distributor");
    let earlier = std::env::var_os("VARVE_UPGRADE_FROM").map_or(BINARY.into(), PathBuf::from);
    cluster.all[0].set_binary(&earlier);
    let mut cluster = cluster.started();

    let mut queues = [Queue { replica: "a", ..Queue::new("up", "ash", "a") }];
    // The ruler polls the distributors every five seconds.
    let mut await_evaluations = |distributor: &Varve| {
        let due_seconds = SystemClock.now_ms() / 1000 + 7;
        deliver_until("the rule is evaluated", distributor, &mut queues, || {
            let time = |alert: &Value| alert["annotations"]["at"].as_str()?.parse::<i64>().ok();
            receiver.alerts().iter().filter_map(time).any(|seconds| seconds >= due_seconds)
        });
    };
    await_evaluations(&cluster.all[1]);
    for binary in [earlier, BINARY.into()] {
        cluster.all[1].terminate();
        cluster.all[1].set_binary(&binary);
        cluster.all[1].start();
        await_evaluations(&cluster.all[1]);
    }
}
