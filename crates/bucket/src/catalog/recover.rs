//! Selects the blocks that a rebuilt catalog lists. The selection uses each block's *marks*, which
//! record that a catalog version added or removed the block.
//!
//! A block shipped by an ingester counts as committed, because its samples were acknowledged to
//! their senders. A compacted block counts as committed if it has a mark or was itself compacted
//! into a committed block. If a compacted block is not committed, its source blocks are listed
//! instead. The sources still exist, because garbage collection writes any missing marks before it
//! deletes blocks (invariant C-10 in `docs/formats/catalog.md`).

use std::collections::{BTreeSet, HashMap, HashSet};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::window_end;

use super::CutKey;
use super::block_marks::{Mark, MarkKind};

/// A complete or quarantined block, and its marks.
pub(crate) struct Candidate {
    pub(crate) entry: BlockEntry,
    pub(crate) marks: Vec<Mark>,
    /// The other blocks that were added in the same catalog version as this block, each with the
    /// mark that names it.
    pub(crate) listed_with: Vec<(Ulid, Mark)>,
}

/// The reason why a rebuilt catalog does not list a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OmitReason {
    Replaced,
    Removed,
    Uncommitted,
}

/// The content of a rebuilt catalog.
#[derive(Default)]
pub(crate) struct RecoveredEntries {
    pub(crate) listed: Vec<BlockEntry>,
    pub(crate) gone: Vec<(Ulid, OmitReason)>,
    /// The cuts of all shipped blocks. A cut stays committed even if its block is no longer listed.
    pub(crate) cuts: BTreeSet<CutKey>,
}

impl Candidate {
    /// Returns the mark with the highest version, which takes precedence.
    fn mark(&self) -> Option<Mark> {
        self.marks.iter().max_by_key(|m| m.version).copied()
    }

    fn is(&self, kind: MarkKind) -> bool {
        self.mark().is_some_and(|m| m.kind == kind)
    }

    fn cut(&self) -> Option<CutKey> {
        cut_of(&self.entry)
    }

    /// Returns the data version from the block's `block.json`. If it has none, returns the earliest
    /// catalog version that listed the block, according to its marks.
    ///
    /// The result may be later than the block's original `data_version`, which is safe. At worst, a
    /// rollup that already includes the block's samples is treated as if it did not.
    fn data_version(&self) -> Option<u64> {
        if self.entry.data_version > 0 && self.entry.quarantine_reason.is_none() {
            return Some(self.entry.data_version);
        }
        let listed = self.marks.iter().filter(|m| m.kind == MarkKind::Listed);
        listed.map(|m| m.version).min()
    }
}

/// Copies each `listed` mark to the other blocks that were added in the same catalog version. Their
/// own marks may be missing if the writer crashed.
fn share_marks(candidates: &mut [Candidate]) {
    let shared: Vec<(Ulid, Mark)> = candidates.iter().flat_map(|b| b.listed_with.clone()).collect();
    for (id, mark) in shared {
        if let Ok(at) = candidates.binary_search_by_key(&id, |b| b.entry.id) {
            candidates[at].marks.push(mark);
        }
    }
}

/// Returns the cut that a block was shipped for, or `None` if the block was compacted or imported.
pub(crate) fn cut_of(entry: &BlockEntry) -> Option<CutKey> {
    let window_end = window_end(entry.range.end);
    let cut = CutKey { partition: entry.partition, window_end, cut: entry.cut };
    (entry.level == 0 && entry.index > 0).then_some(cut)
}

/// Selects the blocks to list from `candidates`, which must be sorted by ID. `gone` holds the cuts
/// whose blocks were garbage collected, and `version` is the version being created.
pub(crate) fn choose(
    mut candidates: Vec<Candidate>,
    gone: BTreeSet<CutKey>,
    version: u64,
) -> RecoveredEntries {
    share_marks(&mut candidates);
    let replaced = replaced(&candidates);
    // If a cut's block was replaced or removed, no other block of that cut may be listed.
    let mut taken: HashSet<CutKey> = gone.iter().copied().collect();
    let mut chosen = RecoveredEntries { cuts: gone, ..RecoveredEntries::default() };
    let mut reasons: Vec<Option<OmitReason>> = Vec::with_capacity(candidates.len());
    for block in &candidates {
        let reason = if replaced.contains(&block.entry.id) {
            Some(OmitReason::Replaced)
        } else if block.is(MarkKind::Removed) {
            Some(OmitReason::Removed)
        } else if block.entry.level > 0 && block.mark().is_none() {
            Some(OmitReason::Uncommitted)
        } else {
            None
        };
        if matches!(reason, Some(OmitReason::Replaced | OmitReason::Removed))
            || block.is(MarkKind::Listed)
        {
            taken.extend(block.cut());
        }
        reasons.push(reason);
    }
    for (mut block, reason) in candidates.into_iter().zip(reasons) {
        chosen.cuts.extend(block.cut());
        let second = reason.is_none()
            && !block.is(MarkKind::Listed)
            && block.cut().is_some_and(|cut| !taken.insert(cut));
        match reason.or(second.then_some(OmitReason::Uncommitted)) {
            Some(why) => chosen.gone.push((block.entry.id, why)),
            None => {
                block.entry.data_version = block.data_version().unwrap_or(version);
                chosen.listed.push(block.entry);
            }
        }
    }
    chosen
}

/// Returns the blocks that are sources of committed blocks.
fn replaced(candidates: &[Candidate]) -> HashSet<Ulid> {
    let by_id: HashMap<Ulid, &Candidate> = candidates.iter().map(|b| (b.entry.id, b)).collect();
    let mut todo: Vec<&Candidate> = candidates.iter().filter(|b| !b.marks.is_empty()).collect();
    let mut replaced = HashSet::new();
    while let Some(block) = todo.pop() {
        for source in &block.entry.sources {
            if replaced.insert(*source) {
                todo.extend(by_id.get(source));
            }
        }
    }
    replaced
}
