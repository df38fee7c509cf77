//! Scenario tests, one for each guarantee of a partition.

use std::collections::BTreeMap;
use std::time::Duration;

use varve_disk::{Crash, Disk};
use varve_model::{HashRange, Metadata, MetricType, TimeRange, WINDOW_MS, window_end};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::harness::{
    Fixture, HOUR, MINUTE, T0, exemplar, floats, series, tenant, unlimited, value,
};
use crate::series::buffer::Value;
use crate::{AppendContext, AppendLimits, AppendOutcome, HeadError, RefusalReason};

fn reasons(outcome: &AppendOutcome) -> Vec<(RefusalReason, u32, Option<i64>, u32)> {
    outcome.refusals.iter().map(|r| (r.reason, r.series, r.timestamp, r.count)).collect()
}

#[tokio::test]
async fn out_of_order_duplicate_and_out_of_range_samples_are_refused() {
    let fixture = Fixture::new(1).await;
    let first = fixture.append(floats("a", &[(T0 + HOUR, 1.0), (T0 + 5 * HOUR, 2.0)])).await;
    assert_eq!((first.samples, first.references.clone()), (2, vec![1]));
    // An in-order sample is accepted, however old it is.
    assert_eq!(fixture.append(floats("b", &[(T0, 1.0)])).await.samples, 1);
    // An out-of-order sample is accepted only within two hours of the tenant's newest sample.
    let old = fixture.append(floats("a", &[(T0 + 3 * HOUR, 9.0), (T0 + 3 * HOUR + 1, 9.0)])).await;
    assert_eq!(old.samples, 1);
    assert_eq!(reasons(&old), [(RefusalReason::OutOfOrder, 0, Some(T0 + 3 * HOUR), 1)]);
    // Repeating a sample is accepted at any age. A different value is refused as a duplicate.
    let again = fixture.append(floats("a", &[(T0 + HOUR, 1.0), (T0 + 5 * HOUR, 3.0)])).await;
    assert_eq!(again.samples, 1);
    assert_eq!(reasons(&again), [(RefusalReason::Duplicate, 0, Some(T0 + 5 * HOUR), 1)]);
    // Timestamps outside the supported range are refused.
    let far = fixture.append(floats("a", &[(i64::MAX, 1.0), (i64::MIN, 1.0)])).await;
    assert_eq!(reasons(&far), [(RefusalReason::TooOld, 0, Some(i64::MIN), 2)]);
    let all = fixture.all(&tenant("t"));
    let times = |name: &str| all[&series(name).to_string()].keys().copied().collect::<Vec<_>>();
    assert_eq!(times("a"), [T0 + HOUR, T0 + 3 * HOUR + 1, T0 + 5 * HOUR]);
    assert_eq!(times("b"), [T0]);
}

#[tokio::test]
async fn histogram_and_float_at_the_same_timestamp_conflict() {
    let fixture = Fixture::new(2).await;
    let mut one = BatchSeries::new(SeriesId::New(series("h")));
    super::harness::push(&mut one, T0 + 1, &value(4), 0);
    super::harness::push(&mut one, T0 + 1, &value(0), 0);
    let batch = WriteBatch { tenant: tenant("t"), series: vec![one], metadata: Vec::new() };
    let outcome = fixture.append(batch).await;
    assert_eq!((outcome.samples, outcome.histograms), (1, 0));
    assert_eq!(reasons(&outcome), [(RefusalReason::Duplicate, 0, Some(T0 + 1), 1)]);
}

#[tokio::test]
async fn batch_with_an_unknown_reference_is_not_applied() {
    let fixture = Fixture::new(3).await;
    let mut batch = floats("a", &[(T0 + 1, 1.0)]);
    let mut unknown = BatchSeries::new(SeriesId::Known(77));
    unknown.floats.push(T0 + 1, 1.0, 0);
    batch.series.push(unknown);
    let outcome = fixture.append(batch).await;
    assert_eq!(outcome, AppendOutcome { unknown: vec![1], ..AppendOutcome::default() });
    assert!(fixture.all(&tenant("t")).is_empty());
}

