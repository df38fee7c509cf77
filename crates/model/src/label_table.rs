//! Dictionary-coded label sets.

use crate::labels::{put, split};
use crate::{Labels, Lists};

/// Label sets whose labels are indexes (*pair IDs*) into a dictionary of name-value pairs.
///
/// The IDs of a set are ordered by label name. IDs are local to their table, and the dictionary may
/// repeat a pair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelTable {
    /// Each pair in the encoding of [`Labels`].
    pairs: Lists<u8>,
    sets: Lists<u32>,
}

impl LabelTable {
    /// Creates a table from encoded pairs and sets that were taken from other tables.
    pub fn from_trusted(pairs: Lists<u8>, sets: Lists<u32>) -> Self {
        Self { pairs, sets }
    }

    /// Creates a table from the output of [`Self::into_parts`]. Returns `None` unless all sets are
    /// valid label sets.
    pub fn from_parts(pairs: Lists<u8>, sets: Lists<u32>) -> Option<Self> {
        let name_of = |pair| {
            let (name, rest) = split(pair)?;
            (split(rest)?.1.is_empty() && Labels::validate(pair).is_ok()).then_some(name)
        };
        let names: Vec<&[u8]> = pairs.iter().map(name_of).collect::<Option<_>>()?;
        let ascends = |a: &u32, b: &u32| names[*a as usize] < names[*b as usize];
        let is_valid = sets.items().iter().all(|id| (*id as usize) < names.len())
            && sets.iter().all(|set| set.is_sorted_by(ascends));
        is_valid.then_some(Self { pairs, sets })
    }

    /// Returns the encoded pairs and the sets.
    pub fn into_parts(self) -> (Lists<u8>, Lists<u32>) {
        (self.pairs, self.sets)
    }

    /// Returns the encoded pairs, indexed by pair ID.
    pub fn pairs(&self) -> &Lists<u8> {
        &self.pairs
    }

    /// Returns the pair IDs of each set.
    pub fn sets(&self) -> &Lists<u32> {
        &self.sets
    }

    /// Returns the name and the value of an encoded pair.
    #[inline]
    pub fn split_pair(pair: &[u8]) -> (&[u8], &[u8]) {
        let (name, rest) = split(pair).unwrap_or_default();
        (name, split(rest).unwrap_or_default().0)
    }

    /// Adds a pair and returns its ID. Both strings must be non-empty and shorter than 16 MiB.
    pub fn push_pair(&mut self, name: &str, value: &str) -> u32 {
        self.pairs.push_with(|out| {
            put(out, name);
            put(out, value);
        })
    }

    /// Adds a set of another table and returns its index in this table.
    ///
    /// `copied` has one element for each pair of `from`, which is the ID of the pair's copy.
    #[inline]
    pub fn copy_set(&mut self, from: &Self, set: u32, copied: &mut [Option<u32>]) -> u32 {
        self.push_set(from.sets.get(set as usize), |to, id| {
            let copy = || to.pairs.push(from.pairs.get(*id as usize));
            Some(*copied[*id as usize].get_or_insert_with(copy))
        })
    }

    /// Adds a set and returns its index. `pair_of` returns the pair ID for each key, or `None` to
    /// skip the key. It may add pairs. The keys must be ordered by label name.
    #[inline]
    pub fn push_set<K>(
        &mut self,
        keys: impl IntoIterator<Item = K>,
        mut pair_of: impl FnMut(&mut Self, K) -> Option<u32>,
    ) -> u32 {
        for key in keys {
            if let Some(id) = pair_of(self, key) {
                self.sets.push_item(id);
            }
        }
        self.sets.end_list()
    }

    /// Adds a set that shares no pairs with other sets, and returns its index.
    pub fn push_labels(&mut self, labels: &Labels) -> u32 {
        self.push_set(labels.encoded_pairs(), |table, (_, pair)| Some(table.pairs.push(pair)))
    }

    /// Builds the text of a set.
    pub fn labels(&self, set: u32) -> Labels {
        self.filter(set, |_| true)
    }

    /// Builds the text of a set from the pairs whose IDs satisfy `keep`.
    pub fn filter(&self, set: u32, keep: impl Fn(u32) -> bool) -> Labels {
        let mut out = Vec::with_capacity(512);
        for id in self.sets.get(set as usize).iter().filter(|id| keep(**id)) {
            out.extend_from_slice(self.pairs.get(*id as usize));
        }
        Labels::from_valid_bytes(&out)
    }

    /// Frees unused capacity.
    pub fn shrink_to_fit(&mut self) {
        self.pairs.shrink_to_fit();
        self.sets.shrink_to_fit();
    }

    /// Returns the size of the table in bytes, without unused capacity.
    #[inline]
    pub fn memory(&self) -> usize {
        self.pairs.memory() + self.sets.memory()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_label_sets_are_accepted() {
        let labels = Labels::from_pairs([("a", "1"), ("b", &"x".repeat(300))]).unwrap();
        let mut table = LabelTable::default();
        table.push_labels(&labels);
        let with_set = |pairs: &Lists<u8>, ids: &[u32]| {
            let sets = Lists::from_lengths(ids.to_vec(), &[ids.len() as u32]).unwrap();
            LabelTable::from_parts(pairs.clone(), sets)
        };
        assert_eq!(with_set(table.pairs(), &[0, 1]).unwrap().labels(0), labels);
        for ids in [[1, 0], [0, 0], [0, 2]] {
            assert_eq!(with_set(table.pairs(), &ids), None, "{ids:?}");
        }
        for pair in [&b""[..], b"\x01a", b"\x01a\x00", b"\x01a\x01\xff", labels.as_bytes()] {
            let pairs = Lists::from_lengths(pair.to_vec(), &[pair.len() as u32]).unwrap();
            assert_eq!(with_set(&pairs, &[0]), None, "{pair:?}");
        }
    }
}
