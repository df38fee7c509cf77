//! Tests for batches that share a log entry.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use futures::poll;
use tokio::time::{Instant, sleep};
use varve_disk::Crash;
use varve_model::ErrorKind;
use varve_runtime::ManualClock;
use varve_wire::batch::{SeriesId, WriteBatch};

use super::harness::{Fixture, T0, floats, tenant};
use super::shared_log::ReplicaLog;
use crate::partition::group_commit::{MAX_WAIT, TICK_MS, WIDE_ENTRY_INTERVAL};
use crate::{AppendContext, AppendLimits, AppendOutcome, HeadError, RefusalReason, Result};

impl Fixture {
    async fn try_append(&self, batch: WriteBatch, max_series: u64) -> Result<AppendOutcome> {
        let limits = AppendLimits { max_series, ..AppendLimits::default() };
        self.partition.append(batch.encode(), limits, AppendContext::default()).await
    }
}

/// Returns a batch of about nine bytes per sample, because its values do not compress.
fn incompressible(name: &str, samples: i64) -> WriteBatch {
    floats(name, &(0..samples).map(|n| (T0 + n, (n as f64).sin())).collect::<Vec<_>>())
}

#[tokio::test]
async fn concurrent_batches_share_an_entry_and_keep_their_outcomes() {
    let fixture = Fixture::new(1).await;
    let reference = fixture.append(floats("a", &[(T0, 1.0)])).await.references[0];
    let other_tenant = || WriteBatch { tenant: tenant("u"), ..floats("a", &[(T0, 5.0)]) };
    fixture.append(other_tenant()).await;
    let mut by_reference = floats("a", &[(T0 + 1, 1.0), (T0 + 2, 1.0)]);
    by_reference.series[0].id = SeriesId::Known(reference);
    let mut partly_refused = floats("a", &[(T0 + 3, 1.0)]);
    partly_refused.series.extend(floats("over_limit", &[(T0, 1.0)]).series);
    let batches = [
        floats("b", &[(T0, 1.0)]),
        by_reference,
        // This batch conflicts with an earlier batch of the same entry.
        floats("b", &[(T0, 2.0)]),
        other_tenant(),
        partly_refused,
    ];
    let before = fixture.partition.applied();
    let appends = batches.into_iter().zip([2, 2, 0, 2, 2]);
    let outcomes = join_all(appends.map(|(batch, limit)| fixture.try_append(batch, limit))).await;
    assert_eq!(fixture.partition.applied(), before + 1);

    let summary = |outcome: Result<AppendOutcome>| {
        let AppendOutcome { samples, refusals, .. } = outcome.unwrap();
        (samples, refusals.first().map(|refusal| (refusal.series, refusal.reason)))
    };
    let (duplicate, limit) = ((0, RefusalReason::Duplicate), (1, RefusalReason::SeriesLimit));
    assert_eq!(
        outcomes.into_iter().map(summary).collect::<Vec<_>>(),
        [(1, None), (2, None), (0, Some(duplicate)), (1, None), (1, Some(limit))]
    );
    let stored = |fixture: &Fixture| ["t", "u"].map(|name| fixture.all(&tenant(name)));
    let expected = stored(&fixture);
    assert_eq!(expected[0].values().map(|samples| samples.len()).collect::<Vec<_>>(), [4, 1]);
    assert_eq!(stored(&fixture.crash(Crash::Power).await), expected);
}

#[tokio::test]
async fn canceled_and_oversized_batches_do_not_affect_their_neighbors() {
    let fixture = Fixture::new(2).await;
    fixture.append(floats("first", &[(T0, 1.0)])).await;
    let mut canceled = Box::pin(fixture.try_append(floats("canceled", &[(T0, 1.0)]), 0));
    assert!(poll!(&mut canceled).is_pending());
    drop(canceled);
    // The log accepts entries of up to 128 KiB. Labels are not limited by the sample count.
    let long_name = |seed: u64, words: u64| -> WriteBatch {
        let hash = |n: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&n.to_le_bytes(), seed);
        floats(&(0..words).map(|n| format!("{:x}", hash(n))).collect::<String>(), &[(T0, 1.0)])
    };
    let batches = (0..6).map(|seed| long_name(seed, 4_000));
    let batches =
        batches.chain([incompressible("oversized", 30_000), floats("last", &[(T0, 1.0)])]);
    let outcomes = join_all(batches.map(|batch| fixture.try_append(batch, 0))).await;
    let errors: Vec<_> = outcomes.iter().map(|o| o.as_ref().err().map(HeadError::kind)).collect();
    assert_eq!(errors[..6], [None; 6]);
    assert_eq!(errors[6..], [Some(ErrorKind::TooLarge), None]);
    assert_eq!(fixture.all(&tenant("t")).len(), 9);
}

