//! A thread-local, set-associative cache of decoded timestamp columns.
//!
//! The series of a scrape target share their timestamps, and adjacent series in a block come from
//! only a few targets. A query therefore decodes the same timestamp columns many times. The cache
//! key is the encoded column, so identical columns from different blocks share an entry.

use std::cell::RefCell;

use xxhash_rust::xxh3::xxh3_64;

use super::{ChunkError, decode_times};

/// The number of cache sets.
const SETS: usize = 64;
/// The number of entries per cache set. An entry for two hours of 15 s scrapes takes 4 KiB.
const WAYS: usize = 4;
/// The maximum number of timestamps in a cached column.
const MAX_CACHED_LEN: usize = 1024;

#[derive(Default)]
struct Slot {
    encoded: Vec<u8>,
    /// The decoded timestamps, which are strictly increasing.
    times: Vec<i64>,
}

/// The cache entries whose hashes have the same low bits.
#[derive(Default)]
struct Set {
    hashes: [u64; WAYS],
    slots: [Slot; WAYS],
    /// The index of the next entry to evict.
    next: usize,
}

thread_local! {
    static CACHE: RefCell<Vec<Set>> = const { RefCell::new(Vec::new()) };
}

/// Decodes a timestamp column like [`decode_times`] and checks that it is strictly increasing. On
/// error, `out` may contain partial output.
///
/// A column that this thread has recently decoded twice is copied from a cache. The cache holds 256
/// columns of at most 1,024 samples each.
pub fn decode_increasing_times(bytes: &[u8], out: &mut Vec<i64>) -> Result<(), ChunkError> {
    CACHE.with_borrow_mut(|sets| {
        if sets.is_empty() {
            sets.resize_with(SETS, Set::default);
        }
        let hash = xxh3_64(bytes);
        let set = &mut sets[hash as usize % SETS];
        let way = set.hashes.iter().position(|candidate| *candidate == hash);
        if let Some(slot) = way.map(|at| &set.slots[at])
            && slot.encoded == bytes
            && !bytes.is_empty()
        {
            out.extend_from_slice(&slot.times);
            return Ok(());
        }
        let start = out.len();
        decode_times(bytes, out)?;
        let times = &out[start..];
        if !is_increasing_fast(times)
            && let Some([after, time]) = times.array_windows().find(|[a, b]| a >= b)
        {
            return Err(ChunkError::Order { time: *time, after: *after });
        }
        match way {
            Some(at)
                if times.len() <= MAX_CACHED_LEN
                    && bytes.len() <= MAX_CACHED_LEN * size_of::<i64>() =>
            {
                let Slot { encoded, times: cached } = &mut set.slots[at];
                encoded.clear();
                encoded.extend_from_slice(bytes);
                cached.clear();
                cached.extend_from_slice(times);
            }
            Some(_) => {}
            // On the first use of a column, record only its hash, because most columns are never
            // seen again.
            None => {
                set.hashes[set.next] = hash;
                set.slots[set.next].encoded.clear();
                set.next = (set.next + 1) % WAYS;
            }
        }
        Ok(())
    })
}

/// Returns whether the timestamps are non-negative and strictly increasing, without a branch per
/// element.
fn is_increasing_fast(times: &[i64]) -> bool {
    let pairs = times.iter().zip(times.get(1..).unwrap_or_default());
    pairs.fold(0, |signs, (a, b)| signs | a | b | b.wrapping_sub(*a).wrapping_sub(1)) >= 0
}
