//! The cache of series references, the numeric IDs that ingesters assign to series. For a cached
//! series, the distributor neither parses nor sends labels.
//!
//! The key is the series' *fingerprint*, a 128-bit hash of its encoded labels. The cache grows and
//! shrinks with the number of active series: it evicts an entry only when the entry is idle. A full
//! cache rejects new entries. Scrapes repeat all series in a cycle, so evicting the least recently
//! used entry would make every lookup a miss.
//!
//! Each entry records a hash of the tenant's limits, called the *generation*. An entry from a
//! different generation counts as a miss.
//!
//! A hash lookup costs three CPU cache misses. However, senders repeat their series in the same
//! order, and each shard stores its slots in insertion order. The [`Lookups`] of a request
//! therefore try the slot after the previous hit first.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use hashbrown::HashTable;
use parking_lot::{Mutex, MutexGuard};
use prometheus::{IntCounter, IntGauge};

/// Number of shards. It keeps lock contention low, and each resize or sweep short.
const SHARDS: u32 = 256;
/// Maximum memory per series: a slot, and a five-byte bucket in an index that is at least 7/16 full.
const BYTES_PER_SERIES: u64 = size_of::<Slot>() as u64 + 12;
/// Time after which an unused entry is evicted, in seconds. It spans many scrapes, because a
/// distributor behind a load balancer receives only some of a series' samples.
const MAX_IDLE_SECONDS: u32 = 30 * 60;
/// Time after which an unused entry is evicted from a full shard, in seconds.
const MAX_IDLE_SECONDS_WHEN_FULL: u32 = 5 * 60;
/// Interval between the sweeps that evict a shard's idle entries, in seconds.
const SWEEP_INTERVAL_SECONDS: u32 = 60;
/// The value of [`Slot::used_at`] for a removed entry. The cache's clock starts at 1.
const REMOVED: u32 = 0;

/// The cached routing information of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed(4))]
pub(crate) struct Entry {
    /// The reference that the partition's head assigned to the series.
    pub(crate) reference: u64,
    /// The tag of the metadata that was last sent with the series, if any.
    pub(crate) metadata: MetadataTag,
    /// The highest level at which the progress of the series is sampled.
    pub(crate) rank: u8,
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
        Self { reference: 0, metadata: NO_METADATA, rank: 0, partition: 0, sender, generation }
    }

    pub(crate) fn is_dropped(&self) -> bool {
        self.reference == 0
    }
}

/// A short hash of the metadata of a series.
pub(crate) type MetadataTag = [u8; 3];
/// The tag of a series without metadata.
pub(crate) const NO_METADATA: MetadataTag = [0; 3];

/// Shortens a metadata fingerprint for [`Entry::metadata`]. The result is never [`NO_METADATA`].
pub(crate) fn metadata_tag(fingerprint: u64) -> MetadataTag {
    let [first, second, third, ..] = fingerprint.to_le_bytes();
    [first.max(1), second, third]
}

/// A fingerprint as two halves, because a `u128` would align a [`Slot`] to 16 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    /// The hash for the shard's index.
    low: u64,
    /// The hash that selects the shard.
    high: u64,
}

impl Key {
    fn new(fingerprint: u128) -> Self {
        Self { low: fingerprint as u64, high: (fingerprint >> 64) as u64 }
    }

    fn shard(self) -> usize {
        (self.high % u64::from(SHARDS)) as usize
    }
}

struct Slot {
    key: Key,
    entry: Entry,
    /// The time of the last use, or [`REMOVED`].
    used_at: u32,
}

/// One shard. The slots are stored densely, so the spare capacity of the hash table costs little.
#[derive(Default)]
struct Shard {
    slots: Vec<Slot>,
    /// The position of each slot.
    index: HashTable<u32>,
    next_sweep: u32,
}

/// The metrics that a reference cache updates.
#[derive(Clone)]
pub(crate) struct CacheMetrics {
    pub(crate) entries: IntGauge,
    pub(crate) rejections: IntCounter,
}

/// The reference cache of a process.
pub(crate) struct ReferenceCache {
    shards: Vec<Mutex<Shard>>,
    /// Maximum number of slots in one shard.
    max_slots: usize,
    created: Instant,
    /// The cache's clock, in seconds.
    now: AtomicU32,
    metrics: CacheMetrics,
}

