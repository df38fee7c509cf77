//! Label sets that outlive their series in the index. They share equal label pairs, so a label set
//! needs four bytes per label, regardless of label length.

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use varve_model::Labels;

use crate::index::dictionary::Pair;
use crate::index::hash::pair_hash;

/// A label set, as the keys of its pairs in a [`SharedPairs`].
#[derive(Debug)]
pub(crate) struct PairKeys(Box<[u32]>);

/// A view of a label set in a [`SharedPairs`].
#[derive(Clone, Copy)]
pub(crate) struct SharedLabels<'a> {
    keys: &'a PairKeys,
    pairs: &'a SharedPairs,
}

impl<'a> SharedLabels<'a> {
    /// Returns the pairs, sorted by name.
    pub(crate) fn iter(self) -> impl Iterator<Item = &'a Pair> + Clone {
        self.keys.0.iter().filter_map(move |key| Some(&self.pairs.0.get(key)?.0))
    }

    /// Returns the value of label `name`, or an empty string if it is absent.
    pub(crate) fn get(self, name: &str) -> &'a str {
        self.iter().find(|pair| &*pair.name == name).map_or("", |pair| &*pair.value)
    }

    /// Returns a copy of the label set.
    pub(crate) fn to_labels(self) -> Labels {
        Labels::from_sorted(self.iter().map(|pair| (&*pair.name, &*pair.value)))
    }
}

/// The pairs of some label sets, each with the number of label sets that use it.
///
/// The key of a pair is its truncated hash, or the next free number after a collision. A pair whose
/// colliding pair has been removed can be stored twice, which only costs memory.
#[derive(Debug, Default)]
pub(crate) struct SharedPairs(HashMap<u32, (Pair, u32)>);

impl SharedPairs {
    /// Creates a label set, and calls `on_new` with each pair that no other label set has. The caller
    /// must eventually pass the result to [`Self::remove`].
    pub(crate) fn add(&mut self, labels: &Labels, mut on_new: impl FnMut(&Pair)) -> PairKeys {
        let text = |bytes| String::from_utf8_lossy(bytes).into();
        let mut keys = Vec::with_capacity(labels.len());
        for bytes @ (name, value) in labels.byte_pairs() {
            let mut key = pair_hash(bytes) as u32;
            while self.0.get(&key).is_some_and(|(pair, _)| pair.as_bytes() != bytes) {
                key = key.wrapping_add(1);
            }
            let (_, uses) = self.0.entry(key).or_insert_with(|| {
                let pair = Pair { name: text(name), value: text(value) };
                on_new(&pair);
                (pair, 0)
            });
            *uses += 1;
            keys.push(key);
        }
        PairKeys(keys.into_boxed_slice())
    }

    pub(crate) fn labels<'a>(&'a self, keys: &'a PairKeys) -> SharedLabels<'a> {
        SharedLabels { keys, pairs: self }
    }

    /// Drops a label set, and frees the pairs that no other label set has.
    pub(crate) fn remove(&mut self, keys: PairKeys) {
        for key in keys.0 {
            match self.0.entry(key) {
                Entry::Occupied(entry) if entry.get().1 == 1 => _ = entry.remove(),
                entry => _ = entry.and_modify(|(_, uses)| *uses -= 1),
            }
        }
        self.0.shrink_to(2 * self.0.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colliding_pairs_keep_their_values() {
        let labels = Labels::from_pairs([("pod", "a")]).unwrap();
        let key = pair_hash(("pod".as_bytes(), "a".as_bytes())) as u32;
        let other = Pair { name: "pod".into(), value: "b".into() };
        let mut pairs = SharedPairs(HashMap::from_iter([(key, (other, 1))]));
        let first = pairs.add(&labels, |_| {});
        pairs.remove(PairKeys(Box::new([key])));
        let second = pairs.add(&labels, |_| {});
        for keys in [first, second] {
            assert_eq!(pairs.labels(&keys).to_labels(), labels);
            pairs.remove(keys);
        }
        assert!(pairs.0.is_empty());
    }
}
