//! The inverted label index of one tenant: label name → value → series references.
//!
//! References are assigned in increasing order, so adding a series only appends to postings lists.
//! [`crate::read::matching`] finds the series of a selector.

pub(crate) mod dictionary;
pub(crate) mod hash;
pub(crate) mod hash_counts;
pub(crate) mod hash_index;
pub(crate) mod postings;
pub(crate) mod ranks;
pub(crate) mod shared_labels;

use std::collections::BTreeMap;

use std::ops::Bound;
use std::sync::Arc;

use varve_model::Labels;

use crate::index::dictionary::{Dictionary, Pair, PairId};
use crate::index::hash::pair_hash;
use crate::index::hash_index::HashIndex;
use crate::index::postings::Postings;
use crate::index::ranks::Ranks;
use crate::state::footprint::{self, PAIR_SLOT_BYTES, SeriesCosts};

/// Number of checked references at which a call of [`Index::purge`] starts no further list. Tests
/// use a smaller value.
const PURGE_REFERENCES: usize = if cfg!(test) { 2 } else { 1 << 16 };

/// An inverted index from label pairs to series.
#[derive(Debug, Default)]
pub(crate) struct Index {
    names: BTreeMap<Arc<str>, BTreeMap<Arc<str>, PairId>>,
    /// Pair IDs by the hash of their name and value. A lookup is much faster than in `names`.
    ids: HashIndex<PairId>,

    dictionary: Dictionary,
    /// Postings lists, indexed by pair ID.
    postings: Vec<Postings>,
    /// Pair IDs available for reuse.
    free: Vec<PairId>,
    all: Postings,
    /// Memory used by label names, values and their map entries, in bytes.
    texts: usize,
    /// Memory used by the references in `postings`, in bytes.
    lists: usize,
    /// The footprint of the distinct names and pairs, in bytes.
    footprint: u64,
    /// The total number of labels of all series.
    labels: u64,
    /// The pairs whose postings lists may have references of removed series.
    unpurged: Vec<PairId>,
}

impl Index {
    /// Adds a series. Its reference must be higher than all previous ones.
    pub(crate) fn add(&mut self, reference: u64, pairs: &[PairId]) {
        self.add_listed(reference, pairs.len());
        for id in pairs {
            if let Some(postings) = self.postings.get_mut(*id as usize) {
                self.lists -= postings.memory() - size_of::<Postings>();
                postings.push(reference);
                self.lists += postings.memory() - size_of::<Postings>();
            }
        }
    }

    /// Adds a series with `labels` labels, whose reference is already in the postings of its pairs.
    pub(crate) fn add_listed(&mut self, reference: u64, labels: usize) {
        self.all.push(reference);
        self.labels += labels as u64;
    }

    /// Adds a new pair with its postings, and returns the pair's hash. `id` must be higher than all
    /// previous IDs. The skipped IDs become free.
    pub(crate) fn restore(
        &mut self,
        id: PairId,
        name: &str,
        value: &str,
        postings: Postings,
    ) -> u64 {
        while self.dictionary.len() < id as usize {
            let skipped = self.allocate();
            self.free.push(skipped);
        }
        let (id, hash) = (self.allocate(), pair_hash((name.as_bytes(), value.as_bytes())));
        self.insert(id, hash, name, value);
        self.lists += postings.memory() - size_of::<Postings>();
        self.postings[id as usize] = postings;
        hash
    }

    /// Returns the number of series.
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the highest reference in the index, or 0 if the index is empty.
    pub(crate) fn last(&self) -> u64 {
        self.all.last()
    }

    /// Returns the ID of a label pair, interning it if necessary. The strings must be UTF-8. The caller
    /// must add a series that has the pair.
    pub(crate) fn intern(&mut self, pair @ (name, value): (&[u8], &[u8])) -> PairId {
        let hash = pair_hash(pair);
        self.find_hashed(hash, pair).unwrap_or_else(|| {
            let id = self.free.pop().unwrap_or_else(|| self.allocate());
            self.insert(id, hash, &String::from_utf8_lossy(name), &String::from_utf8_lossy(value));
            id
        })
    }

    /// Returns an ID that has never been used.
    fn allocate(&mut self) -> PairId {
        self.postings.push(Postings::default());
        self.dictionary.grow()
    }

    fn insert(&mut self, id: PairId, hash: u64, name: &str, value: &str) {
        let known = self.names.get_key_value(name).map(|(name, _)| Arc::clone(name));
        let name = known.unwrap_or_else(|| {
            self.texts += text_memory(name);
            self.footprint += footprint::of_name(name.len());
            name.into()
        });
        self.footprint += footprint::of_pair(value.len());
        self.texts += text_memory(value) + size_of::<Pair>() + size_of::<Postings>();
        let pair = Pair { name, value: value.into() };
        self.dictionary.set(id, Some(pair.clone()));
        self.names.entry(pair.name).or_default().insert(pair.value, id);
        self.ids.insert(hash, id);
    }

