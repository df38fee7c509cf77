//! Tests for HA deduplication. Only one server's samples are stored, and the other server's samples
//! are reported as accepted.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use futures::{FutureExt, poll};
use varve_block::EncodedSeries;
use varve_model::{ErrorKind, HashRange, TimeRange, WINDOW_MS, stale_nan};
use varve_wire::batch::{SeriesId, WriteBatch};

use super::harness::{Fixture, T0, exemplar, floats, push, tenant, unlimited, value};
use crate::{
    AppendContext, AppendLimits, AppendOutcome, HeadError, Result, ShippedQuery, ShippedSamples,
};

const SECOND: i64 = 1_000;
const A: u64 = 0xa;
const B: u64 = 0xb;
const PAIR: u64 = 1;

/// The blocks of a partition that has never moved.
impl ShippedSamples for Vec<EncodedSeries> {
    fn earlier_heads_until(&self) -> i64 {
        i64::MIN
    }

    fn read(&self, query: ShippedQuery) -> BoxFuture<'_, Result<Vec<EncodedSeries>>> {
        let found = self.iter().filter(|s| query.series.contains(&s.labels));
        ready(Ok(found.cloned().collect())).boxed()
    }
}

impl Fixture {
    async fn send_batch(&self, server: u64, batch: WriteBatch) -> Result<AppendOutcome> {
        self.send_from(PAIR, server, batch).await
    }

    async fn send_from(&self, pair: u64, server: u64, batch: WriteBatch) -> Result<AppendOutcome> {
        let context = AppendContext {
            ha_server: Some(server),
            ha_pair: pair,
            shipped: &Vec::<EncodedSeries>::new(),
            memory: None,
        };
        self.partition.append(batch.encode(), AppendLimits::default(), context).await
    }

    async fn send(&self, server: u64, seconds: i64) -> Result<AppendOutcome> {
        self.send_batch(server, scrape(seconds)).await
    }

    async fn send_marker(&self, server: u64, seconds: i64) {
        let marker = floats("up", &[(T0 + seconds * SECOND, stale_nan())]);
        self.send_batch(server, marker).await.unwrap();
    }

    /// Lets `count` periods of two scrape intervals pass, and stores the markers that become due. In
    /// each period, each of `servers` resends its first scrape.
    async fn pass_periods(&self, count: usize, servers: &[u64]) {
        for _ in 0..count {
            self.clock.advance(Duration::from_secs(30));
            for server in servers {
                self.send(*server, if *server == A { 0 } else { 5 }).await.unwrap();
            }
            self.partition.store_dropped_markers().await.unwrap();
        }
    }

    /// Returns the stored timestamps, in seconds after T0.
    fn seconds(&self) -> Vec<i64> {
        let all = self.all(&tenant("t"));
        all.values().flat_map(|samples| samples.keys()).map(|t| (t - T0) / SECOND).collect()
    }
}

fn scrape(seconds: i64) -> WriteBatch {
    floats("up", &[(T0 + seconds * SECOND, seconds as f64)])
}

#[tokio::test]
async fn only_one_server_of_an_ha_pair_is_stored() {
    let fixture = Fixture::new(1).await;
    let mut references = Vec::new();
    for seconds in [0, 15, 30, 45] {
        for (server, seconds) in [(A, seconds), (B, seconds + 5)] {
            let outcome = fixture.send(server, seconds).await.unwrap();
            assert_eq!((outcome.samples, outcome.refusals.len()), (1, 0));
            references.extend(outcome.references);
        }
    }
    assert_eq!(fixture.seconds(), [0, 15, 30, 45]);
    assert_eq!(references, [references[0]; 8]);
    assert_eq!(fixture.metrics.deduplicated.get(), 4);
    // The first server stops sending.
    for seconds in [65, 80] {
        fixture.send(B, seconds).await.unwrap();
    }
    assert_eq!(fixture.seconds(), [0, 15, 30, 45, 65, 80]);
}

