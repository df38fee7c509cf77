//! Tests for writing, reading, restarting and shipping through the ingester's gRPC services.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tonic::{Code, Request};
use varve_disk::{Disk, SimDisk};
use varve_model::{ErrorKind, Matcher, WINDOW_MS};
use varve_runtime::config::ByteSize;
use varve_wire::v1::ingest_server::Ingest;
use varve_wire::v1::store_server::Store;
use varve_wire::{convert, status, v1};

use crate::common::*;

#[tokio::test]
async fn reads_return_samples_from_all_partitions() {
    let node = Node::new(&[3, 7]);
    let live = node.start().await;
    let (mut both, b) = (content(0..5, MID_WINDOW, 10), content(5..9, MID_WINDOW, 4));
    assert_eq!(live.append(3, &both).await.unwrap(), 50);
    assert_eq!(live.append(7, &b).await.unwrap(), 16);
    both.extend(b);
    assert_eq!(live.read().await, both);

    let request = v1::SeriesRequest { scope: scope(), matchers: matchers(), limit: 0 };
    let frames = live.ingester.series(Request::new(request)).await.unwrap().into_inner();
    let frames: Vec<_> = frames.map(Result::unwrap).collect().await;
    let labels: Vec<_> = frames.into_iter().flat_map(|f| f.labels).collect();
    assert_eq!(labels.iter().collect::<HashSet<_>>().len(), 9);
    assert_eq!(labels.len(), 9);

    let request = v1::LabelNamesRequest { scope: scope(), ..Default::default() };
    let names = live.ingester.label_names(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(names.values, ["__name__", "job"]);
    let request = v1::LabelValuesRequest {
        scope: scope(),
        name: "__name__".to_owned(),
        limit: 6,
        after: "m0001".to_owned(),
        ..Default::default()
    };
    let values = live.ingester.label_values(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(values.values, ["m0002", "m0003", "m0004", "m0005", "m0006", "m0007"]);
    assert!(values.more);
    live.stop().await;
}

#[tokio::test]
async fn misdirected_and_invalid_requests_are_rejected() {
    let live = Node::new(&[1]).start().await;
    let request = v1::AppendRequest { partition: 2, ..Default::default() };
    let refused = live.ingester.append(Request::new(request)).await.unwrap().into_inner();
    let version = topology(&[1]).version();
    assert_eq!(refused.not_leader, Some(v1::NotLeader { version, leader: String::new() }));
    let request = v1::SelectRequest::default();
    assert_eq!(live.select(request).await.unwrap_err().code(), Code::InvalidArgument);
    live.append(1, &content(0..3, MID_WINDOW, 1)).await.unwrap();
    assert_eq!(live.select(select_request()).await.unwrap().1.len(), 3);
}

#[tokio::test]
async fn appends_of_one_call_have_separate_results() {
    use v1::append_result::Outcome;

    let live = Node::new(&[1]).start().await;
    let valid = varve_wire::batch::WriteBatch::new(tenant()).encode();
    let appends = [(1, valid.slice(..1)), (2, valid.clone()), (1, valid)]
        .map(|(partition, batch)| v1::AppendRequest { partition, batch, ..Default::default() });
    let request = Request::new(v1::AppendManyRequest { appends: appends.into() });
    let results = live.ingester.append_many(request).await.unwrap().into_inner();
    let mut results: Vec<_> = results.map(Result::unwrap).collect().await;
    results.sort_by_key(|result| result.index);
    let outcomes = results.into_iter().map(|result| match result.outcome.unwrap() {
        Outcome::Failure(failure) => failure.kind,
        Outcome::Response(response) if response.not_leader.is_some() => "not leader".to_owned(),
        Outcome::Response(_) => "written".to_owned(),
    });
    let invalid = ErrorKind::Invalid.as_str();
    assert_eq!(outcomes.collect::<Vec<_>>(), [invalid, "not leader", "written"]);
}

#[tokio::test]
async fn large_response_is_split_into_frames_and_can_be_canceled() {
    let mut node = Node::new(&[1]);
    node.config.wal_segment_size.0 = 4 << 20;
    let live = node.start().await;
    let mut all = Content::new();
    for part in 0..8 {
        // Use values that do not compress well.
        let mut some = content(part * 100..part * 100 + 100, MID_WINDOW, 700);
        for (n, value) in some.values_mut().flatten().map(|(_, value)| value).enumerate() {
            *value = (n as f64 * 0.7 + f64::from(part)).sin();
        }
        live.append(1, &some).await.unwrap();
        all.extend(some);
    }
    let response = Store::select(&live.ingester, Request::new(select_request())).await.unwrap();
    let frames: Vec<_> = response.into_inner().map(Result::unwrap).collect().await;
    assert!(frames.len() > 2, "{}", frames.len());
    let sizes = frames.iter().map(prost_size);
    assert!(sizes.clone().all(|size| size < 2 << 20), "{:?}", sizes.collect::<Vec<_>>());
    assert_eq!(live.read().await, all);
    let response = Store::select(&live.ingester, Request::new(select_request())).await.unwrap();
    drop(response.into_inner().next().await);
    live.stop().await;
}

fn prost_size(frame: &v1::SelectFrame) -> usize {
    let times: usize = frame.times.iter().map(bytes::Bytes::len).sum();
    let chunks = frame.series.iter().flat_map(|s| &s.chunks);
    times + chunks.map(|c| c.values.len()).sum::<usize>()
}

#[tokio::test]
async fn acknowledged_writes_survive_a_power_cut() {
    let mut node = Node::new(&[0, 1]);
    let mut live = node.start().await;
    let mut all = Content::new();
    for restart in 0..4 {
        for partition in 0..2 {
            let first = (restart * 2 + partition) * 10;
            let some = content(first..first + 10, MID_WINDOW, 20);
            live.append(partition, &some).await.unwrap();
            all.extend(some);
        }
        live = node.crash(live).await;
        assert_eq!(live.read().await, all, "restart {restart}");
    }
}

/// The fixture's seal interval is one day, so only the memory threshold can trigger a seal.
#[tokio::test]
async fn memory_threshold_triggers_an_early_seal() {
    let mut node = Node::new(&[0, 1]);
    node.config.seal_memory_threshold = ByteSize(1 << 20);
    let mut live = node.start().await;
    let mut all = content(0..10, MID_WINDOW, 20);
    live.append(1, &all).await.unwrap();
    // The labels alone exceed this partition's share (one half) of the memory threshold.
    let many = content(1000..9000, MID_WINDOW, 1);
    for some in many.into_iter().collect::<Vec<_>>().chunks(1000) {
        let some = some.iter().cloned().collect();
        live.append(0, &some).await.unwrap();
        all.extend(some);
    }
    let seals = |live: &RunningIngester| live.counter("varve_head_seals_total");
    let deadline = Instant::now() + Duration::from_secs(60);
    while seals(&live) == 0.0 {
        assert!(Instant::now() < deadline, "no seal within a minute");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(live.read().await, all);
    assert!(node.disk.stat(&manifest(&node, 0)).is_ok(), "partition 0 should be sealed");
    assert!(node.disk.stat(&manifest(&node, 1)).is_err(), "partition 1 is below its threshold");
    live = node.crash(live).await;
    assert_eq!(live.read().await, all);
    live.stop().await;
}

/// Returns the path of a partition's seal manifest.
fn manifest(node: &Node, partition: u32) -> PathBuf {
    let replica = node.topology.borrow().group(partition).unwrap().members[0].replica;
    node.scratch.path().join(format!("partitions/{replica}/manifest"))
}

#[tokio::test]
async fn shipping_commits_one_block_and_releases_it_after_retention() {
    let mut node = Node::new(&[5]);
    node.config.seal_interval.0 = Duration::from_millis(1);
    let live = node.start().await;
    let written = content(0..20, MID_WINDOW, 30);
    live.append(5, &written).await.unwrap();
    assert_eq!(live.ship().await.unwrap().len(), 1);
    let blocks = node.blocks().await;
    assert_eq!(blocks.len(), 1);
    assert_eq!((blocks[0].series, blocks[0].samples), (20, 600));
    assert_eq!((blocks[0].partition, blocks[0].range.end), (5, WINDOW_END));
    assert_eq!(live.ship().await.unwrap(), Vec::<String>::new());
    // Readers that pinned an older version still find the samples in the head.
    assert_eq!(live.select(select_request()).await.unwrap(), (0, written));
    node.clock.advance(node.config.shipped_retention.0 + Duration::from_secs(1));
    while live.select(select_request()).await.unwrap().0 == 0 {
        tokio::task::yield_now().await;
    }
    let (released_at, left) = live.select(select_request()).await.unwrap();
    assert_eq!(released_at, node.catalog.refresh(&tenant()).await.unwrap().version());
    assert_eq!(left, Content::new());
    live.stop().await;
}

#[tokio::test]
async fn due_windows_are_shipped_automatically() {
    let mut node = Node::new(&[5]);
    node.config.ship_check_interval.0 = Duration::from_millis(1);
    let live = node.start().await;
    live.append(5, &content(0..3, MID_WINDOW, 5)).await.unwrap();
    assert_eq!(node.blocks().await, []);
    let delay = node.config.cut_delay.0 + node.config.cut_spread.0;
    let idle = Duration::from_millis(WINDOW_MS.unsigned_abs());
    node.clock.advance(delay + idle);
    while node.blocks().await.is_empty() {
        tokio::task::yield_now().await;
    }
    live.stop().await;
    let blocks = node.blocks().await;
    assert_eq!((blocks.len(), blocks[0].samples), (1, 15));
}

#[tokio::test]
async fn bucket_outage_does_not_block_writes_or_reads() {
    let node = Node::new(&[5]);
    let live = node.start().await;
    let mut all = content(0..3, MID_WINDOW, 5);
    live.append(5, &all).await.unwrap();
    node.store.outage(true);
    let error = live.ship().await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    let more = content(3..6, MID_WINDOW, 5);
    live.append(5, &more).await.unwrap();
    all.extend(more);
    assert_eq!(live.read().await, all);
    node.store.outage(false);
    assert_eq!(live.ship().await.unwrap().len(), 2);
    let samples: u64 = node.blocks().await.iter().map(|block| block.samples).sum();
    assert_eq!(samples, 30);
    assert_eq!(std::fs::read_dir(node.scratch.path().join("scratch")).unwrap().count(), 0);
}

#[tokio::test]
async fn shipping_to_a_flaky_bucket_commits_each_sample_once() {
    let mut node = Node::new(&[5]);
    node.store.fail_every(7);
    node.store.lose_every(5);
    let mut live = node.start().await;
    for round in 0..5 {
        live.append(5, &content(round..round + 1, MID_WINDOW, 10)).await.unwrap();
        while live.ship().await.is_err() {
            if round % 2 == 0 {
                live = node.crash(live).await;
            }
        }
    }
    node.store.fail_every(0);
    node.store.lose_every(0);
    let blocks = node.blocks().await;
    assert_eq!(blocks.len(), 5);
    assert_eq!(blocks.iter().map(|block| block.samples).sum::<u64>(), 50);
}

#[tokio::test]
async fn ship_on_shutdown_ships_all_partitions() {
    let mut node = Node::new(&[1, 2]);
    node.config.ship_on_shutdown = true;
    let live = node.start().await;
    live.append(1, &content(0..3, MID_WINDOW, 5)).await.unwrap();
    live.append(2, &content(3..6, MID_WINDOW, 5)).await.unwrap();
    live.stop().await;
    assert_eq!(node.blocks().await.len(), 2);
}

#[tokio::test]
async fn disk_over_high_watermark_refuses_appends_but_serves_reads() {
    let node = Node::new(&[1]);
    let live = node.start().await;
    let written = content(0..3, MID_WINDOW, 5);
    live.append(1, &written).await.unwrap();
    live.stop().await;
    node.disk.set_capacity(256 << 10);
    let live = node.start().await;
    let error = live.append(1, &content(3..4, MID_WINDOW, 5)).await.unwrap_err();
    assert_eq!((error.code(), status::kind(&error)), (Code::Unavailable, ErrorKind::Unavailable));
    assert!(error.message().contains("ingester.disk_high_watermark"), "{error}");
    assert_eq!(live.read().await, written);
    node.disk.set_capacity(u64::MAX);
    while live.append(1, &content(3..4, MID_WINDOW, 5)).await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn data_directory_is_locked_against_a_second_ingester() {
    let node = Node::new(&[1]);
    let live = node.start().await;
    let Err(error) = node.try_start().await else { panic!("two ingesters share a data directory") };
    assert!(error.to_string().contains("is in use by another process"), "{error}");
    live.stop().await;
    node.start().await.stop().await;
}

#[tokio::test]
async fn failed_wal_sync_shuts_down_the_process() {
    let node = Node::new(&[1]);
    let live = node.start().await;
    live.append(1, &content(0..1, MID_WINDOW, 1)).await.unwrap();
    node.disk.fail_sync(1);
    let error = live.append(1, &content(1..2, MID_WINDOW, 1)).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    live.shutdown.requested().await;
    assert!(live.task.await.unwrap().is_err());
}

#[tokio::test]
async fn corrupt_wal_fails_startup() {
    let node = Node::new(&[1]);
    let live = node.start().await;
    for n in 0..5 {
        live.append(1, &content(n..n + 1, MID_WINDOW, 50)).await.unwrap();
    }
    live.stop().await;
    let file = node.scratch.path().join("log/00000000.segment");
    let bytes = varve_disk::read_file(&node.disk, &file, 64 << 20).unwrap();
    let mut batches = (0..bytes.len()).step_by(64).filter(|at| bytes[*at..].starts_with(b"VBAT"));
    let second = batches.nth(1).unwrap();
    assert!(SimDisk::flip(&node.disk, &file, second + 10));
    let Err(error) = node.try_start().await else {
        panic!("the ingester started with a corrupt WAL")
    };
    let location = format!("00000000.segment at offset {second}");
    assert!(error.to_string().contains(&location), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_reads_are_refused_while_their_memory_is_exhausted() {
    let mut node = Node::new(&[1]);
    node.config.max_inflight_read_bytes = ByteSize(1 << 20);
    let live = node.start().await;
    // The response must be too large to be buffered, so that an unread response holds its memory.
    for from in (0..8000).step_by(1000) {
        let mut content = content(from..from + 1000, MID_WINDOW, 400);
        content.values_mut().flatten().for_each(|(time, value)| *value = (*time as f64).sin());
        live.append(1, &content).await.unwrap();
    }
    let unread = Store::select(&live.ingester, Request::new(select_request())).await.unwrap();
    let mut unread = unread.into_inner();
    unread.next().await.unwrap().unwrap();

    let refused = live.select(select_request()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(refused.message().contains("ingester.max_inflight_read_bytes"), "{refused}");
    let matchers = convert::matchers(&[Matcher::equal("__name__", "m0001")]);
    let small = live.select(v1::SelectRequest { matchers, ..select_request() }).await;
    assert_eq!(small.unwrap().1.len(), 1);

    unread.for_each(|frame| async { drop(frame.unwrap()) }).await;
    assert_eq!(live.read().await.len(), 8000);
    live.stop().await;
}
