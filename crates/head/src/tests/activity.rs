//! Tests which series count toward the series limits. Each test covers every kind of limit.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use varve_block::EncodedSeries;
use varve_disk::{Crash, Disk};
use varve_model::{HashRange, Labels, MatchOp, Matcher, TimeRange, stale_nan};
use varve_runtime::Clock;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::group_limit::{self, by, metric};
use super::harness::{Fixture, HOUR, T0, dir, tenant};
use crate::{AppendContext, AppendLimits, AppendOutcome, Result, ShippedQuery, ShippedSamples};

/// Other heads without series. Their handover makes the leader check a batch with a refusal twice.
struct EmptyHeads;

impl ShippedSamples for EmptyHeads {
    fn earlier_heads_until(&self) -> i64 {
        i64::MIN
    }

    fn read(&self, _: ShippedQuery) -> BoxFuture<'_, Result<Vec<EncodedSeries>>> {
        ready(Ok(Vec::new())).boxed()
    }

    fn pending_handover(&self) -> Option<BoxFuture<'_, Result<()>>> {
        Some(ready(Ok(())).boxed())
    }
}

/// A partition whose series all belong to one metric and group, with a limit of ten series.
struct LimitedHead {
    fixture: Fixture,
    limits: AppendLimits,
}

async fn limited_heads() -> Vec<LimitedHead> {
    let mut heads = Vec::new();
    for limits in [
        AppendLimits { max_series: 10, ..AppendLimits::default() },
        group_limit::limits(10, &[]),
        AppendLimits { groups: vec![by(&["cluster"], 10, &[])], ..AppendLimits::default() },
    ] {
        heads.push(LimitedHead { fixture: Fixture::new(1).await, limits });
    }
    heads
}

impl LimitedHead {
    async fn append(&self, ids: Vec<SeriesId>, time: i64, value: f64) -> AppendOutcome {
        let mut batch = WriteBatch::new(tenant("t"));
        for id in ids {
            let mut series = BatchSeries::new(id);
            series.floats.push(time, value, 0);
            batch.series.push(series);
        }
        let (limits, context) = (self.limits.clone(), AppendContext::default());
        self.fixture.partition.append(batch.encode(), limits, context).await.unwrap()
    }

    /// Writes one sample to each series, and returns the number of accepted samples.
    async fn write_at(&self, ids: Range<u32>, time: i64, value: f64) -> u64 {
        let ids = metric("m", ids).into_iter().map(SeriesId::New).collect();
        self.append(ids, time, value).await.samples
    }

    async fn write(&self, ids: Range<u32>) -> u64 {
        self.write_at(ids, self.next_time(), 1.0).await
    }

    async fn end(&self, ids: Range<u32>) {
        self.write_at(ids, self.next_time(), stale_nan()).await;
    }

    fn next_time(&self) -> i64 {
        self.fixture.clock.advance(Duration::from_millis(1));
        self.fixture.clock.now_ms()
    }

    async fn wait_minutes(&self, minutes: u64) {
        self.fixture.clock.advance(Duration::from_secs(minutes * 60));
        self.fixture.partition.deactivate_idle_series().await.unwrap();
    }

    async fn ship(&self) {
        let (partition, id) = (&self.fixture.partition, tenant("t"));
        for key in partition.uncut() {
            let cut = partition.cut(key.window_end, true).await.unwrap().unwrap();
            partition.shipped(&cut, BTreeMap::from([(id.clone(), 7)])).await.unwrap();
        }
    }

    /// Ships and releases all samples.
    async fn release(&self) {
        self.ship().await;
        self.fixture.partition.release().await.unwrap();
        assert_eq!(self.fixture.partition.stats().tenants[&tenant("t")].series, 0);
    }

    /// Deletes the samples in `range` of the series whose ID matches `pattern`.
    async fn delete_in(&self, pattern: &str, range: TimeRange) {
        let selectors = [vec![Matcher::new(MatchOp::Regex, "id", pattern).unwrap()]];
        let (partition, id) = (&self.fixture.partition, tenant("t"));
        partition.deactivate_deleted_series(&id, &selectors, range).await.unwrap();
        self.release().await;
    }