#[tokio::test]
async fn reference_of_another_tenant_is_unknown() {
    let fixture = Fixture::new(4).await;
    let reference = fixture.append(floats("a", &[(T0 + 1, 1.0)])).await.references[0];
    let mut stolen = BatchSeries::new(SeriesId::Known(reference));
    stolen.floats.push(T0 + 2, 6.0, 0);
    let batch = WriteBatch { tenant: tenant("thief"), series: vec![stolen], metadata: Vec::new() };
    assert_eq!(fixture.append(batch).await.unknown, [0]);
}

#[tokio::test]
async fn series_limit_refuses_only_new_series() {
    let fixture = Fixture::new(5).await;
    let limits = AppendLimits { max_series: 2, ..AppendLimits::default() };
    let append = async |names: &[&str]| {
        let mut batch = WriteBatch::new(tenant("t"));
        for name in names {
            batch.series.extend(floats(name, &[(T0 + 1, 1.0)]).series);
        }
        let context = AppendContext::default();
        fixture.partition.append(batch.encode(), limits.clone(), context).await.unwrap()
    };
    assert_eq!(append(&["a"]).await.references, [1]);
    let outcome = append(&["b", "c", "a", "d"]).await;
    assert_eq!(outcome.references, [2, 0, 1, 0]);
    assert_eq!(outcome.samples, 2);
    let limit = |position| (RefusalReason::SeriesLimit, position, None, 1);
    assert_eq!(reasons(&outcome), [limit(1), limit(3)]);
    assert!(
        outcome.refusals[0].detail.contains("max_series is 2"),
        "{}",
        outcome.refusals[0].detail
    );
    assert_eq!(append(&["z"]).await.references, [0]);
    assert_eq!(fixture.all(&tenant("t")).len(), 2);
}

#[tokio::test]
async fn sealed_and_unsealed_samples_survive_a_power_cut() {
    let mut fixture = Fixture::new(6).await;
    let id = tenant("t");
    for hour in 0..6 {
        let samples: Vec<(i64, f64)> =
            (1..=60).map(|m| (T0 + hour * HOUR + m * MINUTE, m as f64)).collect();
        fixture.append(floats("a", &samples)).await;
        fixture.append(floats(&format!("b{hour}"), &samples)).await;
        if hour % 2 == 0 {
            fixture.partition.seal().await.unwrap();
        }
        let before = fixture.all(&id);
        fixture = fixture.crash(Crash::Power).await;
        assert_eq!(fixture.all(&id), before);
    }
    let stats = fixture.partition.stats();
    assert_eq!(stats.tenants[&id].series, 7);
    assert_eq!(stats.max_time, Some(T0 + 6 * HOUR));
}

#[tokio::test]
async fn seal_moves_samples_out_of_memory() {
    let fixture = Fixture::new(7).await;
    let mut random = 1u64;
    let samples: Vec<(i64, f64)> = (1..=3000)
        .map(|i| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (T0 + i * 1000, f64::from_bits(random >> 2))
        })
        .collect();
    fixture.append(floats("a", &samples)).await;
    let before = (fixture.partition.stats(), fixture.all(&tenant("t")));
    fixture.partition.seal().await.unwrap();
    let after = (fixture.partition.stats(), fixture.all(&tenant("t")));
    assert_eq!(after.1, before.1);
    assert!(after.0.memory * 3 < before.0.memory, "{} {}", after.0.memory, before.0.memory);
    // Conflicts are also detected in sealed chunks.
    let outcome =
        fixture.append(floats("a", &[(samples[5].0, samples[5].1), (samples[6].0, 0.25)])).await;
    assert_eq!(outcome.samples, 1);
    assert_eq!(reasons(&outcome), [(RefusalReason::Duplicate, 0, Some(samples[6].0), 1)]);
}

