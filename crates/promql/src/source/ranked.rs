//! The distinct label sets of a select, numbered in label order. The number of a set is its *rank*.

use std::ops::Range;
use std::sync::OnceLock;

use varve_model::{LabelTable, ListInterner, Lists, METRIC_NAME, is_metadata_label};

use crate::order::sorted;

/// Number of label sets whose pair IDs are translated at a time.
const TRANSLATED_SETS: usize = 256;

/// Distinct label sets in label order, with distinct pairs in the order of their names and values.
#[derive(Debug, Default)]
pub struct RankedLabels {
    table: LabelTable,
    /// Each label name, with the IDs of its pairs.
    names: Vec<(Box<str>, Range<u32>)>,
    /// The IDs of the pairs of each metadata label, such as the metric name.
    metadata: Vec<Range<u32>>,
    /// The size of each set's text, in bytes.
    text_sizes: Vec<u32>,
    has_one_metric: bool,
    is_distinct_without_name: OnceLock<bool>,
}

impl RankedLabels {
    fn new(table: LabelTable) -> Self {
        let mut names: Vec<(Box<str>, Range<u32>)> = Vec::new();
        for (id, (name, _)) in (0..).zip(table.pairs().iter().map(LabelTable::split_pair)) {
            match names.last_mut().filter(|(last, _)| last.as_bytes() == name) {
                Some((_, ids)) => ids.end += 1,
                None => names.push((String::from_utf8_lossy(name).into(), id..id + 1)),
            }
        }
        let metadata = names.iter().filter(|(name, _)| is_metadata_label(name));
        let metadata: Vec<_> = metadata.map(|(_, ids)| ids.clone()).collect();
        let is_constant = |ids: &Range<u32>| {
            ids.len() == 1 && table.sets().iter().all(|set| set.contains(&ids.start))
        };
        let has_one_metric = metadata.iter().all(is_constant);
        let size = |set: &[u32]| {
            set.iter().map(|id| table.pairs().get(*id as usize).len()).sum::<usize>() as u32
        };
        let text_sizes = table.sets().iter().map(size).collect();
        Self {
            table,
            names,
            metadata,
            text_sizes,
            has_one_metric,
            is_distinct_without_name: OnceLock::new(),
        }
    }

    /// Returns the label sets, indexed by rank.
    pub fn table(&self) -> &LabelTable {
        &self.table
    }

    /// Returns the number of label sets.
    pub fn count(&self) -> usize {
        self.text_sizes.len()
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        let names = self.names.iter().map(|entry| size_of_val(entry) + entry.0.len());
        self.table.memory() + names.sum::<usize>() + size_of_val(&*self.text_sizes)
    }

    /// Returns whether all sets have the same metadata labels.
    pub(crate) fn has_one_metric(&self) -> bool {
        self.has_one_metric
    }

