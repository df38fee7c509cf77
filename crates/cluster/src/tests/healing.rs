//! Tests for the controller's reaction to empty disks, damaged replicas, wrong clocks and old builds.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Request;
use varve_model::format;
use varve_wire::v1;
use varve_wire::v1::cluster_server::Cluster as _;

use super::reconcile::{all_report, build_report, converge, info, report, shares, table};
use super::world::{ALL, simulate};
use crate::Table;
use crate::admission::{Admission, decide};
use crate::clocks::median_offset_ms;
use crate::grpc::Service;
use crate::reconcile::next_table;
use crate::reports::{DOWN_AFTER, Report, Reports};
use crate::table::NodeInfo;

/// Returns the join request of a process with an empty data directory.
fn join_request(name: &str) -> Report {
    build_report(NodeInfo { name: name.to_owned(), ..info("empty", &["ingester"]) }, 0, 0, &[])
}

/// Returns the reports after `request` has waited for `waited`, while the nodes in `down` were
/// silent. Also returns the time of the last reports.
fn after_waiting(
    table: &Table,
    down: &[u64],
    request: &Report,
    waited: Duration,
) -> (Reports, Instant) {
    let start = Instant::now();
    let mut reports = all_report(table, start);
    reports.record(request.clone(), start + Duration::from_millis(1));
    let now = start + waited;
    for node in table.nodes.iter().filter(|node| !down.contains(&node.number)) {
        reports.record(build_report(node.info.clone(), node.number, table.version, &[]), now);
    }
    reports.record(request.clone(), now);
    (reports, now)
}

#[test]
fn empty_disk_replaces_a_node_only_if_that_is_safe() {
    let five = converge(table(&["a", "b", "c", "d", "e"], 10, 3), &[], Instant::now());
    let mut twins = five.clone();
    "c".clone_into(&mut twins.nodes[3].info.name);
    let (short, long) = (DOWN_AFTER / 2, DOWN_AFTER * 2);
    let decision = |table: &Table, name, down: &[u64], waited| {
        let request = join_request(name);
        let (reports, now) = after_waiting(table, down, &request, waited);
        decide(table, &reports, &request, now)
    };
    assert_eq!(decision(&five, "new", &[3], long), Admission::Add);
    assert_eq!(decision(&five, "c", &[], short), Admission::Add, "node c is still running");
    assert_eq!(decision(&five, "c", &[3], short), Admission::Wait);
    assert_eq!(decision(&five, "c", &[3], long), Admission::Replace(3));
    for (table, down, cause) in
        [(&five, &[3, 4][..], "no running majority"), (&twins, &[3], "2 nodes have that name")]
    {
        let Admission::Conflict(conflict) = decision(table, "c", down, long) else {
            panic!("expected a conflict: {cause}");
        };
        assert!(conflict.summary.contains(cause), "{}", conflict.summary);
    }
}

#[test]
fn replacement_is_restoring_until_the_former_groups_have_shipped() {
    let three = converge(table(&["a", "b", "c"], 4, 0), &[], Instant::now());
    let (reports, now) = after_waiting(&three, &[3], &join_request("c"), DOWN_AFTER * 2);
    let replaced = next_table(&three, &reports, now, 1).unwrap();
    let held: Vec<u64> = three.groups().flat_map(|(_, group)| group).map(|r| r.id).collect();
    let mut reports = Reports::new(now);
    for node in &replaced.nodes {
        reports.record(build_report(node.info.clone(), node.number, replaced.version, &held), now);
    }
    let moved = next_table(&replaced, &reports, now, 1).unwrap();
    assert_eq!((shares(&moved), moved.nodes[2].restoring), (vec![4, 4, 4], true));
    let shipped = converge(moved, &[], now);
    assert_eq!((shipped.nodes[2].restoring, &shipped.losses[..]), (false, &[][..]));
}