#[tokio::test]
async fn shipped_cut_is_released_after_its_retention() {
    let mut fixture = Fixture::new(8).await;
    let id = tenant("t");
    let end = T0 + WINDOW_MS;
    fixture.append(floats("a", &[(end - 1, 1.0), (end, 2.0), (end + 1, 3.0)])).await;
    fixture.append(floats("gone", &[(end, 1.0)])).await;
    assert!(fixture.partition.due(T0 + WINDOW_MS).is_empty());
    let due = fixture.partition.due(T0 + WINDOW_MS + 31 * MINUTE);
    assert_eq!(due.iter().map(|d| d.window_end).collect::<Vec<_>>(), [end]);
    let cut = fixture.partition.cut(end, false).await.unwrap().unwrap();
    assert_eq!(cut.number, T0 as u64);
    assert_eq!(fixture.partition.unfinished_cuts(), [cut]);
    assert_eq!(fixture.partition.cut_tenants(&cut), std::slice::from_ref(&id));
    let content = |fixture: &Fixture| -> Vec<(String, Vec<i64>)> {
        let read = fixture.partition.cut_series(&cut, &id).unwrap().map(|s| s.unwrap());
        read.map(|s| (s.labels.metric_name().to_owned(), s.floats.times)).collect()
    };
    let expected = [("a".to_owned(), vec![end - 1, end]), ("gone".to_owned(), vec![end])];
    assert_eq!(content(&fixture), expected);
    // A sample that arrives after the cut is not part of it. The window is not due for another cut
    // for two hours.
    fixture.append(floats("a", &[(end - 2, 9.0)])).await;
    assert_eq!(content(&fixture), expected);
    assert!(fixture.partition.due(T0 + HOUR).is_empty());
    assert_eq!(fixture.partition.due(T0 + 2 * HOUR).len(), 1);
    assert_eq!(fixture.partition.cut(end, false).await.unwrap(), None);

    fixture = fixture.crash(Crash::Power).await;
    assert_eq!(fixture.partition.unfinished_cuts(), [cut]);
    assert_eq!(content(&fixture), expected);
    fixture.partition.seal().await.unwrap();
    fixture = fixture.crash(Crash::Power).await;
    assert_eq!(content(&fixture), expected);

    let missing = fixture.partition.shipped(&cut, BTreeMap::new()).await;
    assert!(matches!(missing, Err(HeadError::NotShipped { .. })), "{missing:?}");
    fixture.partition.shipped(&cut, BTreeMap::from([(id.clone(), 42)])).await.unwrap();
    assert!(fixture.partition.unfinished_cuts().is_empty());
    // While the head retains shipped samples, a select omits the samples that the reader's catalog
    // version has in blocks.
    for sealed in [false, true] {
        let times = |version| -> Vec<Vec<i64>> {
            let read = fixture
                .partition
                .find(&id, &[], HashRange::ALL, &Default::default())
                .unwrap()
                .snapshot(TimeRange::ALL, version);
            assert_eq!(read.len(), read.estimate().series as usize);
            let estimated = read.estimate().samples as usize;
            let read = read.map(|s| s.unwrap().decode(TimeRange::ALL).unwrap().0.times);
            let read: Vec<Vec<i64>> = read.collect();
            assert_eq!(read.iter().map(Vec::len).sum::<usize>(), estimated, "{sealed}");
            read
        };
        let other = fixture
            .partition
            .find(&tenant("other"), &[], HashRange::ALL, &Default::default())
            .unwrap()
            .snapshot(TimeRange::ALL, 42);
        assert!(other.is_empty());
        assert_eq!(times(0).len(), 2, "{sealed}");
        assert_eq!(times(41), times(0), "{sealed}");
        assert_eq!(times(42), [[end - 2, end + 1]], "{sealed}");
        assert_eq!(times(43), times(42), "{sealed}");
        fixture.partition.seal().await.unwrap();
    }
    assert_eq!(fixture.partition.select(&id, &[], TimeRange::ALL).released_at, 0);
    assert_eq!(fixture.all(&id).len(), 2);
    fixture.clock.advance(Duration::from_secs(301));
    fixture.partition.seal().await.unwrap();
    for _ in 0..2 {
        assert_eq!(fixture.partition.select(&id, &[], TimeRange::ALL).released_at, 42);
        let all = fixture.all(&id);
        assert_eq!(all.len(), 1, "{all:?}");
        assert_eq!(
            all[&series("a").to_string()].keys().copied().collect::<Vec<_>>(),
            [end - 2, end + 1]
        );
        assert!(matches!(fixture.partition.cut_series(&cut, &id), Err(HeadError::NoCut { .. })));
        fixture = fixture.crash(Crash::Power).await;
    }
    let late = fixture.partition.cut(end, true).await.unwrap().unwrap();
    assert!(late.number > cut.number);
    let read: Vec<_> = fixture
        .partition
        .cut_series(&late, &id)
        .unwrap()
        .map(|s| s.unwrap().floats.times)
        .collect();
    assert_eq!(read, [[end - 2]]);
}

