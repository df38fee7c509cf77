//! Tests for a lagging HA replica whose backlog covers samples that have left the head.

use std::time::Duration;

use tokio::task::yield_now;

use crate::common::*;

const A: u64 = 0xa;
const B: u64 = 0xb;
const UNCHECKED: &str = "varve_ingester_unchecked_ha_batches_total";

/// Returns a replica's scrapes of two series, with the scrape number as the value.
fn scrapes(replica: u64, numbers: impl Iterator<Item = i64>) -> Content {
    let first = MID_WINDOW - 1_800_000 + if replica == A { 0 } else { 7_000 };
    let samples: Vec<_> = numbers.map(|n| (first + n * 30_000, n as f64)).collect();
    ["requests", "http.errors"].map(|name| (name.to_owned(), samples.clone())).into()
}

/// Starts an ingester, and ships and releases scrapes 5 to 39 of replica A, except for 20 to 29.
async fn released() -> (Node, RunningIngester) {
    let mut node = Node::new(&[1]);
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
async fn backlog_is_stored_while_the_bucket_is_unavailable() {
    let (node, live) = released().await;
    node.store.outage(true);
    for number in 20..30 {
        live.append_ha(1, B, &scrapes(B, number..number + 1)).await.unwrap();
    }
    assert_eq!(live.read().await, scrapes(B, 20..30));
    assert_eq!(live.counter(UNCHECKED), 10.0);
    node.store.outage(false);
    live.stop().await;
}
