//! A cache of decoded timestamp sequences (*vectors*), used when merging many series. Series that
//! are scraped together have equal vectors, even if they are in different partitions.

use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashTable};
use varve_model::TimeRange;

use crate::{ChunkRef, Result};

/// The size in bytes at which the cache is cleared.
const MAX_CACHE_BYTES: usize = 3 << 20;
/// The number of chunks that bypass a new cache. Many mergers process only one series.
const UNCACHED_CHUNKS: usize = 8;

/// A cache of the needed parts of recently used timestamp vectors.
#[derive(Default)]
pub(super) struct TimesCache {
    entries: HashTable<Entry>,
    hasher: DefaultHashBuilder,
    encoded: Vec<u8>,
    decoded: Vec<i64>,
    chunks: usize,
}

#[derive(Clone)]
struct Entry {
    hash: u64,
    /// The chunk's first and last timestamps, and the bounds of the needed range.
    bounds: [i64; 4],
    encoded: Range<usize>,
    decoded: Range<usize>,
    /// The number of the chunk's timestamps before the needed range.
    skipped: usize,
    /// The number of all timestamps of the chunk.
    count: usize,
}

impl TimesCache {
    /// Appends consecutive timestamps of a chunk to `out`, including all that are in `range`. Returns
    /// the number of the chunk's samples that precede them.
    #[inline]
    pub(super) fn append(
        &mut self,
        chunk: &ChunkRef<'_>,
        range: TimeRange,
        out: &mut Vec<i64>,
    ) -> Result<usize> {
        if range.contains(chunk.max_time) && range.start == chunk.max_time - 1 && chunk.count > 0 {
            out.push(chunk.max_time);
            return Ok(chunk.count as usize - 1);
        }
        self.chunks += 1;
        if self.chunks <= UNCACHED_CHUNKS {
            return chunk.decode_times(out).map(|()| 0);
        }
        if !chunk.time_mask.is_empty() {
            let (entry, old_len) = (self.entry(chunk, TimeRange::ALL)?, out.len());
            chunk.apply_mask(&self.decoded[entry.decoded], out);
            return chunk.check_len("times", out.len() - old_len).map(|()| 0);
        }
        let entry = self.entry(chunk, range)?;
        out.extend_from_slice(&self.decoded[entry.decoded]);
        chunk.check_len("times", entry.count).map(|()| entry.skipped)
    }

    /// Returns the entry for the timestamps in `range`, which ignores the chunk's time mask.
    #[inline]
    fn entry(&mut self, chunk: &ChunkRef<'_>, range: TimeRange) -> Result<Entry> {
        let bounds = [chunk.min_time, chunk.max_time, range.start, range.end];
        let hash = self.hasher.hash_one((chunk.min_time, chunk.max_time, range.start, chunk.times));
        let is_equal = |entry: &Entry| {
            entry.bounds == bounds && self.encoded[entry.encoded.clone()] == *chunk.times
        };
        if let Some(entry) = self.entries.find(hash, is_equal) {
            return Ok(entry.clone());
        }
        let buffers = self.encoded.len() + size_of_val(&*self.decoded);
        if buffers + self.entries.len() * size_of::<Entry>() >= MAX_CACHE_BYTES {
            self.entries.clear();
            self.encoded.clear();
            self.decoded.clear();
        }
        let first = self.decoded.len();
        chunk.decode_all_times(&mut self.decoded)?;
        let times = &self.decoded[first..];
        let (count, end) = (times.len(), times.partition_point(|t| *t <= range.end));
        // A sample at the excluded start is kept, so that `TimeRange::ALL` keeps every timestamp.
        let skipped = times[..end].partition_point(|t| *t < range.start);
        self.decoded.truncate(first + end);
        self.decoded.drain(first..first + skipped);
        let encoded = self.encoded.len()..self.encoded.len() + chunk.times.len();
        self.encoded.extend_from_slice(chunk.times);
        let entry =
            Entry { hash, bounds, encoded, decoded: first..self.decoded.len(), skipped, count };
        Ok(self.entries.insert_unique(hash, entry, |entry| entry.hash).get().clone())
    }
}
