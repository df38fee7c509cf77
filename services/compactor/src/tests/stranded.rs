//! Tests of shipped blocks that the catalog does not list.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use ulid::Ulid;
use varve_block::{BlockEntry, Provenance, block_order};
use varve_bucket::{Change, CutKey, paths};
use varve_model::{FloatSamples, HashRange, Labels, Matcher, TenantId, TimeRange, WINDOW_MS};

use super::{Fixture, up};

/// Uploads a block of the second window with one series.
async fn upload(fixture: &Fixture, env: &str) -> BlockEntry {
    let mut samples = FloatSamples::default();
    (1..100).for_each(|i| samples.push(WINDOW_MS + i * 1000, 1.0, 0));
    let cut = CutKey { partition: 0, window_end: 2 * WINDOW_MS, cut: 0 };
    let upload = fixture.upload(cut, HashRange::ALL, |writer| {
        writer.push(&up(env), samples, Default::default(), &[]).unwrap();
    });
    upload.await
}

/// Compacts for three days. Returns the number of raw series windows and of stranded blocks.
async fn compact(fixture: &Fixture, lost: Option<TimeRange>) -> (u64, i64) {
    let mut compactor = fixture.compactor("one");
    compactor.lost_periods = Arc::new(move |_| Vec::from_iter(lost));
    for _ in 0..3 {
        fixture.clock.advance(Duration::from_hours(25));
        compactor.compact(None, false).await.unwrap();
    }
    let raw = fixture.blocks().await.into_iter().filter(|block| block.resolution == 0);
    (raw.map(|block| block.samples / 99).sum(), compactor.metrics.stranded.get())
}

#[tokio::test]
async fn stranded_block_is_committed() {
    for lost_window in [None, Some(3), Some(2)] {
        let fixture = Fixture::new();
        fixture.ship(WINDOW_MS).await;
        upload(&fixture, "dev").await;
        let lost = lost_window.map(|window| TimeRange::window(window * WINDOW_MS));
        assert_eq!(compact(&fixture, lost).await, (4, 0), "{lost:?}");
    }
}

/// Uploads the `scrapes` that one HA replica has of each series. A value is the number of its scrape.
async fn upload_replica(
    fixture: &Fixture,
    cut: CutKey,
    offset_ms: i64,
    scrapes: &[(Labels, Range<i64>)],
) -> BlockEntry {
    let upload = fixture.upload(cut, HashRange::ALL, |writer| {
        for (labels, numbers) in scrapes.iter().filter(|(_, numbers)| !numbers.is_empty()) {
            let mut samples = FloatSamples::default();
            let time = |number: i64| WINDOW_MS + number * 15_000 + offset_ms;
            numbers.clone().for_each(|number| samples.push(time(number), number as f64, 0));
            writer.push(labels, samples, Default::default(), &[]).unwrap();
        }
    });
    upload.await
}

#[tokio::test]
async fn each_scrape_is_stored_once_if_another_replica_has_filled_a_stranded_period() {
    let mut all = ["dev", "prod", "test"].map(up);
    all.sort_by(block_order);
    let periods = proptest::collection::vec((2..59_i64, 0..3_i64), all.len());
    let (cases, mut runner) = ((periods, -3_000..3_000_i64), TestRunner::deterministic());
    for case in 0..8 {
        let (periods, offset_ms) = cases.new_tree(&mut runner).unwrap().current();
        let (fixture, tenant, is_import) = (Fixture::new(), TenantId::anonymous(), case % 2 == 0);
        let cut = CutKey { partition: 0, window_end: 2 * WINDOW_MS, cut: 0 };
        upload_replica(&fixture, cut, 0, &all.clone().map(|labels| (labels, 1..100))).await;

        let periods = periods.iter().map(|(first, length)| *first..first + length * 20);
        let mut filled: Vec<_> = all.iter().cloned().zip(periods).collect();
        filled[0].1 = 2..99;
        let partition = if is_import { CutKey::IMPORT_PARTITION } else { 0 };
        let cut = CutKey { partition, cut: 1, ..cut };
        let mut other = upload_replica(&fixture, cut, offset_ms, &filled).await;
        if is_import {
            other.provenance = Provenance::import(Ulid::from_parts(1, 1));
        }
        fixture.catalog().commit(&tenant, Change::ship(cut, vec![other])).await.unwrap();
        let lost = (!is_import).then_some(TimeRange::window(2 * WINDOW_MS));
        assert_eq!(compact(&fixture, lost).await.1, 0);

        let mut values = HashMap::<Labels, Vec<f64>>::new();
        for block in fixture.blocks().await.iter().filter(|block| block.resolution == 0) {
            let reader = fixture.compactor("reader").reader(&tenant, block);
            let selected = reader.select(vec![Matcher::equal("__name__", "up")], TimeRange::ALL);
            for series in selected.try_concat().await.unwrap() {
                let floats = series.decode(TimeRange::ALL).unwrap().0;
                values.entry(series.labels).or_default().extend(floats.values);
            }
        }
        for labels in &all {
            let found = values.entry(labels.clone()).or_default();
            found.sort_by(f64::total_cmp);
            assert_eq!(*found, Vec::from_iter((1..100).map(f64::from)), "{offset_ms}, {filled:?}");
        }
    }
}

