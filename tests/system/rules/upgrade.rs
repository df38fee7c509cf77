//! Tests that alerts keep firing while the nodes of a cluster are replaced one at a time.
//!
//! With `make upgrade`, the cluster starts with an earlier build, is upgraded, and is rolled back.

use std::collections::BTreeSet;
use std::path::PathBuf;

use varve_model::format::OLDEST;
use varve_tests::alertmanager::Receiver;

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
