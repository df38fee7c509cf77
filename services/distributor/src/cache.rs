//! The cache of series references, the numeric IDs that ingesters assign to series. For a cached
//! series, the distributor neither parses nor sends labels.
//!
//! The key is the series' *fingerprint*, a 128-bit hash of its encoded labels. Each shard of the
//! cache has a young and an old map. Entries are inserted into the young map, and a hit in the old
//! map moves the entry to the young one. When the young map reaches half of the shard's capacity,
//! it replaces the old map. This evicts unused entries without maintaining an LRU list.
//!
//! Each entry records a hash of the tenant's limits, called the *generation*. An entry from a
//! different generation counts as a miss.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use parking_lot::Mutex;

/// Number of shards. Sharding the cache reduces lock contention between requests.
const SHARDS: usize = 16;
/// Size of one hash map slot: a key, an entry and a control byte.
const SLOT_BYTES: u64 = (size_of::<Key>() + size_of::<Entry>() + 1) as u64;

/// The cached routing information of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The reference that the partition's head assigned to the series.
    pub(crate) reference: u64,
    /// Fingerprint of the metadata that was last sent with the series, or 0 if there was none.
    pub(crate) metadata: u64,
    /// The series' partition. Series in partitions above 65,535 are not cached.
    pub(crate) partition: u16,
    /// The ID of the series' sender.
    pub(crate) sender: u16,
    /// The hash of the tenant's limits under which the series was validated. See
    /// `Limits::generation`.
    pub(crate) generation: u32,
}

impl Entry {
    /// Returns the cache entry for a series that relabeling drops. The entry has the reference 0,
    /// which no head assigns.
    pub(crate) fn dropped(sender: u16, generation: u32) -> Self {
        Self { reference: 0, metadata: 0, partition: 0, sender, generation }
    }

    pub(crate) fn is_dropped(&self) -> bool {
        self.reference == 0
    }
}

/// A cache key: a 128-bit fingerprint stored as two `u64`s. A `u128` would need 16-byte alignment,
/// which would increase the combined size of a key and its entry from 40 to 48 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    low: u64,
    high: u64,
}

impl Key {
    fn new(fingerprint: u128) -> Self {
        Self { low: fingerprint as u64, high: (fingerprint >> 64) as u64 }
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.low);
    }
}

/// A pass-through hasher, because fingerprints are already hashes.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for b in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*b);
        }
    }

    fn write_u64(&mut self, v: u64) {
        self.0 = v;
    }
}

type Map = HashMap<Key, Entry, BuildHasherDefault<IdentityHasher>>;

#[derive(Default)]
struct Shard {
    young: Map,
    old: Map,
}

/// The reference cache of a process.
pub(crate) struct ReferenceCache {
    shards: [Mutex<Shard>; SHARDS],
    /// Maximum number of entries in one map of a shard.
    capacity: usize,
}

impl ReferenceCache {
    /// Creates a cache that uses at most `bytes`. The calculation assumes that hash maps have a
    /// power-of-two number of slots and a maximum load factor of 7/8.
    pub(crate) fn new(bytes: u64) -> Self {
        let slots = bytes / SLOT_BYTES / SHARDS as u64 / 2;
        let slots = 1usize << slots.max(8).ilog2();
        let capacity = slots / 8 * 7;
        Self { shards: std::array::from_fn(|_| Mutex::default()), capacity }
    }

    pub(crate) fn get(&self, fingerprint: u128, generation: u32) -> Option<Entry> {
        let key = Key::new(fingerprint);
        let mut shard = self.shard(key).lock();
        if let Some(entry) = shard.young.get(&key) {
            return Some(*entry).filter(|e| e.generation == generation);
        }
        let entry = shard.old.remove(&key).filter(|e| e.generation == generation)?;
        shard.put(key, entry, self.capacity);
        Some(entry)
    }

    pub(crate) fn insert(&self, fingerprint: u128, entry: Entry) {
        let key = Key::new(fingerprint);
        self.shard(key).lock().put(key, entry, self.capacity);
    }

    pub(crate) fn remove(&self, fingerprint: u128) {
        let key = Key::new(fingerprint);
        let mut shard = self.shard(key).lock();
        shard.young.remove(&key);
        shard.old.remove(&key);
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        let len = |s: &Mutex<Shard>| {
            let shard = s.lock();
            shard.young.len() + shard.old.len()
        };
        self.shards.iter().map(len).sum()
    }

    fn shard(&self, key: Key) -> &Mutex<Shard> {
        // Use the high half, because the maps hash the low half.
        &self.shards[key.high as usize % SHARDS]
    }
}

impl Shard {
    fn put(&mut self, key: Key, entry: Entry, capacity: usize) {
        if self.young.len() >= capacity && !self.young.contains_key(&key) {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(reference: u64) -> Entry {
        Entry { reference, metadata: 0, partition: 0, sender: 0, generation: 1 }
    }

    #[test]
    fn entry_cached_under_different_limits_is_a_miss() {
        let cache = ReferenceCache::new(1 << 20);
        cache.insert(7, entry(1));
        assert_eq!(cache.get(7, 1), Some(entry(1)));
        assert_eq!(cache.get(7, 2), None);
        cache.remove(7);
        assert_eq!(cache.get(7, 1), None);
    }

    #[test]
    fn memory_is_bounded_and_hot_entries_survive() {
        let bytes = 1 << 20;
        let cache = ReferenceCache::new(bytes);
        let key = |i: u128| i.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        cache.insert(key(0), entry(0));
        for i in 1..200_000u64 {
            cache.insert(key(i.into()), entry(i));
            assert!(cache.get(key(0), 1).is_some(), "evicted after {i} other inserts");
        }
        let slots: usize =
            cache.shards.iter().map(|s| s.lock()).map(|s| slots(&s.young) + slots(&s.old)).sum();
        assert!(slots as u64 * SLOT_BYTES <= bytes, "{slots} slots");
        assert_eq!(cache.get(key(1), 1), None);
    }

    /// Repeated scrapes access all series cyclically, which is the worst case for evicting the
    /// oldest entry.
    #[test]
    fn cyclic_access_within_capacity_always_hits() {
        let cache = ReferenceCache::new(1 << 20);
        let key = |i: u128| i.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        // 256 MiB hold 1.8 million series. Allow 10 % for imbalance between shards.
        let series = 1_800_000 / 256 * 9 / 10;
        for i in 0..series {
            cache.insert(key(i), entry(1));
        }
        for round in 0..3 {
            for i in 0..series {
                assert!(cache.get(key(i), 1).is_some(), "series {i} in round {round}");
            }
        }
    }

    /// Returns the number of slots that a map has allocated.
    fn slots(map: &Map) -> usize {
        (map.capacity() * 8 / 7).next_power_of_two()
    }
}