#[tokio::test]
async fn block_of_an_interrupted_import_is_never_committed() {
    let fixture = Fixture::new();
    fixture.ship(WINDOW_MS).await;
    let cut = CutKey { partition: CutKey::IMPORT_PARTITION, window_end: 2 * WINDOW_MS, cut: 7 };
    upload_replica(&fixture, cut, 0, &[(up("imported"), 1..100)]).await;
    fixture.delete("other", TimeRange::ALL).await;
    assert_eq!(compact(&fixture, None).await, (3, 1));
    let compactor = fixture.compactor("two");
    compactor.compact(None, false).await.unwrap();
    let problems = compactor.problems();
    assert!(problems.iter().any(|problem| problem.runbook == "VarveBlocksStranded"));
    fixture.delete("imported", TimeRange::ALL).await;
    assert_eq!(compact(&fixture, None).await, (3, 0));
    let snapshot = fixture.catalog().refresh(&TenantId::anonymous()).await.unwrap();
    assert!(!snapshot.has_cut(cut).await.unwrap());
}

#[tokio::test]
async fn damaged_stranded_block_stays_and_delays_no_other_block() {
    let fixture = Fixture::new();
    fixture.ship(WINDOW_MS).await;
    let cut = CutKey { partition: 0, window_end: 2 * WINDOW_MS, cut: 1 };
    let damaged = upload_replica(&fixture, cut, 0, &[(up("prod"), 1..100)]).await;
    for (name, file) in &damaged.files {
        let path = paths::block_file(&TenantId::anonymous(), damaged.id, name);
        fixture.catalog().bucket().put(&path, vec![0; file.size as usize].into()).await.unwrap();
    }
    fixture.clock.advance(Duration::from_secs(1));
    upload(&fixture, "dev").await;
    assert_eq!(compact(&fixture, None).await, (4, 1));
}

#[tokio::test]
async fn deletion_with_a_reused_version_applies_to_a_stranded_block() {
    let (fixture, tenant) = (Fixture::new(), TenantId::anonymous());
    fixture.ship(WINDOW_MS).await;
    let bucket = fixture.catalog().bucket().clone();
    let directory = paths::root().join(tenant.as_str()).join("catalog");
    let mut saved = Vec::new();
    for object in bucket.list(&directory).await.unwrap() {
        saved.push((bucket.get(&object.path, 1 << 20).await.unwrap(), object.path));
    }
    fixture.catalog().advance_to(&tenant, 5).await.unwrap();
    assert_eq!(upload(&fixture, "secret").await.source_version, 5);
    for object in bucket.list(&directory).await.unwrap() {
        bucket.delete(&object.path).await.unwrap();
    }
    for (bytes, path) in saved {
        bucket.put(&path, bytes).await.unwrap();
    }
    fixture.clock.advance(Duration::from_secs(1));
    fixture.delete("secret", TimeRange::ALL).await;
    assert_eq!(compact(&fixture, None).await, (3, 0));
}
