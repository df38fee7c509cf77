//! Sorts series in the order in which blocks store them, without comparing strings.
//!
//! Each label pair has a *rank* that sorts like its strings. A series is sorted by a few ranks at a
//! time, so the memory for sorting does not depend on the number of labels.

use varve_block::SORT_LABELS;

use crate::index::dictionary::PairId;

/// The ranks of some labels of a series. An absent label has the rank 0.
pub(crate) type SortKey = [u32; SORT_LABELS.len()];
/// A series reference and its current key.
pub(crate) type KeyedSeries = (SortKey, u64);

/// For each pair ID, the position of its name in [`SORT_LABELS`], and its rank.
pub(crate) struct Ranks(Vec<(Option<u8>, u32)>);

impl Ranks {
    /// Ranks the IDs below `len`. `names` must be sorted, and so must the values of each name.
    pub(super) fn new<'a>(
        len: usize,
        names: impl Iterator<Item = (&'a str, impl Iterator<Item = PairId>)>,
    ) -> Self {
        let (mut ranks, mut rank) = (vec![(None, 0); len], 0);
        for (name, ids) in names {
            let position = SORT_LABELS.iter().position(|sorted| *sorted == name);
            for id in ids {
                rank += 1;
                if let Some(slot) = ranks.get_mut(id as usize) {
                    *slot = (position.map(|position| position as u8), rank);
                }
            }
        }
        Self(ranks)
    }

    /// Returns the ranks of a series' [`SORT_LABELS`], by which blocks are sorted first.
    pub(crate) fn first_key(&self, pairs: &[PairId]) -> SortKey {
        let mut key = SortKey::default();
        for (position, rank) in pairs.iter().filter_map(|id| self.0.get(*id as usize)) {
            if let Some(position) = position {
                key[usize::from(*position)] = *rank;
            }
        }
        key
    }

    /// Returns the ranks of a series' labels from `position` on.
    pub(crate) fn key_at(&self, pairs: &[PairId], position: usize) -> SortKey {
        let rank = |offset| Some(self.0.get(*pairs.get(position + offset)? as usize)?.1);
        std::array::from_fn(|offset| rank(offset).unwrap_or(0))
    }
}

/// Sorts series that have their [`Ranks::first_key`]. `set_keys` must give each series of a run its
/// [`Ranks::key_at`] for a position.
pub(crate) fn sort(
    series: &mut [KeyedSeries],
    mut set_keys: impl FnMut(&mut [KeyedSeries], usize),
) {
    series.sort_unstable();
    // Each item is a sorted part of `series`, and the position of the labels that break its ties.
    let mut unfinished = vec![(series, 0)];
    while let Some((part, position)) = unfinished.pop() {
        let Some((key, _)) = part.first().copied() else { continue };
        let len = part.iter().take_while(|(other, _)| *other == key).count();
        let (run, rest) = part.split_at_mut(len);
        unfinished.push((rest, position));
        let has_more_labels = position == 0 || key != SortKey::default();
        if len > 1 && has_more_labels {
            set_keys(run, position);
            run.sort_unstable();
            unfinished.push((run, position + key.len()));
        }
    }
}
