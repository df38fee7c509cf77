//! Tests for the series limit and the HA writer of series that a split or a move brings to a replica.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tonic::Code;
use tonic::service::Routes;
use varve_cluster::{Address, Topology, partition_order, serve_local};
use varve_model::Labels;
use varve_runtime::Shutdown;
use varve_wire::v1::AppendRequest;
use varve_wire::v1::ingest_server::IngestServer;

use crate::common::*;
use crate::ha_backlog::{ALL_PARTITIONS, first_and_fourth_partition, read_partition};

const A: u64 = 0xa;
const B: u64 = 0xb;

/// Returns series in the hash range of the tenant's fourth partition. They have samples at the given
/// seconds after a time shortly before the node's clock.
fn series(numbers: Range<usize>, seconds: &[i64]) -> Content {
    let samples: Vec<_> = seconds.iter().map(|s| (MID_WINDOW - 250_000 + s * 1000, 1.0)).collect();
    let is_in_range = |name: &String| {
        let labels = Labels::from_pairs([("__name__", name.as_str()), ("job", "test")]).unwrap();
        labels.hash64() >> 62 == 3
    };
    let names = (0..10_000).map(|n| format!("m{n}")).filter(is_in_range);
    names.take(numbers.end).skip(numbers.start).map(|name| (name, samples.clone())).collect()
}

/// Writes one sample to each series, and returns the number of refused series. Retries like a
/// distributor.
async fn refused(
    live: &RunningIngester,
    (partition, ha_server): (u32, u64),
    max_series: u64,
    numbers: Range<usize>,
) -> usize {
    let next = series(numbers, &[30]);
    for _ in 0..50 {
        match live.append_limited(partition, ha_server, max_series, &next).await {
            Ok(response) => return response.refusals.len(),
            Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status}"),
        }
    }
    panic!("the partition stays unavailable");
}

