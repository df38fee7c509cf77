//! The deduplication summaries of a tenant's series, by label hash.
//!
//! Unlike a reference, the hash is known before a series is created and after it is released. But a
//! lookup by hash costs two cache misses. The summaries are therefore stored in the order of their
//! creation, like the series, and a series with a reference remembers the position of its summary.

use hashbrown::HashMap;
use varve_block::ha::HaDedup;

use crate::index::hash_index::HashIndex;
use crate::series::Series;

/// Number of consecutive references whose positions are stored together.
const PAGE_SERIES: u64 = 16;

/// The key of a summary.
#[derive(Clone, Copy)]
pub(super) struct SummaryKey {
    hash: u64,
    /// The reference of the series, if the head has the series. It only speeds up the lookup.
    reference: Option<u64>,
}

impl SummaryKey {
    pub(super) fn new(hash: u64, series: Option<&Series>) -> Self {
        Self { hash, reference: series.map(|series| series.reference) }
    }
}

/// A map from label hash to summary.
#[derive(Default)]
pub(super) struct Summaries {
    all: Vec<(u64, HaDedup)>,
    /// The positions in `all`.
    by_hash: HashIndex<u32>,
    /// The likely position for each reference. A position is valid if its entry has the right hash.
    by_reference: HashMap<u64, [u32; PAGE_SERIES as usize]>,
}

impl Summaries {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the summary of the series with the given label hash.
    pub(super) fn get_by_hash(&self, hash: u64) -> Option<&HaDedup> {
        self.get(SummaryKey { hash, reference: None })
    }

    pub(super) fn get(&self, key: SummaryKey) -> Option<&HaDedup> {
        let position = self.remembered(key).or_else(|| self.search(key.hash))?;
        Some(&self.all[position as usize].1)
    }

    /// Returns a summary, which is created if it does not exist.
    pub(super) fn get_or_insert(&mut self, key: SummaryKey) -> &mut HaDedup {
        let position = self.remembered(key).unwrap_or_else(|| {
            let position = self.search(key.hash).unwrap_or_else(|| self.push(key.hash));
            if let Some(reference) = key.reference {
                let page = self.by_reference.entry(reference / PAGE_SERIES).or_default();
                page[(reference % PAGE_SERIES) as usize] = position;
            }
            position
        });
        &mut self.all[position as usize].1
    }

    /// Keeps the summaries for which `keep` returns `true`.
    pub(super) fn retain(&mut self, keep: impl Fn(u64, &HaDedup) -> bool) {
        let before = self.all.len();
        self.all.retain(|(hash, summary)| keep(*hash, summary));
        if self.all.len() < before {
            self.all.shrink_to_fit();
            (self.by_hash, self.by_reference) = Default::default();
            for (position, (hash, _)) in (0..).zip(&self.all) {
                self.by_hash.insert(*hash, position);
            }
        }
    }

    fn remembered(&self, SummaryKey { hash, reference }: SummaryKey) -> Option<u32> {
        let reference = reference?;
        let page = self.by_reference.get(&(reference / PAGE_SERIES))?;
        let position = page[(reference % PAGE_SERIES) as usize];
        (self.all.get(position as usize)?.0 == hash).then_some(position)
    }

    fn search(&self, hash: u64) -> Option<u32> {
        self.by_hash.find(hash, |position| self.all[position as usize].0 == hash)
    }

    fn push(&mut self, hash: u64) -> u32 {
        // The cast cannot overflow: a partition has no memory for 2^32 summaries.
        let position = self.all.len() as u32;
        if self.all.len() == self.all.capacity() {
            // The footprint of a series includes little spare capacity.
            self.all.reserve_exact(16 + self.all.len() / 8);
        }
        self.all.push((hash, HaDedup::default()));
        self.by_hash.insert(hash, position);
        position
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn summaries_depend_only_on_the_hash(
            steps in vec((0u64..20, option::of(0u64..40), 0u8..10), 0..200),
        ) {
            let (mut summaries, mut model) = (Summaries::default(), BTreeMap::new());
            for (time, (hash, reference, action)) in (0..).zip(steps) {
                let key = SummaryKey { hash, reference };
                prop_assert_eq!(summaries.get(key).map(HaDedup::newest), model.get(&hash).copied());
                if action == 0 {
                    summaries.retain(|other, _| other % 3 != hash % 3);
                    model.retain(|other, _| other % 3 != hash % 3);
                } else {
                    *summaries.get_or_insert(key) = HaDedup::resume_steady(1, time, 1000);
                    model.insert(hash, time);
                }
                prop_assert_eq!(summaries.len(), model.len());
            }
        }
    }
}