    fn find_hashed(&self, hash: u64, pair: (&[u8], &[u8])) -> Option<PairId> {
        self.ids.find(hash, |id| self.dictionary.get(id).is_some_and(|p| p.as_bytes() == pair))
    }

    /// Returns whether a series has the label pair.
    pub(crate) fn contains(&self, pair: (&[u8], &[u8])) -> bool {
        self.find_hashed(pair_hash(pair), pair).is_some()
    }

    /// Returns whether a series has a label with this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// Returns the [footprint] of all series, in bytes.
    pub(crate) fn footprint(&self, costs: SeriesCosts) -> u64 {
        let pairs = self.footprint + PAIR_SLOT_BYTES * self.dictionary.len() as u64;
        pairs + costs.of(self.len() as u64, self.labels)
    }

    /// Removes the series that has the given pairs, and frees the pairs that no other series has.
    /// The series' reference stays in the other postings lists until [`Index::purge`] drops it.
    pub(crate) fn remove(&mut self, pairs: &[PairId]) {
        self.all.count_removal();
        self.labels -= pairs.len() as u64;
        for id in pairs {
            let Some(postings) = self.postings.get_mut(*id as usize) else { continue };
            let is_first = postings.count_removal();
            if postings.len() == 0 {
                self.lists -= std::mem::take(postings).memory() - size_of::<Postings>();
                self.free_pair(*id);
            } else if is_first {
                self.unpurged.push(*id);
            }
        }
    }

    fn free_pair(&mut self, id: PairId) {
        let Some(Pair { name, value }) = self.dictionary.get(id).cloned() else { return };
        self.dictionary.set(id, None);
        self.ids.remove(pair_hash((name.as_bytes(), value.as_bytes())), id);
        self.free.push(id);
        self.footprint -= footprint::of_pair(value.len());
        self.texts -= text_memory(&value) + size_of::<Pair>() + size_of::<Postings>();
        let Some(values) = self.names.get_mut(&name) else { return };
        values.remove(&value);
        if values.is_empty() {
            self.names.remove(&name);
            self.texts -= text_memory(&name);
            self.footprint -= footprint::of_name(name.len());
        }
    }

    /// Drops the references of removed series from a few postings lists. Returns whether lists
    /// remain.
    pub(crate) fn purge(&mut self, exists: impl Fn(u64) -> bool) -> bool {
        if self.len() == 0 {
            // Free the slots of all pairs.
            *self = Self::default();
        }
        let mut checked = self.all.purge(&exists);
        while checked < PURGE_REFERENCES {
            let Some(id) = self.unpurged.pop() else { return false };
            if let Some(postings) = self.postings.get_mut(id as usize) {
                self.lists -= postings.memory() - size_of::<Postings>();
                checked += 1 + postings.purge(&exists);
                self.lists += postings.memory() - size_of::<Postings>();
            }
        }
        true
    }

    /// Returns the dictionary. A clone of it can resolve pairs without the lock.
    pub(crate) fn dictionary(&self) -> &Dictionary {
        &self.dictionary
    }

    /// Returns whether `pairs` represents exactly `labels`.
    pub(crate) fn is(&self, pairs: &[PairId], labels: &Labels) -> bool {
        pairs
            .iter()
            .filter_map(|id| self.dictionary.get(*id))
            .map(Pair::as_bytes)
            .eq(labels.byte_pairs())
    }

    /// Returns the sorted label names greater than `after`, each with its pair IDs.
    pub(crate) fn names(
        &self,
        after: &str,
    ) -> impl Iterator<Item = (&Arc<str>, impl Iterator<Item = PairId>)> {
        entries_after(&self.names, after).map(|(name, values)| (name, values.values().copied()))
    }

    /// Returns the sorted values of label `name` greater than `after`, each with its pair ID.
    pub(crate) fn values(
        &self,
        name: &str,
        after: &str,
    ) -> impl Iterator<Item = (&Arc<str>, PairId)> {
        let values = self.names.get(name).into_iter();
        values
            .flat_map(move |values| entries_after(values, after))
            .map(|(value, pair)| (value, *pair))
    }

    /// Returns the number of values of label `name`.
    pub(crate) fn value_count(&self, name: &str) -> usize {
        self.names.get(name).map_or(0, BTreeMap::len)
    }

    /// Returns the postings list of all series.
    pub(crate) fn all(&self) -> &Postings {
        &self.all
    }

    /// Returns the ID of a label pair, if a series has it.
    pub(crate) fn find(&self, name: &str, value: &str) -> Option<PairId> {
        self.names.get(name)?.get(value).copied()
    }