    async fn delete(&self, pattern: &str) {
        self.delete_in(pattern, TimeRange::ALL).await;
    }

    async fn restart(self) -> Self {
        Self { fixture: self.fixture.crash(Crash::Power).await, limits: self.limits }
    }

    fn active(&self) -> u64 {
        self.fixture.partition.series_count(&tenant("t"), HashRange::ALL)
    }
}

#[tokio::test]
async fn stale_marker_frees_a_place_at_once_and_after_a_restart() {
    for mut head in limited_heads().await {
        assert_eq!(head.write(0..12).await, 10);
        head.end(0..3).await;
        head.fixture.partition.seal().await.unwrap();
        head.end(3..5).await;
        assert_eq!(head.write(20..21).await, 1);
        head = head.restart().await;
        assert_eq!(head.write(30..40).await, 4);
    }
}

#[tokio::test]
async fn late_stale_marker_does_not_end_a_series() {
    for head in limited_heads().await {
        head.write(0..10).await;
        assert_eq!(head.write_at(0..10, T0 - 1, stale_nan()).await, 10);
        assert_eq!(head.write(10..20).await, 0);
    }
}

#[tokio::test]
async fn stopped_series_count_for_15_to_20_minutes() {
    for restarts in [false, true] {
        for mut head in limited_heads().await {
            head.write(0..10).await;
            head.wait_minutes(15).await;
            assert_eq!(head.write(6..20).await, 4);
            if restarts {
                head = head.restart().await;
            }
            assert_eq!(head.write(10..20).await, 0);
            head.wait_minutes(5).await;
            assert_eq!(head.write(10..20).await, 6);
        }
    }
}

#[tokio::test]
async fn backlog_counts_while_it_arrives() {
    for head in limited_heads().await {
        for minute in 0..30 {
            assert_eq!(head.write_at(0..20, T0 - 5 * HOUR + minute, 1.0).await, 10);
            head.wait_minutes(1).await;
            assert_eq!(head.active(), 10);
        }
    }
}

#[tokio::test]
async fn returning_series_can_only_double_the_limit() {
    for head in limited_heads().await {
        let first = metric("m", 0..1).into_iter().map(SeriesId::New).collect();
        let reference = head.append(first, T0, 1.0).await.references[0];
        for first in [0, 10, 20] {
            assert_eq!(head.write(first..first + 10).await, 10);
            head.end(first..first + 10).await;
        }
        assert_eq!(head.write(30..50).await, 10);
        assert_eq!(head.write(10..30).await, 10);
        let known = head.append(vec![SeriesId::Known(reference)], head.next_time(), 1.0).await;
        assert_eq!(known.unknown, [0], "a reference does not bypass the limit");
        assert_eq!(head.write(0..50).await, 20);
        assert_eq!(head.active(), 20);
    }
}

#[tokio::test]
async fn deletion_frees_only_the_places_of_deleted_series() {
    for head in limited_heads().await {
        // No group is counted before the deletion, as on a follower.
        assert_eq!(head.write(0..10).await, 10);
        head.delete("[0-5]").await;
        assert_eq!(head.write(20..40).await, 6);
        assert_eq!(head.write(6..10).await, 4);
        assert_eq!(head.active(), 10);
        assert_eq!(head.write(40..50).await, 0);
        assert_eq!(head.write(0..6).await, 6, "deleted series that are still live can return");
    }
}

#[tokio::test]
async fn second_deletion_frees_the_places_of_released_series() {
    for head in limited_heads().await {
        assert_eq!(head.write(0..10).await, 10);
        head.delete("[0-2]").await;
        assert_eq!(head.write(20..21).await, 1);
        head.delete("[3-5]").await;
        head.delete_in("[6-9]", TimeRange::new(0, T0 - 1)).await;
        assert_eq!(head.write(30..50).await, 5);
        assert_eq!(head.write(6..10).await, 4);
        assert_eq!(head.active(), 10);
    }
}