/// Lets two minutes pass, in which the replicas check their tenants several times.
async fn pause_writes() {
    for _ in 0..4 {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(31)).await;
        tokio::time::resume();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn series_keep_their_places_across_a_split_and_a_crash() {
    for ha_server in [0, A] {
        let (mut node, (old, new)) = (Node::new(&ALL_PARTITIONS), first_and_fourth_partition());
        let live = node.start().await;
        live.append_ha(old, ha_server, &series(10..30, &[0])).await.unwrap();
        let sender = (new, ha_server);
        assert_eq!(refused(&live, sender, 5, 0..8).await, 8, "new series arrive first");
        assert_eq!(live.ingester.series_by_tenant(|_| 4)[&tenant()], 20);
        let live = node.crash(live).await;
        assert_eq!(refused(&live, sender, 5, 0..8).await, 8);
        assert_eq!(refused(&live, sender, 5, 10..30).await, 0, "the limit was lowered");
        live.stop().await;
    }
}

#[tokio::test]
async fn series_keep_their_places_across_a_move() {
    let partition = partition_order(tenant().as_str(), 10)[0];
    let node = Node::new(&[partition]);
    let live = node.start().await;
    live.append(partition, &series(10..30, &[0])).await.unwrap();
    node.change(|topology| topology.moved(partition, [here()]));
    assert_eq!(refused(&live, (partition, 0), 5, 0..8).await, 8, "new series arrive first");
    assert_eq!(live.ingester.series_by_tenant(|_| 1)[&tenant()], 20);
    assert_eq!(refused(&live, (partition, 0), 5, 10..30).await, 0);
    live.stop().await;
}

#[tokio::test]
async fn series_keep_their_places_if_their_partition_is_removed() {
    let (node, (first, fourth)) = (Node::new(&ALL_PARTITIONS), first_and_fourth_partition());
    let live = node.start().await;
    let quarter =
        AppendRequest { partition: first, max_series: 5, range_bits: 2, ..Default::default() };
    let own = Content::from([("own".to_owned(), vec![(MID_WINDOW - 250_000, 1.0)])]);
    assert_eq!(live.append_with(quarter, &own).await.unwrap().samples, 1);
    live.append(fourth, &series(10..30, &[0])).await.unwrap();
    // The first partition now receives all hashes.
    assert_eq!(refused(&live, (first, 0), 1, 0..8).await, 8);
    assert_eq!(refused(&live, (first, 0), 1, 10..30).await, 0);
    live.stop().await;
}

#[tokio::test]
async fn series_keep_their_places_if_a_removed_partition_is_used_again() {
    let (node, (first, fourth)) = (Node::new(&ALL_PARTITIONS), first_and_fourth_partition());
    let live = node.start().await;
    assert_eq!(refused(&live, (fourth, 0), 5, 0..8).await, 3);
    // The first partition receives all hashes for two minutes.
    live.append(first, &series(10..30, &[0])).await.unwrap();
    pause_writes().await;
    assert_eq!(refused(&live, (fourth, 0), 5, 10..30).await, 0);
    assert_eq!(refused(&live, (fourth, 0), 5, 30..38).await, 8);
    live.stop().await;
}

#[tokio::test]
async fn series_keep_their_places_if_the_partition_count_changes_without_a_pause() {
    let (node, (first, fourth)) = (Node::new(&ALL_PARTITIONS), first_and_fourth_partition());
    let live = node.start().await;
    assert_eq!(refused(&live, (fourth, 0), 5, 0..8).await, 3);
    // The range of each partition's appends never changes, so neither can detect the changes.
    for (round, (from, to)) in (1..).zip([(first, fourth), (fourth, first)].repeat(3)) {
        let created = round * 10..round * 10 + 5;
        live.append(from, &series(created.clone(), &[0])).await.unwrap();
        assert_eq!(refused(&live, (to, 0), 5, created).await, 0, "round {round}");
        assert_eq!(refused(&live, (to, 0), 5, 100..103).await, 3, "round {round}");
    }
    live.stop().await;
}

#[tokio::test]
async fn tenant_at_its_limit_causes_at_most_ten_updates_per_second() {
    let (node, (_, fourth)) = (Node::new(&ALL_PARTITIONS), first_and_fourth_partition());
    let live = node.start().await;
    let started = tokio::time::Instant::now();
    // Each of these refusals needs its own update.
    for _ in 0..5 {
        assert_eq!(refused(&live, (fourth, 0), 5, 0..8).await, 3);
    }
    assert!(started.elapsed() >= Duration::from_millis(400));
    live.stop().await;
}

#[tokio::test]
async fn head_that_fails_after_the_handover_causes_no_errors_for_a_tenant_at_its_limit() {
    let (_, new) = first_and_fourth_partition();
    let (old_node, node) = (Node::new(&ALL_PARTITIONS), Node::new(&[new]));
    let old_live = old_node.start().await;
    let others: Vec<u32> = (0..10).filter(|partition| *partition != new).collect();
    node.change(|_| Topology::fixed([(here(), vec![new]), (Address::Local, others)], []));
    let (routes, server) =
        (Routes::new(IngestServer::new(old_live.ingester.clone())), Shutdown::new());
    tokio::spawn(serve_local(Arc::clone(&node.network), routes, server.register(0, "grpc")));
    let live = node.start().await;
    assert_eq!(refused(&live, (new, 0), 5, 0..8).await, 3);
    server.run(Duration::from_secs(60)).await;
    old_live.stop().await;

    for second in [45, 60] {
        let response = live.append_limited(new, 0, 5, &series(0..8, &[second])).await.unwrap();
        assert_eq!((response.samples, response.refusals.len()), (5, 3));
    }
    live.stop().await;
}

#[tokio::test]
async fn moved_series_are_not_refused_while_their_earlier_leader_does_not_respond() {
    let (old, new) = first_and_fourth_partition();
    let (old_node, node) = (Node::new(&ALL_PARTITIONS), Node::new(&[new]));
    let old_live = old_node.start().await;
    old_live.append(old, &series(10..30, &[0])).await.unwrap();
    let others: Vec<u32> = (0..10).filter(|partition| *partition != new).collect();
    node.change(|_| Topology::fixed([(here(), vec![new]), (Address::Local, others)], []));
    let live = node.start().await;
    let status = live.append_limited(new, 0, 5, &series(10..30, &[30])).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");

    let (routes, server) =
        (Routes::new(IngestServer::new(old_live.ingester.clone())), Shutdown::new());
    tokio::spawn(serve_local(Arc::clone(&node.network), routes, server.register(0, "grpc")));
    assert_eq!(refused(&live, (new, 0), 5, 10..30).await, 0);
    assert_eq!(refused(&live, (new, 0), 5, 0..8).await, 8);
    live.stop().await;
    old_live.stop().await;
}

#[tokio::test]
async fn unreachable_earlier_partition_delays_only_refusals_and_only_for_a_minute() {
    let (_, new) = first_and_fourth_partition();
    let node = Node::new(&[new]);
    let live = node.start().await;
    let (beyond_limit, within_limit) = (series(0..8, &[0]), series(0..5, &[0]));
    let (delayed, accepted) = tokio::join!(
        live.append_limited(new, 0, 5, &beyond_limit),
        live.append_limited(new, 0, 5, &within_limit)
    );
    assert_eq!(delayed.unwrap_err().code(), Code::Unavailable);
    assert_eq!(accepted.unwrap().samples, 5);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::resume();
    let response = live.append_limited(new, 0, 5, &series(0..8, &[30])).await.unwrap();
    assert_eq!((response.samples, response.refusals.len()), (5, 3));

    pause_writes().await;
    let response = live.append_limited(new, 0, 5, &series(0..8, &[60])).await.unwrap();
    assert_eq!(response.samples, 5, "a pause does not repeat a handover that has not ended");
    live.stop().await;
}

#[tokio::test]
async fn unreachable_earlier_partition_does_not_pause_a_tenant_at_its_limit_after_a_restart() {
    let (_, new) = first_and_fourth_partition();
    let mut node = Node::new(&[new]);
    let live = node.start().await;
    live.append(new, &series(0..5, &[0])).await.unwrap();
    let live = node.crash(live).await;
    live.append(new, &series(0..5, &[15])).await.unwrap();
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(2)).await;
    tokio::time::resume();
    let response = live.append_limited(new, 0, 5, &series(0..8, &[30])).await.unwrap();
    assert_eq!((response.samples, response.refusals.len()), (5, 3));
    live.stop().await;
}