#[tokio::test]
async fn conflicting_value_is_accepted_after_the_first_is_shipped() {
    let fixture = Fixture::new(9).await;
    let id = tenant("t");
    let end = window_end(T0 + 1);
    fixture.append(floats("a", &[(T0 + 10, 1.0), (T0 + 20, 1.0)])).await;
    let cut = fixture.partition.cut(end, true).await.unwrap().unwrap();
    // Before shipping, the first value wins.
    assert_eq!(fixture.append(floats("a", &[(T0 + 10, 2.0)])).await.refusals.len(), 1);
    fixture.partition.shipped(&cut, BTreeMap::from([(id.clone(), 1)])).await.unwrap();
    // After shipping, a second value is accepted. The greater one wins, as in block merging.
    assert_eq!(fixture.append(floats("a", &[(T0 + 10, 2.0)])).await.samples, 1);
    // Both values are stored now. Repeating either is accepted, but a third is refused.
    for value in [1.0, 2.0] {
        let again = fixture.append(floats("a", &[(T0 + 10, value)])).await;
        assert_eq!((again.samples, again.refusals.len()), (1, 0), "{value} again");
    }
    assert_eq!(fixture.append(floats("a", &[(T0 + 10, 3.0)])).await.refusals.len(), 1);
    let all = fixture.all(&id);
    assert_eq!(
        all[&series("a").to_string()][&(T0 + 10)].0,
        super::harness::show(&Value::Float(2.0))
    );
}

#[tokio::test]
async fn exemplars_and_metadata_survive_seals_and_crashes() {
    let mut fixture = Fixture::new(10).await;
    let id = tenant("t");
    let mut batch = floats("a", &[(T0 + 100, 1.0)]);
    batch.series[0].exemplars =
        vec![exemplar(T0 + 50, "x"), exemplar(T0 + 60, "y"), exemplar(T0 + 50, "x")];
    let help =
        |text: &str| Metadata { kind: MetricType::Gauge, help: text.into(), unit: "s".into() };
    batch.metadata = vec![("a".to_owned(), help("one")), ("b".to_owned(), help("two"))];
    let outcome = fixture.append(batch).await;
    assert_eq!(outcome.exemplars, 3);
    for round in 0..3 {
        let result = fixture
            .partition
            .exemplars(&id, &[Vec::new()], TimeRange::ALL, &unlimited(), &Default::default())
            .unwrap();
        let times: Vec<i64> = result.values[0].exemplars.iter().map(|e| e.timestamp).collect();
        assert_eq!(times, [T0 + 50, T0 + 60]);
        let result = fixture.partition.metadata(&id, Some("b"), 0);
        assert_eq!(result.values[0].metadata, help("two"));
        assert_eq!(fixture.partition.metadata(&id, None, 1).values.len(), 1);
        if round == 0 {
            fixture.partition.seal().await.unwrap();
        }
        fixture = fixture.crash(Crash::Power).await;
    }
    let cut = fixture.partition.cut(window_end(T0 + 1), true).await.unwrap().unwrap();
    let read: Vec<_> =
        fixture.partition.cut_series(&cut, &id).unwrap().map(|s| s.unwrap()).collect();
    assert_eq!(read[0].exemplars, [exemplar(T0 + 50, "x"), exemplar(T0 + 60, "y")]);
}

#[tokio::test]
async fn seal_fails_on_a_full_disk_and_succeeds_once_space_is_freed() {
    let fixture = Fixture::new(11).await;
    fixture.append(floats("a", &[(T0 + 1, 1.0)])).await;
    fixture.disk.set_capacity(1);
    let error = fixture.partition.seal().await.unwrap_err();
    assert_eq!(error.kind(), varve_model::ErrorKind::Unavailable, "{error}");
    fixture.disk.set_capacity(u64::MAX);
    fixture.partition.seal().await.unwrap();
    assert_eq!(fixture.all(&tenant("t")).len(), 1);
}

#[tokio::test]
async fn sealing_with_nothing_new_writes_nothing() {
    let fixture = Fixture::new(12).await;
    fixture.append(floats("a", &[(T0 + 1, 1.0)])).await;
    fixture.partition.seal().await.unwrap();
    let (applied, syncs) = (fixture.partition.stats().applied, fixture.disk.syncs());
    fixture.partition.seal().await.unwrap();
    assert_eq!((fixture.partition.stats().applied, fixture.disk.syncs()), (applied, syncs));
}

