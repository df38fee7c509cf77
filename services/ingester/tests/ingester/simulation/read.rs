//! Reads all data as a querier would: selects from the heads, reads the blocks of the newest
//! catalog version, and merges both.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use tonic::Request;
use ulid::Ulid;
use varve_block::merge::merge_chunks;
use varve_block::{BlockEntry, BlockError, BlockFiles, BlockReader, EncodedChunk, EncodedSeries};
use varve_bucket::{Bucket, Catalog, paths};
use varve_ingester::Ingester;
use varve_model::{Labels, Matcher, TenantId, TimeRange};
use varve_store_rpc::frames::read_frame;
use varve_wire::v1::store_server::Store;
use varve_wire::{convert, v1};

use super::model::{Key, Value};

/// A snapshot of all stored data.
#[derive(Default)]
pub(crate) struct DataSnapshot {
    pub(crate) samples: BTreeMap<Key, Value>,
    /// The newest version of each tenant's catalog.
    pub(crate) versions: BTreeMap<usize, u64>,
    pub(crate) blocks: BTreeSet<Ulid>,
}

/// A cache of decoded blocks, each with a hash of its files.
#[derive(Default)]
pub(crate) struct BlockCache(BTreeMap<Ulid, (u64, Vec<EncodedSeries>)>);

fn all() -> Vec<Matcher> {
    vec![Matcher::equal("job", "sim")]
}

/// Reads all samples of all tenants.
pub(crate) async fn read(
    ingester: &Ingester,
    catalog: &Catalog,
    tenants: &[TenantId],
    block_cache: &mut BlockCache,
) -> Result<DataSnapshot, String> {
    let mut snapshot = DataSnapshot::default();
    for (number, tenant) in tenants.iter().enumerate() {
        // Read the heads first: samples that they release meanwhile are already in the catalog.
        let mut chunks: BTreeMap<Labels, Vec<EncodedChunk>> = BTreeMap::new();
        let released_at = head(ingester, tenant, &mut chunks).await?;
        let newest = catalog.refresh(tenant).await.map_err(|e| format!("catalog: {e}"))?;
        if newest.version() < released_at {
            let version = newest.version();
            return Err(format!("a head refers to version {released_at}, newest is {version}"));
        }
        snapshot.versions.insert(number, newest.version());
        let blocks = newest.all_blocks().await.map_err(|e| format!("leaves: {e}"))?;
        let mut cuts = BTreeSet::new();
        for entry in blocks {
            let meta = block_meta(catalog.bucket(), tenant, &entry).await?;
            if !cuts.insert((meta.partition, meta.range, meta.cut)) {
                return Err(format!("the cut of block {} is listed twice", entry.id));
            }
            snapshot.blocks.insert(entry.id);
            for series in block(catalog.bucket(), tenant, entry, block_cache).await? {
                chunks.entry(series.labels).or_default().extend(series.chunks);
            }
        }
        for (labels, chunks) in chunks {
            let merged = merge_chunks(&chunks, TimeRange::ALL);
            let (floats, histograms) = merged.map_err(|e| format!("{labels}: {e}"))?;
            let label = |name| labels.get(name).parse().map_err(|_| format!("{labels}: no {name}"));
            let (partition, series) = (label("partition")?, label("series")?);
            let floats = floats.times.iter().zip(&floats.values);
            let floats = floats.map(|(time, value)| (*time, Value::Float(value.to_bits())));
            let histograms = histograms.times.iter().zip(&histograms.values);
            let histograms = histograms.map(|(t, h)| (*t, Value::Histogram(h.sum.to_bits())));
            for (time, value) in floats.chain(histograms) {
                if snapshot.samples.insert((number, partition, series, time), value).is_some() {
                    return Err(format!("{labels}: two values at {time}"));
                }
            }
        }
    }
    Ok(snapshot)
}

async fn head(
    ingester: &Ingester,
    tenant: &TenantId,
    chunks: &mut BTreeMap<Labels, Vec<EncodedChunk>>,
) -> Result<u64, String> {
    let request = v1::SelectRequest {
        scope: Some(convert::scope(tenant, TimeRange::new(i64::MIN, i64::MAX))),
        matchers: convert::matchers(&all()),
        ..Default::default()
    };
    let frames = Store::select(ingester, Request::new(request)).await;
    let mut frames = frames.map_err(|e| format!("select: {e}"))?.into_inner();
    let mut released_at = 0;
    while let Some(frame) = frames.next().await {
        let frame = frame.map_err(|e| format!("select: {e}"))?;
        let part = read_frame(frame).map_err(|e| format!("frame: {e}"))?;
        released_at = part.released_at.max(released_at);
        for series in part.batch.to_series() {
            chunks.entry(series.labels).or_default().extend(series.chunks);
        }
    }
    Ok(released_at)
}

async fn block_meta(
    bucket: &Bucket,
    tenant: &TenantId,
    entry: &BlockEntry,
) -> Result<varve_block::BlockMeta, String> {
    let path = paths::block_file(tenant, entry.id, varve_block::BLOCK_JSON);
    let bytes = bucket.get(&path, 1 << 20).await.map_err(|e| format!("block: {e}"))?;
    varve_block::BlockMeta::from_json(&bytes).map_err(|e| format!("{path}: {e}"))
}

/// Returns the series of a block. Uses the cached result if the block's files are unchanged.
async fn block(
    bucket: &Bucket,
    tenant: &TenantId,
    entry: BlockEntry,
    block_cache: &mut BlockCache,
) -> Result<Vec<EncodedSeries>, String> {
    let id = entry.id;
    let mut files = BTreeMap::new();
    let mut hash = 0;
    for (name, file) in &entry.files {
        let path = paths::block_file(tenant, id, name);
        let bytes = bucket.get(&path, file.size).await.map_err(|e| format!("live file: {e}"))?;
        hash = xxhash_rust::xxh3::xxh3_64_with_seed(&bytes, hash);
        files.insert(name.clone(), bytes);
    }
    if let Some((same, series)) = block_cache.0.get(&id)
        && *same == hash
    {
        return Ok(series.clone());
    }
    let reader = BlockReader::new(entry, Arc::new(Files(files)));
    let batches = reader.select(all(), TimeRange::ALL).try_concat().await;
    let series: Vec<EncodedSeries> = batches.map_err(|e| format!("block {id}: {e}"))?;
    block_cache.0.insert(id, (hash, series.clone()));
    Ok(series)
}

/// The files of a block, as read from the bucket.
struct Files(BTreeMap<String, Bytes>);

#[async_trait]
impl BlockFiles for Files {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let bytes = self.0.get(file).cloned().unwrap_or_default();
        let range = range.start as usize..range.end as usize;
        if range.end > bytes.len() || range.start > range.end {
            return Err(BlockError::corrupt(file, format!("range {range:?} of {}", bytes.len())));
        }
        Ok(bytes.slice(range))
    }
}