#[test]
fn damaged_replica_is_removed_unless_it_is_the_last_one() {
    let now = Instant::now();
    for (factor, is_removed) in [(3, true), (2, true), (1, false)] {
        let before = converge(table(&["a", "b", "c"], 3, factor), &[], now);
        let damaged = before.partitions[0].replicas[0];
        let mut reports = report(&before, &[damaged.node], now);
        let info = before.node(damaged.node).unwrap().info.clone();
        let mut own = build_report(info, damaged.node, before.version, &[damaged.id]);
        own.replica_report.as_mut().unwrap().damaged.insert(damaged.id);
        reports.record(own, now);
        let after = next_table(&before, &reports, now, 1).unwrap_or(before);
        let remains = after.groups().any(|(_, group)| group.contains(&damaged));
        assert_eq!((remains, &after.losses[..]), (!is_removed, &[][..]), "factor {factor}");
        assert_eq!(converge(after, &[], now).under_replicated(|_| true), 0);
    }
}

#[test]
fn under_replication_is_relative_to_the_configured_or_reached_factor() {
    let now = Instant::now();
    let under_replicated = |table: Table| converge(table, &[], now).under_replicated(|_| true);
    assert_eq!(under_replicated(table(&["a"], 4, 0)), 0);
    assert_eq!(under_replicated(table(&["a", "b"], 4, 0)), 0);
    assert_eq!(under_replicated(table(&["a", "b"], 4, 3)), 4);
    let mut shrunk = converge(table(&["a", "b", "c"], 4, 0), &[], now);
    shrunk.forget_node(3, None, 0);
    assert_eq!(shares(&converge(shrunk.clone(), &[], now)), [4, 4]);
    assert_eq!(under_replicated(shrunk), 4);
}

#[test]
fn controller_with_a_wrong_clock_is_outvoted() {
    let (now, three) = (Instant::now(), table(&["a", "b", "c"], 1, 0));
    for (offsets, median) in [([0, 60_000, 60_010], 60_000), ([0, 10, -60_000], 0)] {
        let mut reports = Reports::new(now);
        for (node, clock_offset_ms) in three.nodes.iter().zip(offsets) {
            let report = build_report(node.info.clone(), node.number, three.version, &[]);
            reports.record(Report { clock_offset_ms, ..report }, now);
        }
        assert_eq!(median_offset_ms(&three, &reports, now), median);
    }
}

#[test]
fn process_of_an_old_build_is_refused() {
    simulate(1, |mut world| async move {
        world.add(ALL);
        let cluster = world.start(0).await;
        world.settle(60).await;
        let old = build_report(NodeInfo { format: 1, ..info("old", &["ingester"]) }, 0, 0, &[]);
        let request = v1::ReportRequest { to: 1, ..old.into() };
        let error = Service(cluster.0.clone()).report(Request::new(request)).await.unwrap_err();
        assert!(error.message().contains("stop all nodes and start them with the new"), "{error}");
        assert_eq!(world.newest().nodes.len(), 1);
    });
}

#[test]
fn first_release_is_refused_unlike_a_later_release_with_the_same_max_format() {
    simulate(1, |mut world| async move {
        let mut nodes = Vec::new();
        for number in 0..2 {
            world.add(ALL);
            nodes.push(world.start(number).await.0);
            world.settle(60).await;
        }
        let report = nodes[1].report(&world.newest());
        let request = v1::ReportRequest { to: 1, format: format::FIRST, ..report.into() };
        nodes[0].handle_report(request.clone()).await.unwrap();

        world.net.has_old_peers.store(true, Ordering::Relaxed);
        let error = nodes[0].handle_report(request).await.unwrap_err();
        assert!(error.message().contains("one minor release at a time"), "{error}");
        assert!(nodes[0].state.lock().failures[&2].contains("too old"));
    });
}

#[test]
fn node_among_nodes_of_an_old_build_is_not_ready() {
    for upgraded in 0..3 {
        simulate(1, |mut world| async move {
            for number in 0..3 {
                world.add(ALL);
                world.start(number).await;
                world.settle(60).await;
            }
            world.kill(upgraded).await;
            world.net.has_old_peers.store(true, Ordering::Relaxed);
            let cluster = world.start(upgraded).await;
            sleep(Duration::from_secs(5)).await;
            let reason = cluster.not_ready_reason().unwrap();
            assert!(reason.contains("stop all nodes and start them with the new"), "{reason}");
            world.net.has_old_peers.store(false, Ordering::Relaxed);
            world.settle(60).await;
            assert_eq!(cluster.not_ready_reason(), None);
        });
    }
}