#[tokio::test]
async fn ha_writer_keeps_its_irregular_sample_after_a_split() {
    let (node, (old, new)) = (Node::new(&ALL_PARTITIONS), first_and_fourth_partition());
    let live = node.start().await;
    live.append_ha(old, A, &series(0..2, &[0, 60, 120, 180, 240])).await.unwrap();
    // The refusal is returned only after the handover has ended.
    assert_eq!(refused(&live, (new, 0), 1, 2..4).await, 2);
    live.append_ha(new, A, &series(0..1, &[245])).await.unwrap();
    live.append_ha(new, B, &series(1..2, &[245])).await.unwrap();
    assert_eq!(read_partition(&node, &live, new).await, series(0..1, &[245]));
    live.stop().await;
}

#[tokio::test]
async fn new_ha_series_need_no_read_of_the_earlier_head_after_the_handover() {
    const UNCHECKED: &str = "varve_ingester_unchecked_ha_batches_total";
    let (old, new) = first_and_fourth_partition();
    let (old_node, node) = (Node::new(&ALL_PARTITIONS), Node::new(&[new]));
    let old_live = old_node.start().await;
    old_live.append_ha(old, A, &series(0..2, &[0])).await.unwrap();
    let others: Vec<u32> = (0..10).filter(|partition| *partition != new).collect();
    node.change(|_| Topology::fixed([(here(), vec![new]), (Address::Local, others)], []));
    let (routes, server) =
        (Routes::new(IngestServer::new(old_live.ingester.clone())), Shutdown::new());
    tokio::spawn(serve_local(Arc::clone(&node.network), routes, server.register(0, "grpc")));
    let live = node.start().await;
    // The refusal is returned only after the handover has ended.
    assert_eq!(refused(&live, (new, 0), 1, 2..4).await, 2);
    server.run(Duration::from_secs(60)).await;
    old_live.stop().await;

    live.append_ha(new, A, &series(2..9, &[240])).await.unwrap();
    assert_eq!(live.counter(UNCHECKED), 0.0);
    // A moved series without a steady interval needs its samples, and so does a backlog.
    for content in [series(0..1, &[240]), series(9..10, &[-1200])] {
        let before = live.counter(UNCHECKED);
        live.append_ha(new, B, &content).await.unwrap();
        assert_eq!(live.counter(UNCHECKED), before + 1.0);
    }
    live.stop().await;
}
