//! Reads and caches *vectors*: integer sequences that are stored once and referenced by many rows.
//!
//! `timestamps.parquet` holds vectors of timestamps. In a rollup block, `vectors.parquet` holds
//! vectors of window numbers, sample counts and sample ages.

use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use futures::lock::Mutex;
use futures::stream::TryStreamExt;
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use varve_runtime::memory::Lease;

use super::budget::try_reserve;
use super::column::{Blobs, ints};
use super::pages;
use super::row_selection::group_selections;
use super::sample_table::LocatedRow;
use super::samples::ChunkReader;
use super::source::{Source, batches, from_parquet};
use crate::schema::{INLINE, SAMPLES, TIMESTAMPS};
use crate::{BlockError, Result};

/// The number of rows per decoded batch.
const BATCH_ROWS: usize = 1024;
/// The maximum size in bytes of one vector cache: about 1 MiB for each day of a week block.
const MAX_CACHE_BYTES: usize = 8 << 20;

/// The minimum number of rows for which a whole range of vectors is read.
const MIN_RANGE_ROWS: usize = 256;
/// The maximum length of such a range per row.
const MAX_VECTORS_PER_ROW: usize = 4;
/// The maximum size of such a range in bytes, estimated from the average size of a vector.
const MAX_RANGE_BYTES: u64 = 2 << 20;

/// A map from vector ID to the vector's number of elements and its encoded bytes.
pub(super) type VectorsById = HashMap<i32, (u32, Bytes), RandomState>;

/// A size-limited cache of vectors.
pub(super) struct VectorCache {
    by_id: VectorsById,
    lease: Lease,
}

/// The timestamp sequences from `timestamps.parquet` that one read needs.
#[derive(Default)]
pub(super) struct SharedVectors(VectorsById);

impl SharedVectors {
    /// Returns encoded vector `id`, after checking that it has at least `end` timestamps.
    pub(super) fn times(&self, id: i32, end: u64) -> Result<&Bytes> {
        let missing = || BlockError::corrupt(TIMESTAMPS, format!("vector {id} is missing"));
        let (len, bytes) = self.0.get(&id).ok_or_else(missing)?;
        if end > u64::from(*len) {
            let detail = format!("row needs {end} timestamps, but vector {id} has {len}");
            return Err(BlockError::corrupt(SAMPLES, detail));
        }
        Ok(bytes)
    }
}

/// The vectors of a read whose chunks are copied immediately.
pub(super) enum BorrowedVectors {
    Some(SharedVectors),
    /// All vectors with IDs in a range, which are looked up without hashing or reference counting.
    Range(RangeInclusive<i32>, pages::Values),
}

impl BorrowedVectors {
    /// Returns an encoded vector. Decoding fails if it has fewer than `end` timestamps.
    #[inline]
    pub(super) fn times(&self, id: i32, end: u64) -> Result<&[u8]> {
        Ok(match self {
            Self::Some(vectors) => vectors.times(id, end)?,
            Self::Range(ids, values) => values.slice((id - ids.start()) as usize),
        })
    }
}

impl ChunkReader {
    /// Reads the shared timestamps of `rows`. Many rows use the cached pages of the file directly.
    pub(super) async fn vectors_of(&self, rows: &[LocatedRow]) -> Result<BorrowedVectors> {
        let ids: Vec<i32> = rows.iter().map(|r| r.row.ts_id).filter(|id| *id != INLINE).collect();
        if let Some((&first, &last)) = ids.iter().min().zip(ids.iter().max())
            && let Some(source) =
                self.timestamps.as_ref().filter(|source| source.page_cache.is_some())
            && first >= 0
            && ids.len() >= MIN_RANGE_ROWS.max((last - first) as usize / MAX_VECTORS_PER_ROW)
            && vector_bytes(source).saturating_mul((last - first) as u64) <= MAX_RANGE_BYTES
        {
            let range = first as u64..last as u64 + 1;
            let [values] =
                pages::read(source, [Some("times")], std::slice::from_ref(&range)).await?;
            return Ok(BorrowedVectors::Range(first..=last, values));
        }
        self.shared(ids.into_iter()).await.map(BorrowedVectors::Some)
    }

