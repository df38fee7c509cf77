//! A cache of decoded timestamp sequences (*vectors*), used when merging many series. Series that
//! are scraped together share a vector, so the same few vectors are needed repeatedly.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use foldhash::fast::RandomState;

use crate::{EncodedChunk, Result, chunk};

/// The maximum number of cached timestamp vectors. At one vector per two hours, this covers several
/// months.
const MAX_CACHED_VECTORS: usize = 1 << 11;
/// The maximum total number of cached timestamps (2 MiB).
const MAX_CACHED_TIMES: usize = 1 << 18;
/// The maximum length of a cached vector, which is the maximum length of a row.
const MAX_VECTOR_LEN: usize = 1 << 16;

/// A cache of recently used timestamp vectors.
#[derive(Default)]
pub(super) struct TimesCache {
    /// The entries, keyed by the address and length of the encoded bytes.
    entries: HashMap<(usize, usize), CacheEntry, RandomState>,
    /// The total number of cached timestamps.
    times: usize,
}

/// A cache entry with the encoded bytes and decoded timestamps of a vector. The entry is `None`
/// until the vector is used a second time.
///
/// The cache key is the address of the encoded bytes. Holding the bytes prevents another vector
/// from being allocated at that address.
type CacheEntry = Option<(Bytes, Vec<i64>)>;

impl TimesCache {
    /// Appends the timestamps of a chunk's samples to `out`.
    pub(super) fn append(&mut self, chunk: &EncodedChunk, out: &mut Vec<i64>) -> Result<()> {
        let (old_len, count) = (out.len(), chunk.count as usize);
        match self.find(&chunk.times)? {
            Some(times) if times.len() > count => {
                let end = times.partition_point(|t| *t <= chunk.max_time);
                let start = times[..end].partition_point(|t| *t < chunk.min_time);
                match chunk.time_mask.is_empty() {
                    true => out.extend_from_slice(&times[start..end]),
                    false => chunk.apply_mask(&times[start..end], out),
                }
            }
            Some(times) => out.extend_from_slice(times),
            None => return chunk.decode_times(out),
        }
        chunk.check_len("times", out.len() - old_len)
    }

    /// Returns the decoded vector if it has been used before and is small enough to cache.
    fn find(&mut self, vector: &Bytes) -> Result<Option<&[i64]>> {
        if self.entries.len() >= MAX_CACHED_VECTORS || self.times >= MAX_CACHED_TIMES {
            *self = Self::default();
        }
        let decoded = match self.entries.entry((vector.as_ptr().addr(), vector.len())) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(new) => {
                new.insert(None);
                return Ok(None);
            }
        };
        if decoded.is_none() {
            let mut times = Vec::new();
            chunk::decode_increasing_times(vector, &mut times)?;
            if times.len() > MAX_VECTOR_LEN {
                return Ok(None);
            }
            self.times += times.len();
            *decoded = Some((vector.clone(), times));
        }
        Ok(decoded.as_ref().map(|(_, times)| &times[..]))
    }
}
