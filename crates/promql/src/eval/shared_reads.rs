//! Finds the selectors of an evaluation that share a read; see [`Overlap`].

use std::collections::HashMap;
use std::sync::Arc;

use super::root::{NodeKey, Root};
use crate::classic;
use crate::engine::EngineOptions;
use crate::plan::Leaf;
use crate::source::{Overlap, Rollups, overlap_classes};

/// The condition under which selectors share a read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Sharing {
    /// They may select the same sample.
    #[default]
    Overlapping,
    /// They have equal matchers and time ranges. Such a read is never larger than one selector's.
    Equal,
}

/// The read that a selector shares with other selectors.
pub(super) struct SharedRead {
    /// The plan node of the first selector.
    pub(super) first: NodeKey,
    /// The number of selectors.
    pub(super) selectors: usize,
    /// The combined rollup requirements of the selectors with this selector's matchers and range.
    pub(super) rollups: Rollups,
    pub(super) overlap: Overlap,
}

/// A selector and the index of its root.
type RootLeaf = (usize, Leaf);

/// The shared reads of an evaluation.
#[derive(Default)]
pub(super) struct SharedReads {
    by_selector: HashMap<NodeKey, SharedRead>,
    /// Whether any read would be divided with [`Sharing::Equal`].
    pub(super) has_unequal_selectors: bool,
}

impl SharedReads {
    /// Finds the shared reads of the selectors that satisfy `is_read`. `is_repeated` specifies whether
    /// a selector may be evaluated several times.
    pub(super) fn find(
        options: &EngineOptions,
        (roots, is_read): (&[Root<'_>], impl Fn(NodeKey) -> bool),
        sharing: Sharing,
        is_repeated: bool,
    ) -> Arc<Self> {
        let mut all = Self::default();
        let mut leaves = Vec::new();
        for root in roots {
            leaves.extend(root.plan.leaves().into_iter().map(|leaf| (root.index, leaf)));
        }
        leaves.retain(|(root, leaf)| is_read((*root, leaf.node_id)));
        if leaves.len() < 2 {
            return Arc::new(all);
        }
        let sets = equal_selectors(leaves);
        let reads = |(_, leaf): &RootLeaf| classic::selections(options, leaf.selection.clone());
        let classes = match sharing {
            Sharing::Overlapping => {
                overlap_classes(&sets.iter().map(|set| reads(&set[0])).collect::<Vec<_>>())
            }
            Sharing::Equal => (0..sets.len()).map(|set| vec![set]).collect(),
        };
        for class in classes {
            all.has_unequal_selectors |= class.len() > 1;
            let leaves = || class.iter().flat_map(|set| &sets[*set]);
            let (root, leaf) = &sets[class[0]][0];
            let (first, selectors) = ((*root, leaf.node_id), leaves().count());
            if selectors < 2 {
                continue;
            }
            let overlap = Overlap::new(leaves().flat_map(reads).collect(), is_repeated);
            for (root, Leaf { node_id, selection, .. }) in leaves() {
                let (rollups, overlap) = (selection.rollups.clone(), overlap.clone());
                let read = SharedRead { first, selectors, rollups, overlap };
                all.by_selector.insert((*root, *node_id), read);
            }
        }
        Arc::new(all)
    }

    /// Returns the read of a selector, if it is shared.
    pub(super) fn get(&self, selector: NodeKey) -> Option<&SharedRead> {
        self.by_selector.get(&selector)
    }
}

/// Groups the selectors with equal matchers and time ranges, and combines their rollup requirements.
fn equal_selectors(leaves: Vec<RootLeaf>) -> Vec<Vec<RootLeaf>> {
    let (mut sets, mut indexes) = (Vec::<Vec<RootLeaf>>::new(), HashMap::new());
    for (root, leaf) in leaves {
        let (matchers, range) = (Arc::clone(&leaf.selection.matchers), leaf.selection.range);
        let index = *indexes.entry((matchers, range.start, range.end)).or_insert(sets.len());
        sets.resize_with(sets.len().max(index + 1), Vec::new);
        sets[index].push((root, leaf));
    }
    for set in sets.iter_mut().filter(|set| set.len() > 1) {
        let mut rollups = set[0].1.selection.rollups.clone();
        set[1..].iter().for_each(|(_, leaf)| rollups.merge(&leaf.selection.rollups));
        set.iter_mut().for_each(|(_, leaf)| leaf.selection.rollups.clone_from(&rollups));
    }
    sets
}