    /// Reads the shared timestamp vectors with the given IDs from `timestamps.parquet`. Skips the
    /// ID [`INLINE`], which marks a row that stores its own timestamps.
    pub(super) async fn shared(&self, ids: impl Iterator<Item = i32>) -> Result<SharedVectors> {
        let mut shared_ids: Vec<i32> = ids.filter(|id| *id != INLINE).collect();
        shared_ids.sort_unstable();
        shared_ids.dedup();
        if shared_ids.is_empty() {
            return Ok(SharedVectors::default());
        }
        let missing = || BlockError::corrupt(TIMESTAMPS, "file is missing");
        let source = self.timestamps.as_ref().ok_or_else(missing)?;
        Ok(SharedVectors(VectorCache::read(&self.vectors, source, shared_ids).await?))
    }
}

impl VectorCache {
    pub(super) fn new(lease: Lease) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self { by_id: VectorsById::default(), lease }))
    }
    /// Returns the vectors with the given IDs, fetching uncached vectors.
    pub(super) async fn read(
        all: &Mutex<Self>,
        source: &Source,
        ids: Vec<i32>,
    ) -> Result<VectorsById> {
        let mut vectors = VectorsById::with_capacity_and_hasher(ids.len(), RandomState::default());
        let mut missing = Vec::new();
        let cache = all.lock().await;
        for id in ids {
            match cache.by_id.get(&id) {
                Some(vector) => drop(vectors.insert(id, vector.clone())),
                None => missing.push(id),
            }
        }
        drop(cache);
        if missing.is_empty() {
            return Ok(vectors);
        }
        let fetched = read_vectors(source, &missing).await?;
        let mut cache = all.lock().await;
        for (id, (count, bytes)) in &fetched {
            // Copy the bytes so that the cache does not retain the whole page.
            let bytes = Bytes::copy_from_slice(bytes);
            let size = bytes.len() + size_of::<(i32, (u32, Bytes))>();
            if cache.lease.bytes() as usize + size > MAX_CACHE_BYTES {
                cache.by_id = VectorsById::default();
                cache.lease.set(0);
            }
            if try_reserve(&cache.lease, size) {
                cache.by_id.insert(*id, (*count, bytes.clone()));
            }
            vectors.insert(*id, (*count, bytes));
        }
        Ok(vectors)
    }
}

/// Returns the average uncompressed size of a vector, in bytes.
fn vector_bytes(source: &Source) -> u64 {
    let groups = source.metadata.metadata().row_groups().iter();
    let sizes = groups.map(|group| u64::try_from(group.total_byte_size()).unwrap_or(0));
    sizes.fold(0, u64::saturating_add) / source.rows().max(1)
}

/// Reads vectors from `source`, which is either `timestamps.parquet` or `vectors.parquet`.
async fn read_vectors(source: &Source, ids: &[i32]) -> Result<VectorsById> {
    let file = source.name;
    let bad = |id: &i32| BlockError::corrupt(file, format!("vector {id} does not exist"));
    let ranges: Vec<Range<u64>> = ids
        .iter()
        .map(|id| u64::try_from(*id).map(|id| id..id + 1).map_err(|_| bad(id)))
        .collect::<Result<_>>()?;
    let selections = group_selections(source, &ranges)?;
    let stream =
        ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), source.metadata.clone())
            .with_batch_size(BATCH_ROWS)
            .with_row_group_selections(selections)
            .build()
            .map_err(|e| from_parquet(file, e))?;
    let mut stream = batches(file, stream);
    let mut out = VectorsById::default();
    while let Some(batch) = stream.try_next().await? {
        let id = ints(file, &batch, "id")?;
        let count = ints(file, &batch, "count")?;
        let times = Blobs::new(file, &batch, "times")?;
        for i in 0..id.len() {
            let count = u32::try_from(count[i])
                .map_err(|_| BlockError::corrupt(file, "vector has a negative length"))?;
            out.insert(id[i], (count, times.get(i)));
        }
    }
    Ok(out)
}
