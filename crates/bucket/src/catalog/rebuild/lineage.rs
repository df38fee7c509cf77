//! Determines whether the samples of a block are in the blocks that replaced it, or in its sources.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::TimeRanges;

use super::blocks::{StoredBlock, StoredBlocks};
use crate::catalog::block_marks::MarkKind;

/// The complete blocks that can take the place of their sources.
pub(super) struct Replacements<'a> {
    stored: &'a StoredBlocks,
    ids: HashSet<Ulid>,
    by_source: HashMap<Ulid, Vec<&'a BlockEntry>>,
}

impl<'a> Replacements<'a> {
    pub(super) fn new(
        stored: &'a StoredBlocks,
        complete: impl Iterator<Item = &'a BlockEntry>,
    ) -> Self {
        let (mut ids, mut by_source) = (HashSet::new(), HashMap::<_, Vec<_>>::new());
        for block in complete.filter(|block| ids.insert(block.id)) {
            block
                .sources
                .iter()
                .for_each(|source| by_source.entry(*source).or_default().push(block));
        }
        Self { stored, ids, by_source }
    }

    /// Returns whether complete blocks have replaced all of `block`.
    pub(super) fn replace(&self, block: &BlockEntry) -> bool {
        let own = self.stored.blocks.get(&block.id).and_then(StoredBlock::mark);
        let relisted = own.filter(|mark| mark.kind == MarkKind::Listed).map(|mark| mark.version);
        let stored = |later: &BlockEntry| self.stored.blocks.get(&later.id);
        let mut later = self.by_source.get(&block.id).cloned().unwrap_or_default();
        // A restore lists a block again and discards its replacements.
        later.retain(|later| {
            stored(later).and_then(StoredBlock::mark).is_none_or(|m| Some(m.version) > relisted)
        });
        // A compaction writes no block for a period or a hash range without series.
        let is_whole_commit = |later: &StoredBlock| {
            let mut listed = later.marks.iter().filter(|mark| mark.kind == MarkKind::Listed);
            let is_direct = later.entry.level == block.level + 1
                || listed.any(|m| Some(m.version) == own.map(|m| m.version));
            let has_own_mark = later.marks.iter().any(|mark| {
                mark.kind == MarkKind::Listed
                    && self.stored.listing.size(later.entry.id, &mark.file_name()).is_some()
            });
            is_direct
                && has_own_mark
                && later.listed_with.iter().all(|(id, _)| self.ids.contains(id))
        };
        cover(&later, block) || later.iter().filter_map(|later| stored(later)).any(is_whole_commit)
    }
}

/// Returns whether the time and hash ranges of `blocks` together contain the ranges of `block`.
fn cover(blocks: &[&BlockEntry], block: &BlockEntry) -> bool {
    let after = blocks.iter().filter_map(|other| other.max_hash.checked_add(1));
    let mut hashes =
        after.chain([block.min_hash]).filter(|hash| block.matches_hashes(*hash, *hash));
    hashes.all(|hash| {
        let times: TimeRanges =
            blocks.iter().filter(|b| b.matches_hashes(hash, hash)).map(|b| b.range).collect();
        TimeRanges::from(block.span()).without(&times).is_empty()
    })
}

/// Returns whether the `complete` sources of `block` have all of its samples. `known` has the entries
/// of some incomplete blocks.
pub(super) fn has_all_sources(
    block: &BlockEntry,
    complete: &BTreeSet<Ulid>,
    known: &BTreeMap<Ulid, BlockEntry>,
) -> bool {
    // A rollup also has the samples of raw blocks, which are not among its sources.
    if block.sources.is_empty() || block.is_derived_rollup() {
        return false;
    }
    let sources = block.sources.iter().filter_map(|id| known.get(id));
    let indirect: HashSet<&Ulid> = sources.flat_map(|source| &source.sources).collect();
    // The sources of a block have lower levels, which ends the recursion.
    let is_recoverable = |source: &BlockEntry| {
        source.level < block.level && has_all_sources(source, complete, known)
    };
    let mut direct = block.sources.iter().filter(|id| !indirect.contains(id));
    direct.all(|id| complete.contains(id) || known.get(id).is_some_and(is_recoverable))
}
