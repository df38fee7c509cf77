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
//! A lookup costs three CPU cache misses. Series are therefore looked up in groups, whose misses
//! overlap. A lock per series would prevent that, so all shards share one lock, which is taken once
//! per group.

use std::hint::black_box;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use hashbrown::HashTable;
use parking_lot::RwLock;
use prometheus::{IntCounter, IntGauge};
use varve_wire::remote_write::GROUP_SERIES;

/// Number of shards. It keeps each resize or sweep short.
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

#[repr(C)]
struct Slot {
    key: Key,
    entry: Entry,
    /// The time of the last use, or [`REMOVED`]. Lookups update it under the shared lock.
    used_at: AtomicU32,
}

/// One shard. The slots are stored densely, so the spare capacity of the hash table costs little.
#[derive(Default)]
struct Shard {
    slots: Vec<Slot>,
    /// The position of each slot.
    index: HashTable<u32>,
}

/// The metrics that a reference cache updates.
#[derive(Clone)]
pub(crate) struct CacheMetrics {
    pub(crate) entries: IntGauge,
    pub(crate) rejections: IntCounter,
}

/// The reference cache of a process.
pub(crate) struct ReferenceCache {
    shards: RwLock<Vec<Shard>>,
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
        Self {
            shards: RwLock::new((0..SHARDS).map(|_| Shard::default()).collect()),
            max_slots: max_slots as usize,
            created: now,
            now: AtomicU32::new(1),
            metrics,
        }
    }

    /// Returns the allocated memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        let bytes = |shard: &Shard| {
            shard.slots.capacity() * size_of::<Slot>() + shard.index.allocation_size()
        };
        self.shards.read().iter().map(bytes).sum()
    }

    /// Advances the cache's clock, and evicts the idle entries of the shards that are due.
    pub(crate) fn set_time(&self, now: Instant) {
        let seconds = now.saturating_duration_since(self.created).as_secs() + 1;
        let now = u32::try_from(seconds).unwrap_or(u32::MAX);
        let before = self.now.fetch_max(now, Ordering::Relaxed);
        if now <= before {
            return;
        }
        // Stagger the sweeps, so that one request does not perform all of them.
        let round = |time: u32, shard: u32| time.saturating_add(shard) / SWEEP_INTERVAL_SECONDS;
        for shard in (0..SHARDS).filter(|shard| round(now, *shard) > round(before, *shard)) {
            let evicted = self.shards.write()[shard as usize].sweep(now, self.max_slots);
            self.metrics.entries.sub(i64::try_from(evicted).unwrap_or(i64::MAX));
        }
    }

    /// Returns the entries of `generation` for the first [`GROUP_SERIES`] fingerprints, and marks
    /// them as used.
    pub(crate) fn get_group(
        &self,
        fingerprints: impl Iterator<Item = u128> + Clone,
        generation: u32,
    ) -> [Option<Entry>; GROUP_SERIES] {
        let (keys, now) = (fingerprints.map(Key::new), self.now.load(Ordering::Relaxed));
        let mut entries = [None; GROUP_SERIES];
        let shards = self.shards.read();
        prefetch(&shards, keys.clone());
        for (key, entry) in keys.zip(&mut entries) {
            let shard = &shards[key.shard()];
            if let Some(slot) = shard.position(key).map(|position| &shard.slots[position])
                && slot.used_at.load(Ordering::Relaxed) != REMOVED
                && slot.entry.generation == generation
            {
                slot.used_at.store(now, Ordering::Relaxed);
                *entry = Some(slot.entry);
            }
        }
        entries
    }

    /// Adds or replaces entries, by fingerprint. A new entry is rejected if the cache is full.
    pub(crate) fn insert(&self, entries: &[(u128, Entry)]) {
        for group in entries.chunks(GROUP_SERIES) {
            if self.rejects_all(group.iter().map(|(fingerprint, _)| Key::new(*fingerprint))) {
                self.metrics.rejections.inc_by(group.len() as u64);
                continue;
            }
            let (now, mut added, mut rejected) = (self.now.load(Ordering::Relaxed), 0, 0);
            let mut shards = self.shards.write();
            for &(fingerprint, entry) in group {
                let key = Key::new(fingerprint);
                let (shard, slot) =
                    (&mut shards[key.shard()], Slot { key, entry, used_at: now.into() });
                if let Some(position) = shard.position(key) {
                    shard.slots[position] = slot;
                } else if shard.slots.len() < self.max_slots {
                    shard.push(slot, self.max_slots);
                    added += 1;
                } else {
                    rejected += 1;
                }
            }
            self.metrics.entries.add(added);
            self.metrics.rejections.inc_by(rejected);
        }
    }

    /// Returns whether none of the keys has a slot or space for one, and prefetches their buckets.
    /// A full cache rejects the same series in every scrape, which must not block lookups.
    fn rejects_all(&self, mut keys: impl Iterator<Item = Key> + Clone) -> bool {
        let shards = self.shards.read();
        prefetch(&shards, keys.clone());
        keys.all(|key| {
            let shard = &shards[key.shard()];
            shard.slots.len() >= self.max_slots && shard.position(key).is_none()
        })
    }

    /// Removes entries. The next sweep frees their slots, unless the series are inserted again.
    pub(crate) fn remove(&self, fingerprints: &[u128]) {
        for group in fingerprints.chunks(GROUP_SERIES) {
            // A concurrent lookup would mark the entry as used again.
            let shards = self.shards.write();
            for key in group.iter().copied().map(Key::new) {
                let shard = &shards[key.shard()];
                if let Some(position) = shard.position(key) {
                    shard.slots[position].used_at.store(REMOVED, Ordering::Relaxed);
                }
            }
        }
    }
}