#[tokio::test]
async fn repeated_seals_merge_small_chunks() {
    let mut fixture = Fixture::new(13).await;
    let chunks = |fixture: &Fixture| -> usize {
        let read = fixture.partition.select(&tenant("t"), &[], TimeRange::ALL);
        read.map(|s| s.unwrap().chunks.len()).sum()
    };
    for round in 0..12 {
        let samples: Vec<(i64, f64)> =
            (1..=10).map(|i| (T0 + round * 10 * MINUTE + i * MINUTE, i as f64)).collect();
        fixture.append(floats("a", &samples)).await;
        fixture.partition.seal().await.unwrap();
        let (before, all) = (chunks(&fixture), fixture.all(&tenant("t")));
        assert!(before <= 3, "{before} chunks after {round} seals");
        fixture = fixture.crash(Crash::Power).await;
        assert_eq!((chunks(&fixture), fixture.all(&tenant("t"))), (before, all));
    }
    // Files made obsolete by a merge are deleted by a later seal once no reader holds them.
    let files = fixture.disk.list(&super::harness::dir()).unwrap();
    assert!(files.iter().filter(|f| f.ends_with(".chunks")).count() <= 4, "{files:?}");
}

#[tokio::test]
async fn failed_wal_sync_stops_the_partition() {
    let fixture = Fixture::new(14).await;
    fixture.append(floats("a", &[(T0 + 1, 1.0)])).await;
    fixture.disk.fail_sync(1);
    let batch = floats("a", &[(T0 + 2, 1.0)]).encode();
    let error = fixture
        .partition
        .append(batch.clone(), AppendLimits::default(), AppendContext::default())
        .await
        .unwrap_err();
    assert_eq!(error.kind(), varve_model::ErrorKind::Unavailable, "{error}");
    let stopped = fixture.partition.failed().await;
    assert!(matches!(&stopped, HeadError::Stopped { .. }), "{stopped}");
    assert!(
        fixture
            .partition
            .append(batch, AppendLimits::default(), AppendContext::default())
            .await
            .is_err()
    );
    // Acknowledged samples are still readable and survive a restart.
    assert_eq!(fixture.all(&tenant("t")).len(), 1);
    let fixture = fixture.crash(Crash::Power).await;
    assert!(fixture.all(&tenant("t"))[&series("a").to_string()].contains_key(&(T0 + 1)));
}

#[tokio::test]
async fn open_fails_if_the_wal_ends_before_the_last_seal() {
    let fixture = Fixture::new(15).await;
    fixture.append(floats("a", &[(T0 + 1, 1.0)])).await;
    fixture.partition.seal().await.unwrap();
    fixture.disk.crash(Crash::Process);
    let Fixture { disk, clock, partition, .. } = fixture;
    drop(partition);
    let disk = disk.reboot();
    disk.remove_dir_all(std::path::Path::new("/data/log")).unwrap();
    let opened = super::harness::open(std::sync::Arc::new(disk), "/data", clock).await;
    assert!(matches!(&opened, Err(HeadError::Entry { index: 2, .. })), "{:?}", opened.err());
}

#[tokio::test]
async fn cuts_are_staggered_across_partitions() {
    let mut moments = std::collections::BTreeSet::new();
    for partition in 0..40 {
        let config = crate::HeadConfig { partition, ..crate::HeadConfig::default() };
        moments.insert(crate::partition::cuts::cut_offset(&config));
        assert!((0..20 * MINUTE).contains(&crate::partition::cuts::cut_offset(&config)));
    }
    assert!(moments.len() > 35, "{moments:?}");
}

#[tokio::test]
async fn released_samples_stay_released_while_their_file_is_in_use() {
    let mut fixture = Fixture::new(17).await;
    let (id, end) = (tenant("t"), T0 + WINDOW_MS);
    fixture.append(floats("a", &[(end, 1.0), (end + 1, 2.0)])).await;
    fixture.partition.seal().await.unwrap();
    let cut = fixture.partition.cut(end, true).await.unwrap().unwrap();
    fixture.partition.shipped(&cut, BTreeMap::from([(id.clone(), 1)])).await.unwrap();
    for round in 1..=3 {
        fixture.clock.advance(Duration::from_secs(3 * 3600));
        fixture.append(floats("b", &[(end + round, 3.0)])).await;
        fixture.partition.seal().await.unwrap();
        fixture = fixture.crash(Crash::Power).await;
        let all = fixture.all(&id);
        assert_eq!(Vec::from_iter(all[&series("a").to_string()].keys().copied()), [end + 1]);
    }
}

