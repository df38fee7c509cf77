//! Tests of shipped blocks that the catalog does not list.

use std::sync::Arc;
use std::time::Duration;

use ulid::Ulid;
use varve_block::{BlockEntry, Provenance};
use varve_bucket::{Change, CutKey, paths};
use varve_model::{FloatSamples, HashRange, TenantId, TimeRange, WINDOW_MS};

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
async fn stranded_block_is_committed_unless_a_recorded_loss_reports_it() {
    for (lost_window, expected) in [(None, (4, 0)), (Some(3), (4, 0)), (Some(2), (3, 1))] {
        let fixture = Fixture::new();
        fixture.ship(WINDOW_MS).await;
        upload(&fixture, "dev").await;
        let lost = lost_window.map(|window| TimeRange::window(window * WINDOW_MS));
        assert_eq!(compact(&fixture, lost).await, expected, "{lost:?}");
    }
}

#[tokio::test]
async fn stranded_block_stays_if_its_period_was_imported() {
    let fixture = Fixture::new();
    let provenance = Provenance::import(Ulid::from_parts(1, 1));
    let imported = BlockEntry { provenance, ..upload(&fixture, "prod").await };
    let cut = CutKey { partition: CutKey::IMPORT_PARTITION, window_end: 2 * WINDOW_MS, cut: 1 };
    let change = Change::ship(cut, vec![imported]);
    fixture.catalog().commit(&TenantId::anonymous(), change).await.unwrap();
    upload(&fixture, "dev").await;
    assert_eq!(compact(&fixture, None).await, (1, 1));
}

#[tokio::test]
async fn damaged_stranded_block_stays_and_delays_no_other_block() {
    let fixture = Fixture::new();
    fixture.ship(WINDOW_MS).await;
    let damaged = upload(&fixture, "prod").await;
    for (name, file) in &damaged.files {
        let path = paths::block_file(&TenantId::anonymous(), damaged.id, name);
        fixture.catalog().bucket().put(&path, vec![0; file.size as usize].into()).await.unwrap();
    }
    fixture.clock.advance(Duration::from_secs(1));
    upload(&fixture, "dev").await;
    assert_eq!(compact(&fixture, None).await.0, 4);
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