    /// Returns the postings list of a pair.
    pub(crate) fn postings(&self, pair: PairId) -> Option<&Postings> {
        self.postings.get(pair as usize)
    }

    /// Returns the series count and memory usage of each value of a label that is greater than
    /// `after`, sorted by value.
    pub(crate) fn usage(&self, name: &str, after: &str) -> impl Iterator<Item = Usage<'_>> {
        self.values(name, after).filter_map(|(value, id)| {
            let postings = self.postings.get(id as usize)?;
            let series = postings.len();
            let refers = postings.memory() + series * size_of::<PairId>();
            let memory = text_memory(value) + size_of::<Pair>() + refers;
            Some(Usage { value, series, memory })
        })
    }

    /// Returns a numeric sort rank for each label pair.
    pub(crate) fn ranks(&self) -> Ranks {
        let names = self.names.iter().map(|(name, values)| (&**name, values.values().copied()));
        Ranks::new(self.dictionary.len(), names)
    }

    /// Returns the index's memory usage in bytes, including postings.
    pub(crate) fn memory(&self) -> usize {
        self.texts + self.lists + self.all.memory()
    }
}

/// Usage statistics of one label value.
pub(crate) struct Usage<'a> {
    pub(crate) value: &'a Arc<str>,
    /// Number of series with this value.
    pub(crate) series: usize,
    /// Memory used by the value and the references to it, in bytes.
    pub(crate) memory: usize,
}

/// Returns the map entries with keys greater than `after`.
pub(crate) fn entries_after<'a, V>(
    map: &'a BTreeMap<Arc<str>, V>,
    after: &str,
) -> impl Iterator<Item = (&'a Arc<str>, &'a V)> + use<'a, V> {
    map.range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
}

/// Returns the memory used by an interned string, including its reference counts and map entry.
fn text_memory(text: &str) -> usize {
    text.len() + 16 + 24
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use varve_block::block_order;

    use crate::index::dictionary::Pairs;

    fn of(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().copied()).expect("labels")
    }

    fn add(index: &mut Index, reference: u64, labels: &Labels) -> Pairs {
        let pairs: Pairs = labels.byte_pairs().map(|pair| index.intern(pair)).collect();
        index.add(reference, &pairs);
        pairs
    }

    #[test]
    fn removing_series_removes_unused_label_names() {
        let mut index = Index::default();
        let (a, b) = (of(&[("x", "1"), ("y", "1")]), of(&[("x", "2")]));
        let empty = index.memory();
        let pairs = add(&mut index, 1, &a);
        let before = add(&mut index, 2, &b);
        index.remove(&pairs);
        while index.purge(|reference| reference != 1) {}
        assert_eq!(index.names("").map(|(name, _)| &**name).collect::<Vec<_>>(), ["x"]);
        assert_eq!(index.values("x", "").map(|(value, _)| &**value).collect::<Vec<_>>(), ["2"]);
        assert_eq!(index.all().iter().collect::<Vec<_>>(), [2]);
        // The IDs of removed pairs are reused.
        let pairs = add(&mut index, 3, &a);
        assert!(pairs.iter().all(|id| *id < 3), "{pairs:?}");
        assert_eq!(index.dictionary().labels(&pairs), a);
        assert!(index.is(&before, &b) && !index.is(&before, &a));
        index.remove(&before);
        index.remove(&pairs);
        while index.purge(|_| false) {}
        assert_eq!((index.texts, index.memory() - empty), (0, 0));
    }

    fn filled(series: &[Labels]) -> (Index, Vec<Pairs>) {
        let mut index = Index::default();
        let pairs = series.iter().zip(0u64..).map(|(l, i)| add(&mut index, i, l)).collect();
        (index, pairs)
    }

    proptest! {
        #[test]
        fn label_pair_ranks_preserve_label_set_order(
            series in proptest::collection::vec(
                proptest::collection::btree_map("(__name__|a|b|c|cluster|job|y|z|namespace)", "[01]", 0..20), 0..60),
        ) {
            let series: Vec<Labels> =
                series.iter().map(|p| Labels::from_pairs(p.iter()).expect("labels")).collect();
            let (index, pairs) = filled(&series);
            let ranks = index.ranks();
            let mut keyed: Vec<_> = pairs.iter().map(|pairs| ranks.first_key(pairs)).zip(0..).collect();
            ranks::sort(&mut keyed, |run, position| {
                for (key, number) in run {
                    *key = ranks.key_at(&pairs[*number as usize], position);
                }
            });
            let sorted = keyed.iter().map(|(_, number)| &series[*number as usize]);
            prop_assert!(sorted.is_sorted_by(|a, b| block_order(a, b).is_le()));
        }
    }
}