#[tokio::test]
async fn snapshot_stays_readable_after_merge_and_release() {
    let fixture = Fixture::new(16).await;
    let id = tenant("t");
    let round = async |n: i64| {
        let samples: Vec<(i64, f64)> = (1..=10).map(|i| (T0 + n * MINUTE + i, n as f64)).collect();
        fixture.append(floats("a", &samples)).await;
        fixture.partition.seal().await.unwrap();
    };
    for n in 0..3 {
        round(n).await;
    }
    let files = || -> Vec<String> {
        let all = fixture.disk.list(&super::harness::dir()).unwrap();
        all.into_iter().filter(|f| f.ends_with(".chunks")).collect()
    };
    let (before, old) = (fixture.all(&id), files());
    let snapshot = fixture.partition.select(&id, &[], TimeRange::ALL);
    // Merge the chunks into one file, then ship and release them.
    round(3).await;
    let cut = fixture.partition.cut(window_end(T0 + 1), true).await.unwrap().unwrap();
    fixture.partition.shipped(&cut, BTreeMap::from([(id.clone(), 1)])).await.unwrap();
    fixture.clock.advance(Duration::from_secs(301));
    fixture.partition.seal().await.unwrap();
    assert!(fixture.all(&id).is_empty());
    assert!(old.iter().all(|f| files().contains(f)), "{old:?} {:?}", files());
    let read: BTreeMap<_, _> =
        snapshot.map(|s| super::harness::decode(&s.unwrap(), TimeRange::ALL)).collect();
    assert_eq!(read, before);
    round(4).await;
    assert_eq!(files().len(), 1, "{:?}", files());
}

#[tokio::test]
async fn late_marker_is_dropped_only_if_the_series_continues_within_two_intervals() {
    let fixture = Fixture::new(1).await;
    let cases = [1_000, 15_000, 120_000].into_iter().flat_map(|interval| {
        // The tenths of an interval from the marker to the next sample.
        [1, 4, 10, 19, 20, 21, 60].map(|tenths| (interval, tenths))
    });
    for ((interval, tenths), ha_server) in cases.flat_map(|case| [(case, None), (case, Some(7))]) {
        let name = format!("m_{interval}_{tenths}_{}", ha_server.is_some());
        let (marker, append) = (T0 + 10 * interval, async |samples: &[(i64, f64)]| {
            let context = AppendContext { ha_server, ..AppendContext::default() };
            let batch = floats(&name, samples).encode();
            let outcome =
                fixture.partition.append(batch, AppendLimits::default(), context).await.unwrap();
            assert_eq!((outcome.samples, outcome.refusals), (samples.len() as u64, Vec::new()));
        });
        let resumed = marker + tenths * interval / 10;
        let times = (0..10).map(|n| T0 + n * interval).chain([resumed, resumed + interval]);
        append(&times.map(|time| (time, 1.0)).collect::<Vec<_>>()).await;
        append(&[(marker, varve_model::stale_nan())]).await;
        let stored = &fixture.all(&tenant("t"))[&series(&name).to_string()];
        assert_eq!(stored.contains_key(&marker), tenths > 20, "{name}");
    }
}

#[tokio::test]
async fn early_cut_does_not_postpone_the_regular_cut() {
    let fixture = Fixture::new(77).await;
    let (partition, end) = (&fixture.partition, T0 + 2 * HOUR);
    fixture.clock.advance(Duration::from_secs(100 * 60));
    fixture.append(floats("a", &[(end - 21 * MINUTE, 1.0)])).await;
    partition.cut(end, true).await.unwrap().unwrap();
    fixture.append(floats("a", &[(end - 1, 1.0)])).await;
    assert_eq!(partition.due(end + 9 * MINUTE), []);
    assert_eq!(partition.due(end + 10 * MINUTE).len(), 1);

    fixture.clock.advance(Duration::from_secs(30 * 60));
    partition.cut(end, false).await.unwrap().unwrap();
    fixture.append(floats("a", &[(end - 2, 1.0)])).await;
    assert_eq!(partition.due(end + 2 * HOUR), []);
}
