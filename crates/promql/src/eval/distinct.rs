//! Detects equal label sets among the rows of a vector.

use varve_model::{LabelSet, Labels};

use crate::source::{Rank, SeriesLabels};

/// Memory overhead of an entry in a set of label sets, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// A set of label sets. It holds only ranks for as long as different ranks imply different labels.
#[derive(Default)]
pub(super) struct DistinctLabels {
    /// The first label set, and whether each rank of its select is in the set.
    ranks: Option<(SeriesLabels, Vec<bool>)>,
    texts: LabelSet,
    bytes: usize,
}

impl DistinctLabels {
    /// Adds a label set and returns whether it is new.
    pub(super) fn insert(&mut self, labels: &SeriesLabels) -> bool {
        if let Some(set) = labels.rank().filter(|set| self.texts.is_empty() && set.is_unique()) {
            let empty = || (set.labels(), vec![false; set.all.ranked.count()]);
            let (first, is_seen) = self.ranks.get_or_insert_with(empty);
            if set.is_like(first) {
                return !std::mem::replace(&mut is_seen[set.rank as usize], true);
            }
        }
        if let Some((first, is_seen)) = self.ranks.take()
            && let Some(first) = first.rank()
        {
            for (rank, _) in (0..).zip(is_seen).filter(|(_, is_seen)| *is_seen) {
                self.insert_text(&Rank { rank, ..first }.labels());
            }
        }
        self.insert_text(labels)
    }

    fn insert_text(&mut self, labels: &Labels) -> bool {
        self.bytes += labels.memory() + ENTRY_OVERHEAD_BYTES;
        self.texts.insert(labels.clone())
    }

    /// Returns the memory that the set has added since the last call, in bytes.
    pub(super) fn take_growth(&mut self) -> usize {
        std::mem::take(&mut self.bytes)
    }
}

/// Returns whether no two of the label sets are equal.
pub(super) fn are_distinct<'a>(mut all: impl Iterator<Item = &'a SeriesLabels> + Clone) -> bool {
    // Labels that a join has added cannot make two different ranks equal.
    if let Some((first, _)) =
        all.clone().next().and_then(SeriesLabels::parts).filter(|(set, _)| set.is_unique())
    {
        let first = first.labels();
        let rank = |labels: &SeriesLabels| {
            labels.parts().filter(|(set, _)| set.is_like(&first)).map(|(set, _)| set.rank)
        };
        if let Some(mut ranks) = all.clone().map(rank).collect::<Option<Vec<u32>>>() {
            ranks.sort_unstable();
            if ranks.is_sorted_by(|a, b| a < b) {
                return true;
            }
        }
    }
    let mut seen = LabelSet::default();
    all.all(|labels| seen.insert(Labels::clone(labels)))
}
