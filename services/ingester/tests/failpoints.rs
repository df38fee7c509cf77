//! Injects a failure at every step of sealing and shipping. No sample may be lost, and the catalog
//! must contain each sample exactly once. These tests use the newest cluster format, which is also
//! global to the process.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod common;

use std::time::Duration;

use common::*;
use tonic::Request;
use varve_cluster::partition_order;
use varve_model::{format, is_stale, stale_nan};
use varve_runtime::fail::{FailScenario, cfg, remove};
use varve_wire::v1::store_server::Store;

const SHIP: [&str; 6] = [
    "ship.before-build",
    "ship.after-upload-some",
    "ship.before-commit",
    "ship.after-commit",
    "ship.before-shipped",
    "ship.after-shipped",
];

const SEAL: [&str; 3] = ["seal.before-manifest", "seal.after-manifest", "seal.before-purge"];

/// The action taken after a step has failed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Recovery {
    TryAgain,
    CutPower,
    WriteMoreAndCutPower,
}

fn setup() -> FailScenario<'static> {
    format::activate(format::NEWEST);
    FailScenario::setup()
}

#[tokio::test]
async fn shipping_interrupted_at_any_step_completes_exactly_once() {
    let scenario = setup();
    for step in SHIP {
        for recovery in [Recovery::TryAgain, Recovery::CutPower, Recovery::WriteMoreAndCutPower] {
            let mut node = Node::new(&[2]);
            let mut live = node.start().await;
            let mut written = content(0..10, MID_WINDOW, 10);
            live.append(2, &written).await.unwrap();
            cfg(step, "return").unwrap();
            live.ship().await.unwrap_err();
            remove(step);
            let mut expected_blocks = 1;
            if recovery == Recovery::WriteMoreAndCutPower {
                let more = content(20..25, MID_WINDOW, 10);
                live.append(2, &more).await.unwrap();
                written.extend(more);
                expected_blocks = 2;
            }
            if recovery != Recovery::TryAgain {
                live = node.crash(live).await;
            }
            assert_eq!(live.read().await, written, "{step} {recovery:?}");
            live.ship().await.unwrap();
            let blocks = node.blocks().await;
            assert_eq!(blocks.len(), expected_blocks, "{step} {recovery:?}");
            let samples: u64 = blocks.iter().map(|block| block.samples).sum();
            let expected: usize = written.values().map(Vec::len).sum();
            assert_eq!(samples, expected as u64, "{step} {recovery:?}");
            // Crash once more: `Shipped` is durable, so nothing is shipped again.
            let live = node.crash(live).await;
            assert!(live.ship().await.unwrap().is_empty());
            assert_eq!(node.blocks().await.len(), expected_blocks, "{step} {recovery:?}");
        }
    }
    scenario.teardown();
}

#[tokio::test]
async fn seal_interrupted_at_any_step_loses_nothing() {
    let scenario = setup();
    for step in SEAL {
        let mut node = Node::new(&[2]);
        node.config.seal_interval.0 = Duration::from_millis(1);
        cfg(step, "return").unwrap();
        let mut live = node.start().await;
        let mut written = Content::new();
        for round in 0..3 {
            let some = content(round * 5..round * 5 + 5, MID_WINDOW, 10);
            live.append(2, &some).await.unwrap();
            written.extend(some);
            while live.counter("varve_ingester_seal_failures_total") == 0.0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            live = node.crash(live).await;
            assert_eq!(live.read().await, written, "{step}, round {round}");
        }
        remove(step);
        live = node.crash(live).await;
        let some = content(15..20, MID_WINDOW, 10);
        live.append(2, &some).await.unwrap();
        written.extend(some);
        while live.counter("varve_head_seals_total") == 0.0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        live = node.crash(live).await;
        assert_eq!(live.read().await, written, "{step}, sealed");
    }
    scenario.teardown();
}

#[tokio::test]
async fn dropped_ha_marker_is_stored_after_a_crash_and_a_move() {
    let _scenario = setup();
    let sample = |name: &str, seconds: i64, value: f64| {
        Content::from([(name.to_owned(), vec![(MID_WINDOW + (seconds - 60) * 1000, value)])])
    };
    let first = partition_order(tenant().as_str(), 10)[0];
    let mut node = Node::new(&[first]);
    let live = node.start().await;
    for seconds in [0, 15, 30, 45] {
        live.append_ha(first, 0xa, &sample("up", seconds, 1.0)).await.unwrap();
        live.append_ha(first, 0xb, &sample("up", seconds + 5, 1.0)).await.unwrap();
    }
    live.append_ha(first, 0xa, &sample("up", 60, stale_nan())).await.unwrap();
    let live = node.crash(live).await;
    node.change(|topology| topology.moved(first, [here()]));
    let mut request = select_request();
    request.scope.as_mut().unwrap().replicas =
        vec![node.topology.borrow().group(first).unwrap().number()];
    for period in 0.. {
        assert!(period < 20, "the marker was not stored");
        node.clock.advance(Duration::from_secs(30));
        live.append_ha(first, 0xa, &sample("unrelated", 0, 1.0)).await.unwrap();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(1)).await;
        tokio::time::resume();
        tokio::time::sleep(Duration::from_millis(20)).await;
        // A replica serves reads by its ID only after it has been listed.
        Store::replicas(&live.ingester, Request::new(Default::default())).await.unwrap();
        if let Some(samples) = live.select(request.clone()).await.unwrap().1.get("up") {
            assert!(matches!(samples[..], [(MID_WINDOW, value)] if is_stale(value)), "{samples:?}");
            break;
        }
    }
    live.stop().await;
}