/// Loads the index buckets of a group of keys into the CPU cache, and then their most likely slots.
/// The loads of each loop are independent, so the CPU waits for all of them at once.
fn prefetch(shards: &[Shard], keys: impl Iterator<Item = Key>) {
    let mut slots = [None; GROUP_SERIES];
    for (key, slot) in keys.zip(&mut slots) {
        let shard = &shards[key.shard()];
        *slot = shard.index.find(key.low, |_| true).and_then(|at| shard.slots.get(*at as usize));
    }
    for slot in slots.into_iter().flatten() {
        // A slot can span two cache lines.
        black_box((slot.key.low, slot.used_at.load(Ordering::Relaxed)));
    }
}

impl Shard {
    fn position(&self, key: Key) -> Option<usize> {
        self.index.find(key.low, |at| self.slots[*at as usize].key == key).map(|at| *at as usize)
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
        let len = self.slots.len();
        let max_idle = if len < max_slots { MAX_IDLE_SECONDS } else { MAX_IDLE_SECONDS_WHEN_FULL };
        let idle_until = now.saturating_sub(max_idle).max(REMOVED + 1);
        self.slots.retain(|slot| slot.used_at.load(Ordering::Relaxed) >= idle_until);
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
        let fingerprint = |n: &u64| xxhash_rust::xxh3::xxh3_128(&n.to_le_bytes());
        let (mut hits, mut missing) = (0, Vec::new());
        for group in Vec::from_iter(series).chunks(GROUP_SERIES) {
            for (n, found) in group.iter().zip(cache.get_group(group.iter().map(fingerprint), 1)) {
                match found {
                    Some(found) => assert_eq!(found, entry(*n)),
                    None => missing.push((fingerprint(n), entry(*n))),
                }
                hits += usize::from(found.is_some());
            }
        }
        cache.insert(&missing);
        hits
    }

    #[test]
    fn removed_entry_and_entry_cached_under_different_limits_are_misses() {
        let cache = cache(1 << 20);
        let get = |generation| cache.get_group([7].into_iter(), generation)[0];
        cache.insert(&[(7, entry(1))]);
        assert_eq!(get(1), Some(entry(1)));
        assert_eq!(get(2), None);
        cache.remove(&[7]);
        assert_eq!(get(1), None);
        cache.insert(&[(7, entry(2))]);
        assert_eq!(get(1), Some(entry(2)));
    }

    #[test]
    fn sweeps_of_all_shards_are_spread_over_the_interval() {
        let cache = cache(1 << 30);
        scrape(&cache, 0, 0..6_000);
        for second in 1..=MAX_IDLE_SECONDS + SWEEP_INTERVAL_SECONDS {
            let before = cache.metrics.entries.get();
            cache.set_time(cache.created + Duration::from_secs(second.into()));
            let evicted = before - cache.metrics.entries.get();
            let expected = if second > MAX_IDLE_SECONDS { 1..200 } else { 0..1 };
            assert!(expected.contains(&evicted), "{evicted} entries in second {second}");
        }
        assert_eq!(cache.metrics.entries.get(), 0);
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
        let capacity = cache.max_slots * SHARDS as usize;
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
