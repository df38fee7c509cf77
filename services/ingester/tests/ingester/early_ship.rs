//! Tests that ended series leave memory when a node needs it, and only then.

use std::ops::Range;
use std::time::Duration;

use varve_cluster::partition_order;
use varve_model::stale_nan;
use varve_runtime::config::{ByteSize, HumanDuration};

use crate::common::*;

const SERIES: u32 = 200;
/// The approximate memory of one series, in bytes.
const SERIES_BYTES: u64 = 750;
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const EARLY_SHIPMENTS: &str = "varve_ingester_early_shipments_total";

fn partition() -> u32 {
    partition_order(tenant().as_str(), 10)[0]
}

/// Returns a node that refuses new series beyond `capacity`.
fn node(capacity: u64) -> Node {
    let mut node = Node::new(&[partition()]);
    node.config.max_series_memory = ByteSize(capacity * SERIES_BYTES / 2 * 3);
    node.config.ship_check_interval = HumanDuration(CHECK_INTERVAL);
    node
}

fn time(minute: u32) -> i64 {
    MID_WINDOW + i64::from(minute) * 60_000
}

/// Scrapes the series `active`, and ends the series `ended`. Returns the number of refused series.
async fn scrape(
    live: &RunningIngester,
    minute: u32,
    ended: Range<u32>,
    active: Range<u32>,
) -> usize {
    let mut markers = content(ended, time(minute), 1);
    markers.values_mut().for_each(|samples| samples[0].1 = stale_nan());
    markers.extend(content(active, time(minute), 1));
    live.append_limited(partition(), 0, 0, &markers).await.unwrap().refusals.len()
}

/// Waits until the ingester has uploaded all cuts and has checked for further work.
async fn settle(live: &RunningIngester) {
    loop {
        tokio::time::sleep(3 * CHECK_INTERVAL).await;
        if live.counter("varve_ingester_cuts_shipped_total") >= live.counter(EARLY_SHIPMENTS) {
            return tokio::time::sleep(3 * CHECK_INTERVAL).await;
        }
    }
}

#[tokio::test]
async fn churn_of_twice_the_capacity_is_accepted_and_stored_once() {
    const STEP: u32 = 10;
    let node = node(u64::from(SERIES) * 2);
    let live = node.start().await;
    let mut sent = 0;
    for minute in 0..55 {
        let first = minute * STEP;
        let ended = first.saturating_sub(STEP)..first;
        sent += ended.len() as u64 + u64::from(SERIES);
        assert_eq!(scrape(&live, minute, ended, first..first + SERIES).await, 0, "minute {minute}");
        settle(&live).await;
    }
    assert!(
        live.counter(EARLY_SHIPMENTS) <= 11.0,
        "a shipment follows the release of the last one"
    );
    live.ship().await.unwrap();
    assert_eq!(node.blocks().await.iter().map(|block| block.samples).sum::<u64>(), sent);
    live.stop().await;
}

#[tokio::test]
async fn nothing_is_shipped_early_with_enough_memory_or_without_ended_series() {
    for (capacity, ended) in [(SERIES * 2, SERIES), (SERIES + 20, SERIES / 10)] {
        let node = node(capacity.into());
        let live = node.start().await;
        assert_eq!(scrape(&live, 0, 0..0, 0..SERIES).await, 0);
        assert_eq!(scrape(&live, 1, 0..ended, ended..SERIES).await, 0);
        settle(&live).await;
        assert_eq!(node.blocks().await, []);
        live.stop().await;
    }
}
