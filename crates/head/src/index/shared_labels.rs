//! Label sets that outlive their series in the index. They share equal label pairs, so a label set
//! needs eight bytes per label, regardless of label length.

use std::sync::Arc;

use hashbrown::HashTable;
use smallvec::SmallVec;
use varve_model::Labels;

use crate::index::dictionary::Pair;
use crate::index::hash::pair_hash;

/// A label set whose pairs belong to a [`SharedPairs`].
#[derive(Debug)]
pub(crate) struct SharedLabels(Box<[Arc<Pair>]>);

impl SharedLabels {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the value of label `name`, or an empty string if it is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.iter().find(|pair| &*pair.name == name).map_or("", |pair| &*pair.value)
    }

    /// Returns the pairs, sorted by name.
    pub(crate) fn to_pairs(&self) -> Vec<Pair> {
        self.0.iter().map(|pair| Pair::clone(pair)).collect()
    }

    /// Returns a copy of the label set.
    pub(crate) fn to_labels(&self) -> Labels {
        Labels::from_sorted(self.0.iter().map(|pair| (&*pair.name, &*pair.value)))
    }
}

/// The distinct pairs of some label sets.
#[derive(Debug, Default)]
pub(crate) struct SharedPairs(HashTable<(u64, Arc<Pair>)>);

impl SharedPairs {
    /// Creates a label set, and calls `on_new` with each pair that no other label set has. The caller
    /// must eventually pass the result to [`Self::remove`].
    pub(crate) fn add(&mut self, labels: &Labels, mut on_new: impl FnMut(&Pair)) -> SharedLabels {
        let text = |bytes| String::from_utf8_lossy(bytes).into();
        let intern = |bytes @ (name, value)| {
            let hash = pair_hash(bytes);
            let is_same =
                |(other, pair): &(u64, Arc<Pair>)| *other == hash && pair.as_bytes() == bytes;
            let entry = self.0.entry(hash, is_same, |(hash, _)| *hash).or_insert_with(|| {
                let pair = Pair { name: text(name), value: text(value) };
                on_new(&pair);
                (hash, Arc::new(pair))
            });
            Arc::clone(&entry.get().1)
        };
        let pairs: SmallVec<[Arc<Pair>; 24]> = labels.byte_pairs().map(intern).collect();
        SharedLabels(pairs.into_boxed_slice())
    }

    /// Drops a label set, and frees the pairs that no other label set has.
    pub(crate) fn remove(&mut self, labels: SharedLabels) {
        for pair in labels.0.into_vec() {
            // The two references are `pair` and the item of the table.
            if Arc::strong_count(&pair) == 2
                && let Ok(entry) =
                    self.0.find_entry(pair_hash(pair.as_bytes()), |(_, p)| Arc::ptr_eq(p, &pair))
            {
                entry.remove();
            }
        }
        self.0.shrink_to(2 * self.0.len(), |(hash, _)| *hash);
    }
}