#[tokio::test]
async fn each_series_of_a_large_batch_is_deduplicated_separately() {
    let fixture = Fixture::new(1).await;
    let scrape_all = |seconds: i64| {
        let one = |n: usize| floats(&format!("m{n:03}"), &[(T0 + seconds * SECOND, 1.0)]).series;
        WriteBatch { series: (0..100).flat_map(one).collect(), ..WriteBatch::new(tenant("t")) }
    };
    let references = fixture.send_batch(A, scrape_all(0)).await.unwrap().references;
    for (server, seconds) in [(B, 5), (A, 15), (B, 20), (A, 30), (B, 35)] {
        let mut batch = scrape_all(seconds);
        for (series, reference) in batch.series.iter_mut().zip(&references).step_by(2) {
            series.id = SeriesId::Known(*reference);
        }
        // The first server misses the last scrape of every third series.
        let mut numbers = 0..;
        batch.series.retain(|_| seconds != 30 || numbers.next().is_some_and(|n| n % 3 != 0));
        let sent = batch.samples() as u64;
        let outcome = fixture.send_batch(server, batch).await.unwrap();
        assert_eq!(outcome.samples, sent);
        if server == B {
            assert!(outcome.references.iter().eq(references.iter().skip(1).step_by(2)));
        }
    }
    let expected = (0..100).flat_map(|n| [0, 15, if n % 3 == 0 { 35 } else { 30 }]);
    assert_eq!(fixture.seconds(), Vec::from_iter(expected));
}

#[tokio::test]
async fn deltas_that_reach_either_server_are_all_stored() {
    let fixture = Fixture::new(1).await;
    let in_order = [(A, 0, 10), (A, 10, 20), (B, 20, 21), (A, 21, 30), (A, 32, 40), (A, 40, 50)];
    // The first late delta is a duplicate.
    for (server, start, end) in in_order.into_iter().chain([(B, 21, 30), (B, 30, 32)]) {
        let mut batch = floats("jobs", &[]);
        batch.series[0].floats.push(T0 + end * SECOND, 1.0, T0 + start * SECOND);
        fixture.send_batch(server, batch).await.unwrap();
    }
    assert_eq!(fixture.seconds(), [10, 20, 21, 30, 32, 40, 50]);
    assert_eq!(fixture.metrics.deduplicated.get(), 1);
}

/// Prometheus sends exemplars separately from their samples.
#[tokio::test]
async fn exemplars_are_stored_only_from_the_elected_server() {
    let fixture = Fixture::new(4).await;
    for seconds in [0, 15, 30, 45, 60] {
        for (server, name, seconds) in [(A, "a", seconds), (B, "b", seconds + 5)] {
            fixture.send(server, seconds).await.unwrap();
            let mut exemplar_only = scrape(seconds);
            exemplar_only.series[0].floats = Default::default();
            let id = format!("{name}{seconds}");
            exemplar_only.series[0].exemplars.push(exemplar(T0 + seconds * SECOND, &id));
            let sent = fixture.send_batch(server, exemplar_only);
            assert_eq!(sent.await.unwrap().exemplars, 1, "{id}");
        }
    }
    let result = fixture
        .partition
        .exemplars(&tenant("t"), &[Vec::new()], TimeRange::ALL, &unlimited(), &Default::default())
        .unwrap();
    let ids = result.values[0].exemplars.iter().map(|e| e.labels.get("trace_id").to_owned());
    assert_eq!(ids.collect::<Vec<_>>(), ["a0", "a15", "a30", "a45", "a60"]);
}

#[tokio::test]
async fn out_of_order_samples_from_a_single_server_are_stored() {
    let fixture = Fixture::new(2).await;
    for seconds in [0, 60, 30, 15] {
        fixture.send(A, seconds).await.unwrap();
    }
    assert_eq!(fixture.seconds(), [0, 15, 30, 60]);
}

#[tokio::test]
async fn irregular_samples_of_a_single_server_are_stored_after_a_restart() {
    for is_sealed in [false, true] {
        let fixture = Fixture::new(7).await;
        for seconds in [0, 60, 120, 180, 240] {
            fixture.send(A, seconds).await.unwrap();
        }
        if is_sealed {
            fixture.partition.seal().await.unwrap();
        }
        let fixture = fixture.crash(varve_disk::Crash::Power).await;
        for (server, seconds) in [(A, 125), (A, 245), (B, 246)] {
            fixture.send(server, seconds).await.unwrap();
        }
        assert_eq!(fixture.seconds(), [0, 60, 120, 125, 180, 240, 245], "sealed: {is_sealed}");
    }
}