#[tokio::test]
async fn series_released_without_a_deletion_count_until_they_are_deleted() {
    for head in limited_heads().await {
        assert_eq!(head.write(0..10).await, 10);
        head.release().await;
        assert_eq!(head.write(20..40).await, 0);
        head.delete("[0-5]").await;
        assert_eq!(head.write(20..40).await, 6);
    }
}

#[tokio::test]
async fn returning_series_leave_the_reserve_to_rule_results() {
    for returning in [0, 1, 10] {
        let limits = AppendLimits { max_series: 10, ..AppendLimits::default() };
        let mut head = LimitedHead { fixture: Fixture::new(1).await, limits };
        head.write(0..10).await;
        head.end(0..10).await;
        assert_eq!(head.write(10..30).await, 10);
        assert_eq!(head.write(10 - returning..20).await, u64::from(10 + returning));

        head.limits = AppendLimits {
            max_series: 12,
            is_rule_result: true,
            rule_reserve: 2,
            ..AppendLimits::default()
        };
        assert_eq!(head.write(100..110).await, 2);
        head.wait_minutes(5).await;
        assert_eq!(head.write(110..120).await, 0);
        head.end(100..101).await;
        head.wait_minutes(5).await;
        assert_eq!(head.write(110..120).await, 1);
    }
}

#[tokio::test]
async fn rule_results_keep_their_reserve_if_their_batch_waits_for_a_handover() {
    let head = LimitedHead { fixture: Fixture::new(1).await, limits: AppendLimits::default() };
    head.write(0..15).await;
    let mut batch = WriteBatch::new(tenant("t"));
    for labels in metric("m", 100..110) {
        let mut series = BatchSeries::new(SeriesId::New(labels));
        series.floats.push(head.next_time(), 1.0, 0);
        batch.series.push(series);
    }
    let limits = AppendLimits {
        max_series: 12,
        is_rule_result: true,
        rule_reserve: 2,
        ..AppendLimits::default()
    };
    let context = AppendContext { shipped: &EmptyHeads, ..AppendContext::default() };
    let outcome = head.fixture.partition.append(batch.encode(), limits, context).await.unwrap();
    assert_eq!(outcome.samples, 2);
}

#[tokio::test]
async fn released_series_keep_their_places_after_a_restart() {
    for mut head in limited_heads().await {
        // The series exceed even twice the limit, because the limit was set later.
        let limits = std::mem::take(&mut head.limits);
        head.write(0..30).await;
        head.limits = limits;
        head.delete("0").await;
        head = head.restart().await;
        head.write(100..200).await;
        assert_eq!(head.write(1..30).await, 29);
    }
}

#[tokio::test]
async fn new_series_cannot_take_the_places_of_released_series_after_a_restart() {
    // Deleting 2,000 sealed series makes the seal rewrite the series files.
    for (is_sealed, deleted) in [(false, 1_u32), (true, 1), (true, 2000)] {
        for mut head in limited_heads().await {
            let limits = std::mem::take(&mut head.limits);
            head.write(0..7).await;
            for first in (10_000..10_000 + deleted).step_by(100) {
                head.write(first..first + deleted.min(100)).await;
            }
            if is_sealed {
                head.fixture.partition.seal().await.unwrap();
            }
            head.delete("1....").await;
            head.limits = limits;
            head = head.restart().await;
            assert_eq!(head.write(100..101).await, 1);
            head.fixture.partition.seal().await.unwrap();
            head = head.restart().await;
            assert_eq!(head.write(200..220).await, 2);
            assert_eq!(head.write(0..7).await, 7);
            assert_eq!(head.active(), 10);
        }
    }
}

#[tokio::test]
async fn released_series_that_do_not_return_lose_their_places() {
    for head in limited_heads().await {
        head.write(0..10).await;
        head.wait_minutes(10).await;
        head.delete("none").await;
        assert_eq!(head.write(20..40).await, 0);
        head.wait_minutes(10).await;
        assert_eq!(head.write(20..40).await, 10);
    }
}

#[tokio::test]
async fn series_written_right_after_a_clock_jump_stay_active() {
    for head in limited_heads().await {
        head.write(0..4).await;
        head.fixture.clock.advance(Duration::from_secs(21 * 60));
        assert_eq!(head.write(10..15).await, 5);
        head.wait_minutes(0).await;
        assert_eq!(head.active(), 5);
    }
}