impl ReferenceCache {
    /// Creates an empty cache that grows up to `bytes`.
    pub(crate) fn new(bytes: u64, now: Instant, metrics: CacheMetrics) -> Self {
        let max_slots = (bytes / BYTES_PER_SERIES / u64::from(SHARDS)).min(u32::MAX.into());
        // Stagger the sweeps, so that one request does not perform all of them.
        let shard = |n| Shard { next_sweep: n % SWEEP_INTERVAL_SECONDS, ..Shard::default() };
        Self {
            shards: (0..SHARDS).map(shard).map(Mutex::new).collect(),
            max_slots: max_slots as usize,
            created: now,
            now: AtomicU32::new(1),
            metrics,
        }
    }

    /// Returns the allocated memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        let bytes = |shard: &Mutex<Shard>| {
            let shard = shard.lock();
            shard.slots.capacity() * size_of::<Slot>() + shard.index.allocation_size()
        };
        self.shards.iter().map(bytes).sum()
    }

    /// Advances the cache's clock, which determines when entries are idle.
    pub(crate) fn set_time(&self, now: Instant) {
        let seconds = now.saturating_duration_since(self.created).as_secs() + 1;
        self.now.fetch_max(u32::try_from(seconds).unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// Starts the lookups of one request, which return only entries of `generation`.
    pub(crate) fn lookups(&self, generation: u32) -> Lookups<'_> {
        Lookups { cache: self, generation, next: [u32::MAX; SHARDS as usize] }
    }

    /// Adds or replaces an entry. A new entry is rejected if the cache is full.
    pub(crate) fn insert(&self, fingerprint: u128, entry: Entry) {
        let key = Key::new(fingerprint);
        let (mut shard, used_at) = self.lock(key);
        let slot = Slot { key, entry, used_at };
        if let Some(existing) = shard.find(key) {
            *existing = slot;
        } else if shard.slots.len() < self.max_slots {
            shard.push(slot, self.max_slots);
            self.metrics.entries.inc();
        } else {
            self.metrics.rejections.inc();
        }
    }

    /// Removes an entry. The next sweep frees its slot, unless the series is inserted again.
    pub(crate) fn remove(&self, fingerprint: u128) {
        let key = Key::new(fingerprint);
        if let Some(slot) = self.lock(key).0.find(key) {
            slot.used_at = REMOVED;
        }
    }

    /// Locks a key's shard and sweeps it if a sweep is due. Also returns the time.
    fn lock(&self, key: Key) -> (MutexGuard<'_, Shard>, u32) {
        let mut shard = self.shards[key.shard()].lock();
        let now = self.now.load(Ordering::Relaxed);
        if now >= shard.next_sweep {
            let evicted = shard.sweep(now, self.max_slots);
            self.metrics.entries.sub(i64::try_from(evicted).unwrap_or(i64::MAX));
        }
        (shard, now)
    }
}

/// The cache lookups of one request.
pub(crate) struct Lookups<'a> {
    cache: &'a ReferenceCache,
    generation: u32,
    /// For each shard, the position after the slot that was found last.
    next: [u32; SHARDS as usize],
}

impl Lookups<'_> {
    /// Returns the entry of a series, and marks it as used.
    pub(crate) fn get(&mut self, fingerprint: u128) -> Option<Entry> {
        let key = Key::new(fingerprint);
        let (mut shard, now) = self.cache.lock(key);
        let next = &mut self.next[key.shard()];
        let is_next = shard.slots.get(*next as usize).is_some_and(|slot| slot.key == key);
        let position = if is_next { *next } else { shard.position(key)? };
        *next = position + 1;
        let slot = &mut shard.slots[position as usize];
        if slot.used_at == REMOVED || slot.entry.generation != self.generation {
            return None;
        }
        slot.used_at = now;
        Some(slot.entry)
    }
}

impl Shard {
    fn position(&self, key: Key) -> Option<u32> {
        self.index.find(key.low, |at| self.slots[*at as usize].key == key).copied()
    }

    fn find(&mut self, key: Key) -> Option<&mut Slot> {
        let position = self.position(key)?;
        self.slots.get_mut(position as usize)
    }

    fn push(&mut self, slot: Slot, max_slots: usize) {
        let len = self.slots.len();
        if len == self.slots.capacity() {
            // Doubling would leave up to half of the memory unused.
            self.slots.reserve_exact((len / 8 + 4).min(max_slots - len));
        }
        self.slots.push(slot);
        if self.index.len() < self.index.capacity() {
            self.add_to_index(len);
        } else {
            self.rebuild_index();
        }
    }

