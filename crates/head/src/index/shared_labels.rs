//! Label sets that outlive their series in the index. They share equal label pairs, so a label set
//! needs eight bytes per label, regardless of label length.

use std::sync::Arc;

use hashbrown::HashSet;
use varve_model::Labels;

use crate::index::dictionary::Pair;

/// A label set whose pairs belong to a [`SharedPairs`].
#[derive(Debug)]
pub(crate) struct SharedLabels(Box<[Arc<Pair>]>);

impl SharedLabels {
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
pub(crate) struct SharedPairs(HashSet<Arc<Pair>>);

impl SharedPairs {
    /// Creates a label set. The caller must eventually pass it to [`Self::remove`].
    pub(crate) fn add(&mut self, pairs: Vec<Pair>) -> SharedLabels {
        SharedLabels(pairs.into_iter().map(|pair| self.intern(pair)).collect())
    }

    pub(crate) fn contains(&self, pair: &Pair) -> bool {
        self.0.contains(pair)
    }

    fn intern(&mut self, pair: Pair) -> Arc<Pair> {
        if let Some(shared) = self.0.get(&pair) {
            return Arc::clone(shared);
        }
        let shared = Arc::new(pair);
        self.0.insert(Arc::clone(&shared));
        shared
    }

    /// Drops a label set, and frees the pairs that no other label set has.
    pub(crate) fn remove(&mut self, labels: SharedLabels) {
        for pair in labels.0.into_vec() {
            // The two references are `pair` and the item of the set.
            if Arc::strong_count(&pair) == 2 {
                self.0.remove(&pair);
            }
        }
        self.0.shrink_to(2 * self.0.len());
    }
}