    /// Returns true only if the sets stay distinct when their metadata labels are dropped.
    pub(super) fn is_distinct_without_name(&self) -> bool {
        let mix = |hash: u64, id: &u32| {
            (hash.rotate_left(29) ^ u64::from(*id)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let hash = |set: &[u32]| set.iter().filter(|id| !self.is_metadata(**id)).fold(1, mix);
        self.has_one_metric
            || *self.is_distinct_without_name.get_or_init(|| {
                let mut hashes: Vec<u64> = self.table.sets().iter().map(hash).collect();
                hashes.sort_unstable();
                hashes.is_sorted_by(|a, b| a < b)
            })
    }

    /// Returns whether the name of each pair satisfies `keep`, indexed by pair ID.
    pub(crate) fn pair_mask(&self, keep: impl Fn(&str) -> bool) -> Vec<bool> {
        let mut mask = Vec::with_capacity(self.table.pairs().len());
        self.names.iter().for_each(|(name, ids)| mask.resize(ids.end as usize, keep(name)));
        mask
    }

    /// Returns whether any set has a label with this name.
    pub fn has_label(&self, name: &str) -> bool {
        !self.pair_ids(name).is_empty()
    }

    /// Returns the IDs of the pairs with this name.
    pub fn pair_ids(&self, name: &str) -> Range<u32> {
        let found = self.names.binary_search_by(|(other, _)| (**other).cmp(name));
        found.map_or(0..0, |at| self.names[at].1.clone())
    }

    pub(super) fn is_metadata(&self, id: u32) -> bool {
        self.metadata.iter().any(|ids| ids.contains(&id))
    }

    /// Returns the size of a set's text, in bytes.
    pub fn text_size(&self, rank: u32) -> usize {
        self.text_sizes[rank as usize] as usize
    }

    pub(super) fn metric_name(&self, rank: u32) -> &str {
        let ids = self.table.sets().get(rank as usize).iter();
        let mut pairs = ids.map(|id| LabelTable::split_pair(self.table.pairs().get(*id as usize)));
        let found = pairs.find(|(name, _)| *name == METRIC_NAME.as_bytes());
        found.and_then(|(_, value)| std::str::from_utf8(value).ok()).unwrap_or_default()
    }
}

/// A builder for [`RankedLabels`], which finds the equal label sets of several tables.
///
/// Text is hashed once per pair and table. Label sets are matched and sorted as lists of integers.
#[derive(Default)]
pub struct Ranker {
    pairs: ListInterner<u8>,
    sets: ListInterner<u32>,
}

impl Ranker {
    /// Adds the given sets of `table`. Returns a number for each, which is equal for equal label sets.
    pub fn add(&mut self, table: &LabelTable, sets: &[u32]) -> Vec<u32> {
        // Pairs are added in the order of their IDs, so that a sorted table stays a sorted run.
        let mut is_used = vec![false; table.pairs().len()];
        sets.iter()
            .copied()
            .flat_map(|set| table.sets().get(set as usize))
            .for_each(|id| is_used[*id as usize] = true);
        let used = || (0..is_used.len()).filter(|id| is_used[*id]);
        let pairs: Vec<_> = used().map(|id| table.pairs().get(id)).collect();
        let mut ids = vec![0; is_used.len()];
        used().zip(self.pairs.intern_all(&pairs)).for_each(|(old, new)| ids[old] = new);
        let mut numbers = Vec::with_capacity(sets.len());
        for sets in sets.chunks(TRANSLATED_SETS) {
            let mut translated = Lists::default();
            sets.iter().for_each(|set| _ = translated.push(table.sets().get(*set as usize)));
            translated.items_mut().iter_mut().for_each(|id| *id = ids[*id as usize]);
            numbers.extend(self.sets.intern_all(&translated.iter().collect::<Vec<_>>()));
        }
        numbers
    }

    /// Returns the approximate peak memory usage in bytes, if `sets` new sets of `table` are added.
    pub fn peak_memory(&self, table: &LabelTable, sets: usize) -> usize {
        let added = table.memory().div_ceil(table.sets().len().max(1)) * sets;
        let (pairs, known) = (self.pairs.lists(), self.sets.lists());
        // Sorting copies the lists, and needs two keys for each.
        let keys = 2 * size_of::<(&[u8], u32)>() * pairs.len().max(known.len() + sets);
        2 * (pairs.memory() + known.memory() + added) + keys
    }

    /// Sorts the label sets. Also returns the rank for each number that [`Self::add`] has returned.
    ///
    /// # Errors
    /// Calls `pause` every few milliseconds, and returns its error.
    pub async fn finish<E, F: Future<Output = Result<(), E>>>(
        self,
        pause: impl Fn() -> F,
    ) -> Result<(RankedLabels, Vec<u32>), E> {
        let (pairs, mut sets) = (self.pairs.into_lists(), self.sets.into_lists());
        // Names are ranked first, so that a comparison of pairs reads only their values.
        let mut names = ListInterner::default();
        let key = |(id, pair)| {
            let (name, value) = LabelTable::split_pair(pair);
            (names.intern(name), value, id)
        };
        let mut keys: Vec<(u32, &[u8], u32)> = (0..).zip(pairs.iter()).map(key).collect();
        let (_, name_ranks) = sorted_lists(names.lists(), &pause).await?;
        keys.iter_mut().for_each(|key| key.0 = name_ranks[key.0 as usize]);
        let keys = sorted(keys, Ord::cmp, &pause).await?;
        let (pairs, pair_ranks) = reordered(&pairs, keys.into_iter().map(|key| key.2));
        sets.items_mut().iter_mut().for_each(|id| *id = pair_ranks[*id as usize]);
        let (sets, ranks) = sorted_lists(&sets, &pause).await?;
        pause().await?;
        Ok((RankedLabels::new(LabelTable::from_trusted(pairs, sets)), ranks))
    }
}

/// Returns the lists in ascending order, and the new index of each list.
async fn sorted_lists<T: Copy + Ord, E, F: Future<Output = Result<(), E>>>(
    lists: &Lists<T>,
    pause: impl Fn() -> F,
) -> Result<(Lists<T>, Vec<u32>), E> {
    let keys: Vec<(&[T], u32)> = lists.iter().zip(0..).collect();
    let keys = sorted(keys, Ord::cmp, pause).await?;
    Ok(reordered(lists, keys.into_iter().map(|key| key.1)))
}

/// Returns the lists in the given order, and the new index of each list.
fn reordered<T: Copy>(lists: &Lists<T>, order: impl Iterator<Item = u32>) -> (Lists<T>, Vec<u32>) {
    let mut out = Lists::with_capacity(lists.len(), lists.items().len());
    let mut indexes = vec![0; lists.len()];
    order.for_each(|old| indexes[old as usize] = out.push(lists.get(old as usize)));
    (out, indexes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::ready;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use varve_model::Labels;

    use super::*;

    proptest! {
        #[test]
        fn ranks_follow_the_order_of_the_text(
            tables in vec(vec(btree_map("__name__|A|a|ab|b", "[ab]{1,2}|b{300}", 0..4), 0..20), 0..4)
        ) {
            let (mut ranker, mut all) = (Ranker::default(), Vec::new());
            for sets in tables {
                let sets: Vec<_> = sets.iter().map(|s| Labels::from_pairs(s).unwrap()).collect();
                let mut table = LabelTable::default();
                let indexes: Vec<_> = sets.iter().map(|set| table.push_labels(set)).collect();
                all.extend(sets.into_iter().zip(ranker.add(&table, &indexes)));
            }
            let finish = ranker.finish(|| ready(Ok::<_, ()>(())));
            let (ranked, ranks) = futures::executor::block_on(finish).unwrap();
            let distinct: BTreeSet<_> = all.iter().map(|(set, _)| set).collect();
            for (set, number) in &all {
                let rank = ranks[*number as usize];
                prop_assert_eq!(distinct.iter().nth(rank as usize), Some(&set));
                prop_assert_eq!(&ranked.table().labels(rank), set);
                prop_assert_eq!(ranked.metric_name(rank), set.metric_name());
            }
            let metrics: BTreeSet<_> = distinct.iter().map(|set| set.metric_name()).collect();
            prop_assert_eq!(ranked.has_one_metric(), metrics.len() < 2);
            let unnamed: BTreeSet<_> = distinct.iter().map(|s| s.filter(|n| n != METRIC_NAME)).collect();
            prop_assert_eq!(ranked.is_distinct_without_name(), unnamed.len() == distinct.len());
        }
    }
}