    /// Evicts the idle and removed entries, frees their memory, and returns their number.
    fn sweep(&mut self, now: u32, max_slots: usize) -> usize {
        let overdue = (now - self.next_sweep) % SWEEP_INTERVAL_SECONDS;
        self.next_sweep = (now - overdue).saturating_add(SWEEP_INTERVAL_SECONDS);
        let len = self.slots.len();
        let max_idle = if len < max_slots { MAX_IDLE_SECONDS } else { MAX_IDLE_SECONDS_WHEN_FULL };
        let idle_until = now.saturating_sub(max_idle).max(REMOVED + 1);
        self.slots.retain(|slot| slot.used_at >= idle_until);
        let kept = self.slots.len();
        if kept < len {
            if self.slots.capacity() > kept + kept / 4 {
                self.slots.shrink_to_fit();
            }
            self.rebuild_index();
        }
        len - kept
    }

    /// Builds an index for the current slots. Unlike a resize, this reads the slots sequentially.
    fn rebuild_index(&mut self) {
        self.index = HashTable::with_capacity(self.slots.len());
        (0..self.slots.len()).for_each(|position| self.add_to_index(position));
    }

    fn add_to_index(&mut self, position: usize) {
        let hash = |at: &u32| self.slots[*at as usize].key.low;
        self.index.insert_unique(hash(&(position as u32)), position as u32, hash);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn cache(bytes: u64) -> ReferenceCache {
        let entries = IntGauge::new("entries", "help").unwrap();
        let rejections = IntCounter::new("rejections", "help").unwrap();
        ReferenceCache::new(bytes, Instant::now(), CacheMetrics { entries, rejections })
    }

    fn entry(reference: u64) -> Entry {
        Entry { reference, ..Entry::dropped(0, 1) }
    }

    /// Looks up `series` at `minute`, inserts the missing ones, and returns the number of hits.
    fn scrape(cache: &ReferenceCache, minute: u64, series: impl Iterator<Item = u64>) -> usize {
        cache.set_time(cache.created + Duration::from_secs(60 * minute));
        let mut lookups = cache.lookups(1);
        let is_hit = |n: &u64| {
            let fingerprint = xxhash_rust::xxh3::xxh3_128(&n.to_le_bytes());
            let found = lookups.get(fingerprint);
            match found {
                Some(found) => assert_eq!(found, entry(*n)),
                None => cache.insert(fingerprint, entry(*n)),
            }
            found.is_some()
        };
        series.filter(is_hit).count()
    }

    #[test]
    fn removed_entry_and_entry_cached_under_different_limits_are_misses() {
        let cache = cache(1 << 20);
        cache.insert(7, entry(1));
        assert_eq!(cache.lookups(1).get(7), Some(entry(1)));
        assert_eq!(cache.lookups(2).get(7), None);
        cache.remove(7);
        assert_eq!(cache.lookups(1).get(7), None);
        cache.insert(7, entry(2));
        assert_eq!(cache.lookups(1).get(7), Some(entry(2)));
    }

    #[test]
    fn series_are_found_in_any_order() {
        let cache = cache(1 << 30);
        scrape(&cache, 0, 0..5_000);
        assert_eq!(scrape(&cache, 0, (0..5_000).rev()), 5_000);
        assert_eq!(scrape(&cache, 0, (0..10_000).step_by(2)), 2_500);
    }

    #[test]
    fn memory_follows_the_number_of_active_series() {
        let cache = cache(1 << 30);
        scrape(&cache, 0, 0..50_000);
        assert_eq!(scrape(&cache, 20, 0..50_000), 50_000);
        assert!(cache.memory() < 50_000 * 58, "{}", cache.memory());
        for minute in [40, 60] {
            assert_eq!(scrape(&cache, minute, 0..10_000), 10_000);
        }
        assert_eq!(cache.metrics.entries.get(), 10_000);
        assert!(cache.memory() < 10_000 * 58, "{}", cache.memory());
    }

    #[test]
    fn full_cache_keeps_its_active_series_and_replaces_idle_ones() {
        let cache = cache(1 << 20);
        let capacity = cache.max_slots * cache.shards.len();
        assert!(capacity > 19_000, "{capacity}");
        scrape(&cache, 0, 0..40_000);
        assert_eq!(cache.metrics.rejections.get(), 40_000 - capacity as u64);
        assert_eq!(scrape(&cache, 1, 0..40_000), capacity);
        assert!(cache.memory() <= 1 << 20, "{}", cache.memory());
        // All pods are replaced.
        scrape(&cache, 7, 40_000..45_000);
        assert_eq!(scrape(&cache, 8, 40_000..45_000), 5_000);
    }
}
