//! Helpers shared by the bucket tests, mainly for uploading small blocks.
#![allow(missing_docs, unreachable_pub, reason = "test helpers are not a public API")]

pub mod process;
pub mod stores;
pub mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use object_store::ObjectStore;
use ulid::Ulid;
use varve_block::{BLOCK_JSON, BlockCounts, BlockEntry, BlockMeta, FileMeta};
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig, Change, CutKey, Metrics, paths};
use varve_model::format::Data;
use varve_model::{TenantId, TimeRange, WINDOW_MS};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, ManualClock};

pub const HOUR_MS: i64 = 3_600_000;
pub const MINUTE_MS: i64 = 60_000;
/// The initial time of the manual test clocks, aligned to a window boundary.
pub const START_MS: i64 = 222_222 * WINDOW_MS;

pub fn tenant() -> TenantId {
    TenantId::new("team-a").unwrap()
}

pub fn clock() -> Arc<ManualClock> {
    Arc::new(ManualClock::new(START_MS))
}

/// Returns bucket settings with almost no backoff. The timeout keeps its default, so that tests
/// pass on slow machines.
pub fn bucket_config() -> BucketConfig {
    BucketConfig {
        min_backoff: HumanDuration::from_millis(1),
        max_backoff: HumanDuration::from_millis(5),
        ..BucketConfig::default()
    }
}

pub fn over(store: Arc<dyn ObjectStore>) -> Bucket {
    Bucket::from_store(store, &bucket_config(), Metrics::default())
}

pub fn catalog(bucket: &Bucket, clock: &Arc<ManualClock>) -> Catalog {
    Catalog::open(bucket.clone(), clock.clone(), CatalogConfig::default()).unwrap()
}

/// Returns a new block ID with the timestamp `now_ms`.
pub fn new_id(now_ms: i64) -> Ulid {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let next = NEXT.fetch_add(1, Ordering::Relaxed);
    Ulid::from_parts(now_ms as u64, u128::from(next))
}

/// Returns the metadata of a block with two tiny files.
pub fn meta(id: Ulid, cut: CutKey) -> BlockMeta {
    let file = |size| FileMeta { size, crc32c: 0, footer_len: 4, footer_crc32c: 0 };
    BlockMeta {
        version: Data::Block.write_version().into(),
        id,
        tenant: tenant().to_string(),
        range: TimeRange::window(cut.window_end),
        min_hash: 0,
        max_hash: u64::MAX,
        level: 0,
        resolution: 0,
        lacks_moments: false,
        sources: Vec::new(),
        term: 1,
        index: cut.cut + 1,
        partition: cut.partition,
        cut: cut.cut,
        created_ms: START_MS,
        counts: BlockCounts { series: 1, samples: 2, ..BlockCounts::default() },
        min_time: cut.window_end - 1,
        max_time: cut.window_end,
        min_name: "a".to_owned(),
        max_name: "b".to_owned(),
        digests: None,
        filter: None,
        data_version: 0,
        source_version: 0,
        clean_version: 0,
        provenance: Default::default(),
        files: BTreeMap::from([
            ("samples.parquet".to_owned(), file(11)),
            ("series.parquet".to_owned(), file(7)),
        ]),
    }
}

/// Uploads the files of a block, `block.json` last.
pub async fn upload(bucket: &Bucket, meta: &BlockMeta) -> BlockEntry {
    for (name, file) in &meta.files {
        let path = paths::block_file(&tenant(), meta.id, name);
        let bytes = Bytes::from(vec![b'x'; file.size as usize]);
        bucket.put(&path, bytes).await.unwrap();
    }
    let path = paths::block_file(&tenant(), meta.id, BLOCK_JSON);
    bucket.put(&path, meta.to_json().unwrap().into()).await.unwrap();
    BlockEntry::new(meta)
}

pub fn cut(partition: u32, window: i64, cut: u64) -> CutKey {
    CutKey { partition, window_end: START_MS - window * WINDOW_MS, cut }
}

/// Uploads a new block of a cut and returns the change that commits it.
pub async fn shipment(bucket: &Bucket, clock: &ManualClock, cut: CutKey) -> Change {
    let entry = upload(bucket, &meta(new_id(clock.now_ms()), cut)).await;
    Change::ship(cut, vec![entry])
}

/// Returns the sorted IDs of all blocks in the newest version, read with a cold cache.
pub async fn listed(bucket: &Bucket, clock: &Arc<ManualClock>) -> Vec<Ulid> {
    let fresh = catalog(bucket, clock);
    let snapshot = fresh.refresh(&tenant()).await.unwrap();
    let mut ids: Vec<Ulid> =
        snapshot.all_blocks().await.unwrap().into_iter().map(|b| b.id).collect();
    ids.sort();
    ids
}