#[tokio::test]
async fn samples_in_flight_count_as_stored() {
    let fixture = Fixture::new(5).await;
    let batch = |seconds: &[i64]| {
        let series = seconds.iter().flat_map(|seconds| scrape(*seconds).series).collect();
        WriteBatch { series, ..scrape(0) }
    };
    // The series does not exist until the first of the batches is applied.
    let (a, b, c) = tokio::join!(
        fixture.send_batch(A, batch(&[0, 15, 30, 75])),
        fixture.send_batch(B, batch(&[2, 17, 32, 47, 62, 77])),
        fixture.send_batch(0xc, batch(&[4, 19, 34, 49, 64, 79])),
    );
    assert_eq!([a, b, c].map(|outcome| outcome.unwrap().samples), [4, 6, 6]);
    assert_eq!(fixture.seconds(), [0, 15, 30, 47, 62, 75]);
}

#[tokio::test]
async fn float_marker_ends_a_histogram_series_after_a_takeover() {
    let fixture = Fixture::new(6).await;
    for (server, samples) in [(A, vec![(0, 4), (15, 4)]), (B, vec![(20, 4), (35, 4), (50, 3)])] {
        let mut batch = floats("latency", &[]);
        for (seconds, number) in samples {
            push(&mut batch.series[0], T0 + seconds * SECOND, &value(number), 0);
        }
        fixture.send_batch(server, batch).await.unwrap();
    }
    assert_eq!(fixture.seconds(), [0, 15, 35, 50]);
}

/// Returns a head that has dropped the marker of server A at 45 seconds. Server B is one scrape behind.
async fn with_dropped_marker() -> Fixture {
    let fixture = Fixture::new(8).await;
    for (server, seconds) in [(A, 0), (B, 5), (A, 15), (B, 20), (A, 30)] {
        fixture.send(server, seconds).await.unwrap();
    }
    fixture.send_marker(A, 45).await;
    fixture
}

#[tokio::test]
async fn dropped_marker_is_stored_only_once_the_other_server_has_stopped() {
    let fixture = with_dropped_marker().await;
    fixture.pass_periods(4, &[A, B]).await;
    assert_eq!(fixture.seconds(), [0, 15, 30], "server B is only slow");
    fixture.pass_periods(4, &[]).await;
    assert_eq!(fixture.seconds(), [0, 15, 30], "both servers are unreachable");
    fixture.pass_periods(2, &[A]).await;
    assert_eq!(fixture.seconds(), [0, 15, 30], "server B may still reconnect");
    fixture.pass_periods(1, &[A]).await;
    assert_eq!(fixture.seconds(), [0, 15, 30, 45]);
    assert_eq!(fixture.partition.series_count(&tenant("t"), HashRange::ALL), 0);
}

#[tokio::test]
async fn dropped_marker_is_stored_if_a_lagging_server_ends_the_series_earlier() {
    let fixture = with_dropped_marker().await;
    fixture.send_marker(B, 25).await;
    fixture.pass_periods(1, &[]).await;
    assert_eq!(fixture.seconds(), [0, 15, 30, 45]);
}

#[tokio::test]
async fn dropped_marker_is_discarded_if_the_series_continues() {
    for (server, seconds) in [(B, 50), (A, 60)] {
        let fixture = with_dropped_marker().await;
        fixture.send(server, seconds).await.unwrap();
        fixture.pass_periods(4, &[A]).await;
        assert_eq!(fixture.seconds(), [0, 15, 30, seconds]);
    }
}

#[tokio::test]
async fn marker_is_stored_if_the_server_of_the_newest_sample_has_stopped() {
    let fixture = Fixture::new(9).await;
    for (server, seconds) in [(A, 0), (B, 5), (A, 15), (B, 20), (A, 30), (B, 35)] {
        fixture.send(server, seconds).await.unwrap();
    }
    fixture.send_marker(B, 50).await;
    fixture.pass_periods(4, &[A, B]).await;
    assert_eq!(fixture.seconds(), [0, 15, 30], "server A is only slow");
    fixture.pass_periods(3, &[B]).await;
    assert_eq!(fixture.seconds(), [0, 15, 30, 50]);
}

