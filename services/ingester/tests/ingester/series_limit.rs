//! Tests for the series limit of a partition that has received series from a split.

use std::time::Duration;

use varve_cluster::partition_order;

use crate::common::*;

#[tokio::test]
async fn new_series_do_not_displace_the_series_that_a_split_moves() {
    for ha_server in [0, 0xa] {
        let node = Node::new(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
        let order = partition_order(tenant().as_str(), 10);
        let live = node.start().await;
        live.append_ha(order[0], ha_server, &content(10..30, MID_WINDOW, 1)).await.unwrap();
        // Writes the next scrape to the new partition, and returns the number of refused series.
        let refused = async |names, max_series| {
            let next = content(names, MID_WINDOW + 30_000, 1);
            let response = live.append_limited(order[3], ha_server, max_series, &next).await;
            response.unwrap().refusals.len()
        };
        assert_eq!(refused(0..8, 5).await, 3, "new series arrive first");
        assert_eq!(refused(8..13, 5).await, 2, "three of the series have moved");
        assert_eq!(refused(13..20, 5).await, 5, "moved series can only double the limit");
        node.clock.advance(Duration::from_secs(15 * 60));
        assert_eq!(refused(20..22, 10).await, 2, "the split has ended");
        live.stop().await;
    }
}
