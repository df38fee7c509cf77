//! Tests for partitions that move while the ingester is running or stopped.

use std::sync::Arc;
use std::time::Duration;

use tonic::service::Routes;
use tonic::{Code, Request};
use varve_bucket::{Catalog, CatalogConfig};
use varve_cluster::{Address, Topology, serve_local};
use varve_runtime::Shutdown;
use varve_runtime::config::HumanDuration;
use varve_wire::v1;
use varve_wire::v1::consensus_server::ConsensusServer;
use varve_wire::v1::store_server::{Store, StoreServer};

use crate::common::*;

/// Creates a node whose readers pin a catalog version only briefly.
fn node(partitions: &[u32]) -> Node {
    let mut node = Node::new(partitions);
    let config = CatalogConfig {
        max_staleness: HumanDuration::from_millis(0),
        max_pin_duration: HumanDuration::from_millis(1),
        deletion_delay: HumanDuration::from_millis(50),
        ..CatalogConfig::default()
    };
    let bucket = node.catalog.bucket().clone();
    node.catalog = Arc::new(Catalog::open(bucket, node.clock.clone(), config).unwrap());
    node
}

/// Returns the number of open partitions.
async fn open(live: &RunningIngester) -> usize {
    let request = v1::CardinalityRequest { scope: scope(), limit: 1 };
    let response = live.ingester.cardinality(Request::new(request)).await.unwrap().into_inner();
    response.partitions.len()
}

async fn pause() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Waits until no local replica holds data.
async fn wait_until_empty(live: &RunningIngester) {
    while !live.ingester.held().replicas.is_empty() {
        pause().await;
    }
}

#[tokio::test]
async fn moved_partition_is_shipped_removed_and_can_return() {
    let mut node = node(&[1, 2]);
    let live = node.start().await;
    let (moved_samples, remaining) = (content(0..5, MID_WINDOW, 10), content(5..8, MID_WINDOW, 10));
    live.append(1, &moved_samples).await.unwrap();
    live.append(2, &remaining).await.unwrap();

    node.store.outage(true);
    node.change(|topology| topology.moved(1, [there()]));
    let refused = live.append(1, &content(0..1, MID_WINDOW, 11)).await.unwrap_err();
    assert_eq!(refused.code(), Code::Aborted);
    // The samples are not shipped yet, so the ingester still serves them.
    let mut both = moved_samples.clone();
    both.extend(remaining.clone());
    assert_eq!(live.read().await, both);
    node.store.outage(false);
    while live.ingester.held().replicas.len() == 2 {
        pause().await;
    }
    node.change(Topology::without_former);
    while open(&live).await == 2 {
        pause().await;
    }
    assert_eq!(live.read().await, remaining);
    let blocks = node.blocks().await;
    assert_eq!((blocks.len(), blocks[0].partition, blocks[0].samples), (1, 1, 50));

    node.change(|topology| topology.moved(1, [here()]));
    let again = content(20..22, MID_WINDOW, 10);
    // The append is refused: readers that know only the former group would miss it, and that group
    // cannot be reached to confirm the move.
    let refused = live.append(1, &again).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(refused.message().starts_with("partition 1 is moving"), "{refused}");
    node.change(Topology::without_former);
    live.append(1, &again).await.unwrap();
    both = remaining;
    both.extend(again);
    assert_eq!(live.read().await, both);
    let live = node.crash(live).await;
    assert_eq!(live.read().await, both);
    live.stop().await;
}

/// A replica that accepts no more batches may be queried before its ingester learns that the
/// partition has moved. The reader must not treat that replica as the complete partition.
#[tokio::test]
async fn ended_replica_reports_a_newer_topology_version() {
    let node = Node::new(&[1]);
    let live = node.start().await;
    live.append(1, &content(0..5, MID_WINDOW, 10)).await.unwrap();
    let before = Arc::clone(&node.topology.borrow());
    node.change(|topology| topology.moved(1, [there()]));
    while node.blocks().await.is_empty() {
        pause().await;
    }
    node.topology.send_replace(Arc::clone(&before));
    let response =
        live.ingester.replicas(Request::new(v1::ReplicasRequest::default())).await.unwrap();
    let v1::ReplicasResponse { replicas, version } = response.into_inner();
    assert_eq!((replicas.len(), replicas[0].up_to_date), (1, true));
    assert!(version > before.version(), "{version}");
    live.stop().await;
}

/// Returns whether the ingester offers a replica to readers.
async fn serves_reads(live: &RunningIngester) -> bool {
    let response = live.ingester.replicas(Request::new(v1::ReplicasRequest::default())).await;
    response.unwrap().into_inner().replicas.iter().any(|status| status.up_to_date)
}

/// A follower cannot know whether it has missed the release that a deletion causes.
#[tokio::test]
async fn follower_of_a_moved_group_serves_no_reads_while_it_holds_shipped_samples() {
    let (first, mut second) = (Node::new(&[]), Node::new(&[]));
    second.catalog = Arc::clone(&first.catalog);
    // Each node reaches the other one at the local address.
    first.change(|_| Topology::fixed([(here(), vec![0]), (Address::Local, vec![0])], []));
    second.change(|_| Topology::fixed([(Address::Local, vec![0]), (here(), vec![0])], []));
    let (leader, follower, servers) = (first.start().await, second.start().await, Shutdown::new());
    for (client, live) in [(&first, &follower), (&second, &leader)] {
        let routes = Routes::new(StoreServer::new(live.ingester.clone()))
            .add_service(ConsensusServer::new(live.ingester.clone()));
        tokio::spawn(serve_local(Arc::clone(&client.network), routes, servers.register(0, "grpc")));
    }
    let has_unshipped = |live: &RunningIngester| live.ingester.held().oldest_ms.is_some();
    while leader.append_limited(0, 0, 0, &content(0..5, MID_WINDOW, 10)).await.is_err() {
        pause().await;
    }
    while !has_unshipped(&follower) {
        pause().await;
    }
    for node in [&first, &second] {
        node.change(|topology| topology.moved(0, [there()]));
    }
    while has_unshipped(&follower) || !serves_reads(&leader).await {
        pause().await;
    }
    assert!(!serves_reads(&follower).await);
    tokio::join!(leader.stop(), follower.stop());
}

#[tokio::test]
async fn partition_moved_while_stopped_is_shipped_after_start() {
    let node = node(&[1]);
    let live = node.start().await;
    live.append(1, &content(0..5, MID_WINDOW, 10)).await.unwrap();
    live.stop().await;
    node.change(|topology| topology.moved(1, [there()]));
    let live = node.start().await;
    assert_eq!(live.ingester.held().replicas.len(), 1);
    wait_until_empty(&live).await;
    live.stop().await;
    assert_eq!(node.blocks().await.iter().map(|block| block.samples).sum::<u64>(), 50);

    // An unneeded replica is removed at the next start at the latest.
    node.change(Topology::without_former);
    let live = node.start().await;
    assert_eq!(open(&live).await, 0);
    live.stop().await;
}
