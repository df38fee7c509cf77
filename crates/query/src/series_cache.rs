//! The cache of [`SeriesIndex`]es, one for each recent selector.
//!
//! An entry never becomes wrong, because the labels of a series ID never change. Sources still decide
//! which series match, so new, deleted and expired series need no invalidation.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

use foldhash::quality::FixedState;
use foyer::{Cache, CacheBuilder};
use prometheus::IntGauge;
use varve_model::{HashRange, TenantId, WINDOW_MS};
use varve_promql::source::Selection;
use varve_runtime::Opaque;

use crate::series_index::SeriesIndex;

/// The divisor that limits the size of one entry to a fraction of the cache's capacity.
const MAX_ENTRY_DIVISOR: usize = 2;
/// Maximum size of an entry in bytes. It keeps a request's list of known series within the gRPC limit.
const MAX_ENTRY_BYTES: usize = 128 << 20;
/// The memory of an entry apart from its series, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;
/// Number of large selects that are remembered.
const MAX_LARGE_SELECTS: usize = 1024;
/// Time ranges up to this length share an entry, in milliseconds.
const MIN_LENGTH_MS: i64 = WINDOW_MS / 8;

/// A tenant, and a hash that is equal for selects that return mostly the same series. A collision
/// costs only time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SeriesKey(TenantId, u64);

impl SeriesKey {
    pub(crate) fn new<'a>(
        tenant: &TenantId,
        selections: impl IntoIterator<Item = &'a Selection>,
        hashes: HashRange,
    ) -> Self {
        let mut hasher = FixedState::default().build_hasher();
        (hashes.first(), hashes.last()).hash(&mut hasher);
        for selection in selections {
            let length = selection.length_ms().max(MIN_LENGTH_MS).ilog2();
            let period = selection.range.end >> length.max(WINDOW_MS.ilog2());
            (&selection.matchers, length, period).hash(&mut hasher);
        }
        Self(tenant.clone(), hasher.finish())
    }
}

/// The series cache of a process.
#[derive(Clone)]
pub(crate) struct SeriesCache {
    entries: Opaque<Cache<SeriesKey, Arc<SeriesIndex>>>,
    /// The selects that were recently too large to run without shards.
    large: Opaque<Cache<SeriesKey, ()>>,
    bytes: IntGauge,
}

impl SeriesCache {
    /// Creates a cache of `capacity` bytes, which reports its size to `bytes`.
    pub(crate) fn new(capacity: u64, bytes: IntGauge) -> Self {
        let builder = CacheBuilder::new(usize::try_from(capacity).unwrap_or(usize::MAX));
        // Shards would divide the capacity, and one entry may need half of it.
        let builder =
            builder.with_shards(1).with_weighter(|_, index: &Arc<SeriesIndex>| weight(index));
        Self {
            entries: Opaque::new(builder.build()),
            large: Opaque::new(CacheBuilder::new(MAX_LARGE_SELECTS).build()),
            bytes,
        }
    }

    /// Returns the index of the previous select with this key, or an empty index.
    pub(crate) fn get(&self, key: &SeriesKey) -> Arc<SeriesIndex> {
        self.entries.get(key).map(|entry| Arc::clone(entry.value())).unwrap_or_default()
    }

    /// Replaces the index of a key. Only removes the old index if the new one is too large or has no IDs.
    pub(crate) fn insert(&self, key: SeriesKey, index: &Arc<SeriesIndex>) {
        let limit = (self.entries.capacity() / MAX_ENTRY_DIVISOR).min(MAX_ENTRY_BYTES);
        if index.has_ids() && weight(index) <= limit {
            self.entries.insert(key, Arc::clone(index));
        } else {
            self.entries.remove(&key);
        }
        self.bytes.set(self.entries.usage() as i64);
    }

    /// Returns whether the previous select with this key was large.
    pub(crate) fn was_large(&self, key: &SeriesKey) -> bool {
        self.large.contains(key)
    }

    pub(crate) fn set_large(&self, key: SeriesKey, is_large: bool) {
        match is_large {
            true => drop(self.large.insert(key, ())),
            false => drop(self.large.remove(&key)),
        }
    }

    /// Removes all entries of a tenant.
    pub(crate) async fn wipe(&self, tenant: &TenantId) {
        let tenant = tenant.clone();
        self.entries.flush_if(move |key, _| key.0 == tenant).await;
        self.bytes.set(self.entries.usage() as i64);
    }
}

fn weight(index: &SeriesIndex) -> usize {
    ENTRY_OVERHEAD_BYTES + index.memory()
}
