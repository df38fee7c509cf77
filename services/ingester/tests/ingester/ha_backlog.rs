//! Tests for a lagging HA replica whose backlog covers samples that have left the head.

use std::time::Duration;

use tokio::task::yield_now;
use tonic::{Code, Request};
use varve_cluster::partition_order;
use varve_wire::v1::store_server::Store;

use crate::common::*;

const A: u64 = 0xa;
const B: u64 = 0xb;
pub(crate) const ALL_PARTITIONS: [u32; 10] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9];
const UNCHECKED: &str = "varve_ingester_unchecked_ha_batches_total";

/// Returns a replica's scrapes of two series, with the scrape number as the value.
fn scrapes(replica: u64, numbers: impl Iterator<Item = i64>) -> Content {
    let first = MID_WINDOW - 1_800_000 + if replica == A { 0 } else { 7_000 };
    let samples: Vec<_> = numbers.map(|n| (first + n * 30_000, n as f64)).collect();
    ["requests", "http.errors"].map(|name| (name.to_owned(), samples.clone())).into()
}

/// Starts an ingester, and ships and releases scrapes 5 to 39 of replica A, except for 20 to 29.
async fn released() -> (Node, RunningIngester) {
    let mut node = Node::new(&ALL_PARTITIONS);
    node.config.seal_interval.0 = Duration::from_millis(1);
    let live = node.start().await;
    live.append_ha(1, A, &scrapes(A, (5..20).chain(30..40))).await.unwrap();
    live.ship().await.unwrap();
    node.clock.advance(node.config.shipped_retention.0 + Duration::from_secs(1));
    while !live.read().await.is_empty() {
        yield_now().await;
    }
    (node, live)
}

async fn assert_backlog_fills_gaps(live: &RunningIngester) {
    for number in 0..42 {
        assert_eq!(live.append_ha(1, B, &scrapes(B, number..number + 1)).await.unwrap(), 2);
    }
    assert_eq!(live.read().await, scrapes(B, (0..5).chain(20..30).chain(40..42)));
    assert_eq!(live.counter(UNCHECKED), 0.0);
}

#[tokio::test]
async fn backlog_fills_only_the_gaps_in_shipped_blocks() {
    let (_node, live) = released().await;
    assert_backlog_fills_gaps(&live).await;
    live.stop().await;
}

#[tokio::test]
async fn backlog_fills_only_the_gaps_in_shipped_blocks_after_a_restart() {
    let (node, live) = released().await;
    live.stop().await;
    let live = node.start().await;
    assert_backlog_fills_gaps(&live).await;
    live.stop().await;
}

#[tokio::test]
async fn backlog_fills_only_the_gaps_that_a_former_group_left() {
    let (mut node, live) = released().await;
    live.stop().await;
    node.disk = varve_disk::SimDisk::new(2);
    let live = node.start().await;
    assert_backlog_fills_gaps(&live).await;
    live.stop().await;
}

#[tokio::test]
async fn backlog_fills_only_the_gaps_after_a_short_bucket_outage() {
    let (node, live) = released().await;
    node.store.outage(true);
    let error = live.append_ha(1, B, &scrapes(B, 0..42)).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    node.store.outage(false);
    assert_backlog_fills_gaps(&live).await;
    live.stop().await;
}

#[tokio::test]
async fn backlog_is_stored_while_the_bucket_is_unavailable() {
    let (node, live) = released().await;
    node.store.outage(true);
    // The backlog is refused during the first minute.
    live.append_ha(1, B, &scrapes(B, 20..21)).await.unwrap_err();
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::resume();
    for number in 20..30 {
        live.append_ha(1, B, &scrapes(B, number..number + 1)).await.unwrap();
    }
    assert_eq!(live.read().await, scrapes(B, 20..30));
    assert_eq!(live.counter(UNCHECKED), 10.0);
    node.store.outage(false);
    live.stop().await;
}

/// Returns two partitions of the tenant. The second is split from a partition that is split from
/// the first.
pub(crate) fn first_and_fourth_partition() -> (u32, u32) {
    let order = partition_order(tenant().as_str(), 10);
    (order[0], order[3])
}

#[tokio::test]
async fn backlog_fills_only_the_gaps_from_before_a_split() {
    for is_shipped in [false, true] {
        let (node, (old, new)) = (Node::new(&ALL_PARTITIONS), first_and_fourth_partition());
        let mut live = node.start().await;
        live.append_ha(old, A, &scrapes(A, (5..20).chain(30..40))).await.unwrap();
        if is_shipped {
            live.ship().await.unwrap();
            node.change(|topology| topology.moved(old, [here()]).without_former());
            live.stop().await;
            live = node.start().await;
        }
        for number in 0..42 {
            assert_eq!(live.append_ha(new, B, &scrapes(B, number..number + 1)).await.unwrap(), 2);
        }
        let expected = scrapes(B, (0..5).chain(20..30).chain(40..42));
        assert_eq!(read_partition(&node, &live, new).await, expected, "shipped: {is_shipped}");
        assert_eq!(live.counter(UNCHECKED), 0.0);
        live.stop().await;
    }
}

#[tokio::test]
async fn samples_are_stored_while_the_partition_from_before_a_split_is_unreachable() {
    let (_, new) = first_and_fourth_partition();
    let node = Node::new(&[new]);
    let live = node.start().await;
    live.append_ha(new, B, &scrapes(B, 0..3)).await.unwrap();
    assert_eq!(live.read().await, scrapes(B, 0..3));
    assert_eq!(live.counter(UNCHECKED), 1.0);
    live.stop().await;
}

#[tokio::test]
async fn restart_does_not_count_as_a_split() {
    let (_, new) = first_and_fourth_partition();
    let node = Node::new(&[new]);
    let live = node.start().await;
    live.append_ha(new, B, &scrapes(B, 0..3)).await.unwrap();
    live.stop().await;
    let live = node.start().await;
    // A read from the unreachable earlier partition would count the batch as unchecked.
    let new_series = [("new".to_owned(), vec![(MID_WINDOW + 30_000, 1.0)])].into();
    live.append_ha(new, B, &new_series).await.unwrap();
    assert_eq!(live.counter(UNCHECKED), 0.0);
    live.stop().await;
}

/// Returns the samples in the head of one partition.
pub(crate) async fn read_partition(node: &Node, live: &RunningIngester, partition: u32) -> Content {
    let replica = node.topology.borrow().group(partition).unwrap().number();
    // A replica serves reads by its ID only after it has been listed.
    Store::replicas(&live.ingester, Request::new(Default::default())).await.unwrap();
    let mut request = select_request();
    request.scope.as_mut().unwrap().replicas = vec![replica];
    live.select(request).await.unwrap().1
}