#[tokio::test]
async fn released_series_keep_their_places_regardless_of_the_number_of_labels() {
    for count in [1, 17, 64] {
        let wide = |ids: Range<u32>| -> Vec<SeriesId> {
            let widen = |labels: Labels| {
                let add = |labels: Labels, n| labels.builder().set(&format!("l{n}"), "x").build();
                // Two labels replace the ID, so that most series have no pair of their own.
                let id: u32 = labels.get("id").parse().unwrap();
                let (low, high) = ((id % 4).to_string(), (id / 4).to_string());
                (0..count).fold(labels.builder().set("id", &low).set("row", &high).build(), add)
            };
            metric("m", ids).into_iter().map(widen).map(SeriesId::New).collect()
        };
        for head in limited_heads().await {
            assert_eq!(head.append(wide(0..10), head.next_time(), 1.0).await.samples, 10);
            head.release().await;
            assert_eq!(head.append(wide(10..20), head.next_time(), 1.0).await.samples, 0);
            assert_eq!(head.append(wide(0..10), head.next_time(), 1.0).await.samples, 10);
        }
    }
}

#[tokio::test]
async fn series_that_a_shipment_has_released_keep_their_places_after_a_restart() {
    for is_sealed in [false, true] {
        for mut head in limited_heads().await {
            head.write(0..10).await;
            if is_sealed {
                head.fixture.partition.seal().await.unwrap();
            }
            head.release().await;
            head = head.restart().await;
            assert_eq!(head.write(10..20).await, 0);
            assert_eq!(head.write(0..10).await, 10);
        }
    }
}

#[tokio::test]
async fn released_series_keep_their_places_after_a_seal_frees_a_full_disk() {
    for is_sealed in [false, true] {
        for mut head in limited_heads().await {
            let partition = &head.fixture.partition;
            partition.set_groupings("t", head.limits.groups.iter().map(|limits| &limits.by));
            head.write(0..8).await;
            if is_sealed {
                partition.seal().await.unwrap();
            }
            head.ship().await;
            partition.seal_low_space().await.unwrap();
            let files = head.fixture.disk.list(&dir()).unwrap();
            assert_eq!(files, ["manifest"], "the seal keeps no labels");
            head = head.restart().await;
            assert_eq!(head.write(10..11).await, 1);
            // The next seal has neither the labels nor the groupings.
            head.fixture.partition.seal().await.unwrap();
            head = head.restart().await;
            assert_eq!(head.write(20..30).await, 1);
            assert_eq!(head.write(0..4).await, 4);
            assert_eq!(head.write(30..40).await, 0);
            head.end(0..2).await;
            assert_eq!(head.write(30..40).await, 2, "a series that has returned counts once");
            head.wait_minutes(20).await;
            assert_eq!(head.write(40..60).await, 10);
        }
    }
}

#[tokio::test]
async fn repeated_handover_has_only_the_series_that_were_refreshed() {
    let mut head = LimitedHead { fixture: Fixture::new(1).await, limits: AppendLimits::default() };
    let mut after = None;
    let mut changes = |head: &LimitedHead| {
        let reader = head.fixture.partition.moved_series(&tenant("t"), HashRange::ALL, after);
        after = Some(reader.index());
        reader.flatten().count()
    };
    // The references start at 1, so these series fill the first page.
    head.write(0..63).await;
    assert_eq!(changes(&head), 63);
    head.write(0..63).await;
    head.fixture.partition.seal().await.unwrap();
    assert_eq!(changes(&head), 0);
    head.write(0..65).await;
    assert_eq!(changes(&head), 2);
    head.wait_minutes(5).await;
    head.write(63..65).await;
    assert_eq!(changes(&head), 2);

    head.write(65..66).await;
    head.fixture.partition.seal().await.unwrap();
    head = head.restart().await;
    assert_eq!(changes(&head), 66, "a restart loses the indexes of sealed writes");
    head.write(66..67).await;
    head.release().await;
    assert_eq!(changes(&head), 67, "a released series has no page");
    assert_eq!(changes(&head), 0);
}