#[tokio::test]
async fn all_batches_of_an_entry_fail_after_the_partition_has_ended() {
    let fixture = Fixture::new(3).await;
    fixture.append(floats("a", &[(T0, 1.0)])).await;
    fixture.partition.end().await.unwrap();
    let appends = ["b", "c"].map(|name| fixture.try_append(floats(name, &[(T0, 1.0)]), 0));
    for outcome in join_all(appends).await {
        assert!(matches!(outcome, Err(HeadError::Ended(_))), "{outcome:?}");
    }
}

/// Returns a partition whose log needs `round_trip` for each entry.
async fn replica_with_latency(round_trip: Duration) -> Fixture {
    let [log] = ReplicaLog::several();
    let clock = Arc::new(ManualClock::new(T0));
    let fixture = Fixture::replica(4, &clock, log.with_latency(round_trip)).await;
    fixture.latency(0, 0).await;
    fixture
}

impl Fixture {
    /// Appends a batch after `start_ms`, and returns the duration of the append.
    async fn latency(&self, start_ms: u64, range_bits: u32) -> Duration {
        sleep(Duration::from_millis(start_ms)).await;
        let start = Instant::now();
        let batch = floats(&format!("m{start_ms}"), &[(T0, 1.0)]).encode();
        let limits = AppendLimits { range_bits, ..AppendLimits::default() };
        self.partition.append(batch, limits, AppendContext::default()).await.unwrap();
        start.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn slow_log_is_pipelined_and_a_lone_batch_does_not_wait() {
    let round_trip = Duration::from_millis(70);
    for (range_bits, max_wait, entries) in [(3, MAX_WAIT, 6), (4, WIDE_ENTRY_INTERVAL, 3)] {
        let fixture = replica_with_latency(round_trip).await;
        for _ in 0..2 {
            assert_eq!(fixture.latency(0, range_bits).await, round_trip);
        }
        let before = fixture.partition.applied();
        let latencies = join_all((0..95).map(|ms| fixture.latency(ms, range_bits))).await;
        let slowest = latencies.into_iter().max().unwrap();
        assert!(slowest <= round_trip + max_wait, "{slowest:?}");
        assert_eq!(fixture.partition.applied() - before, entries);
    }
}

#[tokio::test(start_paused = true)]
async fn only_concurrent_batches_of_wide_tenants_wait_for_a_fast_log() {
    let round_trip = Duration::from_millis(2);
    let fixture = replica_with_latency(round_trip).await;
    for _ in 0..2 {
        assert_eq!(fixture.latency(0, 5).await, round_trip);
    }
    let before = fixture.partition.applied();
    let wide = join_all((0..95).map(|ms| fixture.latency(ms, 5)));
    let (_, other) = join(wide, fixture.latency(30, 0)).await;
    assert_eq!(other, round_trip);
    // The entries start at 0, 30, 32, 82 and 132 ms.
    assert_eq!(fixture.partition.applied() - before, 5);
}

#[tokio::test(start_paused = true)]
async fn current_scrapes_of_a_large_replicated_head_share_the_entry_of_the_next_tick() {
    let [log] = ReplicaLog::several();
    let mut fixture = Fixture::replica(5, &Arc::new(ManualClock::new(T0 + 30)), log).await;
    let to_tick = Duration::from_millis(TICK_MS.unsigned_abs() - 30);
    let latency = async |fixture: &Fixture, start_ms, time, is_rule_result| {
        sleep(Duration::from_millis(start_ms)).await;
        let (start, batch) = (Instant::now(), floats(&format!("m{start_ms}"), &[(time, 1.0)]));
        let limits = AppendLimits { is_rule_result, ..AppendLimits::default() };
        fixture.partition.append(batch.encode(), limits, AppendContext::default()).await.unwrap();
        start.elapsed()
    };
    fixture.config.is_replicated = true;
    fixture = fixture.crash(Crash::Process).await;
    for start_ms in 0..3 {
        assert_eq!(
            latency(&fixture, start_ms, T0, false).await,
            Duration::ZERO,
            "the head is small"
        );
    }

    let before = fixture.partition.applied();
    let latencies = join_all((0..50).map(|start_ms| latency(&fixture, start_ms, T0, false))).await;
    assert_eq!((latencies[0], fixture.partition.applied() - before), (to_tick, 1));
    // A backlog or a rule result does not wait, and ends the wait of earlier batches.
    for (time, is_rule_result) in [(T0 - 60_000, false), (T0, true)] {
        let both =
            join(latency(&fixture, 0, T0, false), latency(&fixture, 5, time, is_rule_result));
        assert_eq!(both.await, (Duration::from_millis(5), Duration::ZERO));
    }

    fixture.config.is_replicated = false;
    fixture = fixture.crash(Crash::Process).await;
    assert_eq!(latency(&fixture, 0, T0, false).await, Duration::ZERO);
}