/// Returns a batch of a second series.
fn unrelated_scrape() -> WriteBatch {
    floats("unrelated", &[(T0, 1.0)])
}

#[tokio::test]
async fn dropped_marker_survives_a_failed_write() {
    for other_marker in [None, Some(25), Some(50)] {
        let fixture = with_dropped_marker().await;
        let mut failing = Box::pin(fixture.send_batch(A, unrelated_scrape()));
        assert!(poll!(&mut failing).is_pending());
        drop(failing);
        if let Some(seconds) = other_marker {
            fixture.send_marker(B, seconds).await;
        }
        fixture.pass_periods(if other_marker.is_some() { 1 } else { 3 }, &[A]).await;
        assert!(fixture.seconds().contains(&45), "marker of server B: {other_marker:?}");
    }
}

#[tokio::test]
async fn due_marker_is_retried_after_its_append_has_failed() {
    let fixture = with_dropped_marker().await;
    fixture.send_marker(B, 25).await;
    fixture.clock.advance(Duration::from_secs(30));
    let mut failing = Box::pin(fixture.partition.store_dropped_markers());
    assert!(poll!(&mut failing).is_pending());
    drop(failing);
    // The log has not applied the first attempt, because this task has not yielded.
    fixture.clock.advance(Duration::from_secs(30));
    fixture.partition.store_dropped_markers().await.unwrap();
    assert_eq!(fixture.seconds(), [0, 15, 30, 45]);
}

#[tokio::test]
async fn server_of_another_pair_does_not_count_as_the_other_server() {
    // A batch of an unknown pair may be from the other server.
    for (pair, is_stored) in [(PAIR + 1, true), (PAIR, false), (0, false)] {
        let fixture = with_dropped_marker().await;
        for _ in 0..3 {
            fixture.clock.advance(Duration::from_secs(30));
            fixture.send(A, 0).await.unwrap();
            fixture.send_from(pair, B, unrelated_scrape()).await.unwrap();
            fixture.partition.store_dropped_markers().await.unwrap();
        }
        assert_eq!(fixture.seconds().contains(&45), is_stored, "pair {pair}");
    }
}

#[tokio::test]
async fn marker_is_stored_if_all_series_of_its_pair_have_ended() {
    // If both replica names are in use, the marker's own pair may only be disconnected.
    for (servers, is_stored) in [(vec![A], true), (vec![A, B], false)] {
        let fixture = with_dropped_marker().await;
        for _ in 0..3 {
            fixture.clock.advance(Duration::from_secs(30));
            for server in &servers {
                fixture.send_from(PAIR + 1, *server, unrelated_scrape()).await.unwrap();
            }
            fixture.partition.store_dropped_markers().await.unwrap();
        }
        assert_eq!(fixture.seconds().contains(&45), is_stored, "servers {servers:?}");
    }
}

/// A sender does not resend acknowledged samples, so a duplicate is acknowledged only once the
/// original is durable.
#[tokio::test]
async fn duplicate_is_acknowledged_only_if_the_original_is_durable() {
    let fixture = Fixture::new(3).await;
    for (server, seconds) in [(A, 0), (B, 5), (A, 15), (A, 30)] {
        fixture.send(server, seconds).await.unwrap();
    }
    let mut first = Box::pin(fixture.send(A, 45));
    assert!(poll!(&mut first).is_pending());
    let mut duplicate = Box::pin(fixture.send(B, 50));
    assert!(poll!(&mut duplicate).is_pending());
    drop(first);
    // A batch that starts after the failure succeeds, even while earlier ones must be retried.
    let mut later = Box::pin(fixture.send(B, 33));
    assert!(poll!(&mut later).is_pending());
    let error = duplicate.await.unwrap_err();
    assert!(matches!(error, HeadError::HaOriginalLost), "{error}");
    assert_eq!(later.await.unwrap().samples, 1);

    let (first, duplicate) = tokio::join!(fixture.send(A, 60), fixture.send(B, 65));
    assert_eq!((first.unwrap().samples, duplicate.unwrap().samples), (1, 1));
    assert_eq!(*fixture.seconds().last().unwrap(), 60);
}

