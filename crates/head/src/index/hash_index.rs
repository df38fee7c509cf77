//! A hash table of numbers whose keys are stored elsewhere, such as series references by label set.
//!
//! Each slot keeps 32 bits of its key's hash. Resizing the table therefore reads no key, which would
//! cost a cache miss per entry while the partition is locked.

use hashbrown::HashTable;

/// A set of values, indexed by the hashes of their keys. All 64 bits of a hash must be well mixed.
#[derive(Debug, Default)]
pub(crate) struct HashIndex<T: Copy>(HashTable<Slot<T>>);

#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
struct Slot<T: Copy> {
    value: T,
    hash: u32,
}

impl<T: Copy + PartialEq> HashIndex<T> {
    /// Returns a value that was inserted with `hash` and for which `has_key` returns `true`.
    pub(crate) fn find(&self, hash: u64, has_key: impl Fn(T) -> bool) -> Option<T> {
        let hash = hash as u32;
        let slot = self.0.find(widen(hash), |slot| slot.hash == hash && has_key(slot.value))?;
        Some(slot.value)
    }

    /// Allocates space for `count` more values.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.0.reserve(count, |slot| widen(slot.hash));
    }

    /// Adds a value, which must not be present.
    pub(crate) fn insert(&mut self, hash: u64, value: T) {
        let hash = hash as u32;
        self.0.insert_unique(widen(hash), Slot { value, hash }, |slot| widen(slot.hash));
    }

    /// Removes a value that was inserted with `hash`.
    pub(crate) fn remove(&mut self, hash: u64, value: T) {
        let is_value = |&Slot { value: stored, .. }: &Slot<T>| stored == value;
        if let Ok(entry) = self.0.find_entry(widen(hash as u32), is_value) {
            entry.remove();
        }
        if self.0.len() * 4 < self.0.capacity() {
            self.0.shrink_to_fit(|slot| widen(slot.hash));
        }
    }
}

/// Repeats a short hash, because the table uses both the lowest and the highest bits.
fn widen(hash: u32) -> u64 {
    (u64::from(hash) << u32::BITS) | u64::from(hash)
}