/// A source without blocks that records whether it was read.
#[derive(Default)]
struct ReadDetector {
    has_earlier_heads: bool,
    is_busy: bool,
    was_read: AtomicBool,
}

impl ShippedSamples for ReadDetector {
    fn earlier_heads_until(&self) -> i64 {
        if self.has_earlier_heads { i64::MAX } else { i64::MIN }
    }

    fn read(&self, _: ShippedQuery) -> BoxFuture<'_, Result<Vec<EncodedSeries>>> {
        self.was_read.store(true, Ordering::Relaxed);
        ready(if self.is_busy { Err(HeadError::HaReadsBusy) } else { Ok(Vec::new()) }).boxed()
    }
}

#[tokio::test]
async fn released_window_is_read_after_a_backlog_has_released_many_older_ones() {
    let fixture = Fixture::new(1).await;
    for age in 0..20 {
        let start = T0 - age * WINDOW_MS;
        fixture.append_with(floats("up", &[(start + 600 * SECOND, 1.0)]), 24 * WINDOW_MS).await;
        let cut = fixture.partition.cut(start + WINDOW_MS, true).await.unwrap().unwrap();
        fixture.partition.shipped(&cut, [(tenant("t"), 1)].into()).await.unwrap();
        fixture.partition.release().await.unwrap();
    }
    let blocks = ReadDetector::default();
    let context =
        AppendContext { ha_server: Some(B), ha_pair: PAIR, shipped: &blocks, memory: None };
    fixture.partition.append(scrape(605).encode(), AppendLimits::default(), context).await.unwrap();
    assert!(blocks.was_read.into_inner(), "the sample was not compared with the blocks");
}

#[tokio::test]
async fn batch_is_not_stored_while_its_source_of_earlier_samples_is_busy() {
    let fixture = Fixture::new(1).await;
    let busy = ReadDetector { has_earlier_heads: true, is_busy: true, ..ReadDetector::default() };
    let context = AppendContext { ha_server: Some(B), ha_pair: PAIR, shipped: &busy, memory: None };
    let result = fixture.partition.append(scrape(5).encode(), AppendLimits::default(), context);
    assert_eq!(result.await.unwrap_err().kind(), ErrorKind::Unavailable);
    fixture.send(B, 20).await.unwrap();
    assert_eq!(fixture.seconds(), [20]);
}

/// Sends `before` from server A to one head, hands the series over, and sends `after` to the new
/// head. Returns the timestamps in the new head, and whether it has read the earlier head.
async fn send_across_handover(before: &[i64], after: &[(u64, i64)]) -> (Vec<i64>, bool) {
    let (old, new) = (Fixture::new(1).await, Fixture::new(2).await);
    for seconds in before {
        old.send(A, *seconds).await.unwrap();
    }
    old.hand_over(&new, HashRange::ALL);
    let earlier = ReadDetector { has_earlier_heads: true, ..ReadDetector::default() };
    for (server, seconds) in after {
        let context = AppendContext {
            ha_server: Some(*server),
            ha_pair: PAIR,
            shipped: &earlier,
            memory: None,
        };
        let batch = scrape(*seconds).encode();
        new.partition.append(batch, AppendLimits::default(), context).await.unwrap();
    }
    (new.seconds(), earlier.was_read.into_inner())
}

#[tokio::test]
async fn samples_in_order_are_deduplicated_after_a_handover_without_a_read() {
    for after in [
        [(A, 90), (B, 95), (A, 105), (B, 110)],
        [(B, 80), (A, 90), (B, 95), (A, 105)],
        [(B, 65), (A, 90), (B, 80), (A, 105)],
    ] {
        let result = send_across_handover(&[30, 45, 60, 75], &after).await;
        assert_eq!(result, (vec![90, 105], false), "{after:?}");
    }
}

#[tokio::test]
async fn backlog_takeover_and_recent_gap_read_the_earlier_head_after_a_handover() {
    let steady = [60, 120, 180, 240];
    for (before, seconds) in [(steady, 65), (steady, 305), ([30, 45, 60, 240], 230)] {
        let (_, was_read) = send_across_handover(&before, &[(B, seconds)]).await;
        assert!(was_read, "{before:?}, then {seconds}");
    }
}
