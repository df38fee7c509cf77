//! Chooses the blocks of a rebuilt catalog, and determines the periods that they lack.
//!
//! The *current* blocks are listed in the base version, or were committed later. A current
//! block is omitted only if its replacement is complete. An incomplete one is represented by its
//! sources, and its period is missing unless these are complete.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{TimeRange, TimeRanges};

use super::blocks::{StoredBlock, StoredBlocks};
use super::lineage::{Replacements, has_all_sources};
use super::versions::{Base, NewestVersion};
use crate::catalog::block_marks::MarkKind;
use crate::catalog::overlap::rollups_overlap;
use crate::catalog::{CatalogContents, CutKey, UndoRecord};

/// The information in the bucket that does not depend on the base version.
pub(super) struct Evidence<'a> {
    pub(super) stored: &'a StoredBlocks,
    pub(super) newest: &'a NewestVersion,
    /// The cuts whose blocks were garbage collected.
    pub(super) collected_cuts: BTreeSet<CutKey>,
    pub(super) undos: Vec<UndoRecord>,
    /// The latest recorded raw horizon.
    pub(super) raw_horizon: Option<i64>,
}

/// The result for one base version.
pub(super) struct Selection {
    pub(super) contents: CatalogContents,
    pub(super) base: Option<u64>,
    pub(super) missing: TimeRanges,
    /// The imports whose samples the current blocks have.
    pub(super) imports: HashSet<Ulid>,
}

impl Selection {
    pub(super) fn missing_ms(&self) -> u128 {
        self.missing
            .as_slice()
            .iter()
            .map(|range| u128::from(range.end.abs_diff(range.start)))
            .sum()
    }
}

/// The state of one selection.
struct Selector<'a> {
    evidence: &'a Evidence<'a>,
    base: Option<&'a Base>,
    in_base: HashSet<Ulid>,
    /// The entries of all known blocks, except for the blocks of undone imports.
    known: BTreeMap<Ulid, BlockEntry>,
    current: BTreeSet<Ulid>,
    /// The known blocks that can be listed.
    complete: BTreeSet<Ulid>,
}

impl Evidence<'_> {
    /// Selects the blocks, starting from `base`. If `imports` is given, all other imports are omitted.
    pub(super) fn select(&self, base: Option<&Base>, imports: Option<&HashSet<Ulid>>) -> Selection {
        let of_base = base.map_or(&[][..], |base| &base.contents.blocks);
        let mut known: BTreeMap<_, _> =
            self.stored.blocks.iter().map(|(id, b)| (*id, b.dated_entry())).collect();
        for mut entry in of_base.iter().chain(&self.newest.contents.blocks).cloned() {
            let is_quarantined =
                known.get(&entry.id).is_some_and(|b| b.quarantine_reason.is_some());
            if !is_quarantined || self.stored.listing.defect(&entry).is_none() {
                self.stored.listing.omit_missing_filter(&mut entry);
                known.insert(entry.id, entry);
            }
        }
        let undone = self.undone_imports(base);
        let is_kept =
            |id: &Ulid| !undone.contains(id) && imports.is_none_or(|kept| kept.contains(id));
        // An undo removes only the blocks that have no other samples, and the rollups of these blocks.
        known.retain(|_, block| {
            let provenance = &block.provenance;
            match block.is_derived_rollup() && !provenance.is_only_imported() {
                true => !provenance.imports().iter().any(|id| undone.contains(id)),
                false => !provenance.is_only_imported() || provenance.imports().iter().any(is_kept),
            }
        });
        let is_complete = |block: &&BlockEntry| {
            block.quarantine_reason.is_some() || self.stored.listing.defect(block).is_none()
        };
        let complete = known.values().filter(is_complete).map(|block| block.id).collect();
        let in_base: HashSet<Ulid> = of_base.iter().map(|block| block.id).collect();
        let listed = of_base.iter().chain(&self.newest.contents.blocks).map(|block| block.id);
        let current =
            listed.chain(self.committed_after(base)).filter(|id| known.contains_key(id)).collect();
        Selector { evidence: self, base, in_base, known, current, complete }.finish()
    }

    /// Returns the imports that were undone after `base`.
    fn undone_imports(&self, base: Option<&Base>) -> HashSet<Ulid> {
        let mut imports = HashSet::new();
        for undo in self.undos.iter().filter(|undo| undo.version >= version_of(base)) {
            let is_undo = |b: &&StoredBlock| {
                b.marks.iter().any(|m| m.kind == MarkKind::Removed && m.version == undo.version + 1)
            };
            let removed =
                self.stored.blocks.values().filter(|_| undo.imports.is_empty()).filter(is_undo);
            let removed = removed
                .filter(|block| !block.entry.is_derived_rollup())
                .map(|block| &block.entry.provenance);
            imports.extend(
                removed
                    .filter(|p| p.is_only_imported())
                    .flat_map(|p| p.imports())
                    .chain(&undo.imports),
            );
        }
        imports
    }

    /// Returns the blocks whose directories show that they were committed after `base`.
    ///
    /// A shipped block counts as committed without a mark, because its samples were acknowledged. With
    /// a base, later removals are ignored, because they may depend on blocks that are missing.
    /// Retention and the recorded deletions repeat them.
    fn committed_after(&self, base: Option<&Base>) -> Vec<Ulid> {
        let (version, all) = (version_of(base), || self.stored.blocks.values());
        let of_base = base.iter().flat_map(|base| &base.contents.blocks);
        let earlier =
            all().filter(|block| block.mark().is_some_and(|mark| mark.version <= version));
        let settled: HashSet<&Ulid> =
            earlier.map(|b| &b.entry).chain(of_base).flat_map(|b| &b.sources).collect();
        let marked = || all().filter(|block| block.mark().is_some()).map(|block| &block.entry);
        let listed = || marked().chain(&self.newest.contents.blocks);
        let compacted: HashSet<&Ulid> = listed().flat_map(|block| &block.sources).collect();
        let unmarked =
            all().filter(|block| compacted.contains(&block.entry.id)).map(|block| &block.entry);
        // A cut can be uploaded several times, but only one of its blocks is committed.
        let mut cuts: HashSet<CutKey> = listed().chain(unmarked).filter_map(CutKey::of).collect();
        cuts.extend(base.iter().flat_map(|base| &base.contents.cuts).chain(&self.collected_cuts));
        let is_undone = |block: &BlockEntry| {
            let removes = |undo: &UndoRecord| {
                (block.source_version..version).contains(&undo.version)
                    && undo.range.overlaps(&block.range)
            };
            !block.provenance.is_empty() && self.undos.iter().any(removes)
        };
        // The blocks of one import job share their cut, which has the window of the last block.
        let is_import = |cut: &CutKey| cut.partition == CutKey::IMPORT_PARTITION;
        let imported: HashSet<u64> = base
            .iter()
            .flat_map(|base| &base.contents.cuts)
            .filter(|cut| is_import(cut))
            .map(|cut| cut.cut)
            .collect();
        let is_earlier_import = |block: &BlockEntry| {
            block.level == 0
                && CutKey::of(block)
                    .is_some_and(|cut| is_import(&cut) && imported.contains(&cut.cut))
        };
        let mut is_later = |block: &StoredBlock| match (block.mark(), &block.entry) {
            (Some(mark), _) => {
                mark.version > version && (base.is_some() || mark.kind != MarkKind::Removed)
            }
            (None, entry)
                if settled.contains(&entry.id) || is_undone(entry) || is_earlier_import(entry) =>
            {
                false
            }
            (None, entry) if compacted.contains(&entry.id) => true,
            (None, entry) => {
                entry.level == 0 && CutKey::of(entry).is_none_or(|cut| cuts.insert(cut))
            }
        };
        // Prefer the complete upload of a cut.
        let (complete, incomplete): (Vec<_>, Vec<_>) =
            all().partition(|block| block.defect.is_none());
        complete
            .into_iter()
            .chain(incomplete)
            .filter(|block| is_later(block))
            .map(|block| block.entry.id)
            .collect()
    }
}

impl Selector<'_> {
    fn finish(mut self) -> Selection {
        let (blocks, lost) = loop {
            let (blocks, lost) = self.resolve();
            let overlapping = overlapping_rollups(&blocks);
            if overlapping.is_empty() {
                break (blocks, lost);
            }
            self.complete.retain(|id| !overlapping.contains(id));
        };
        let (Evidence { stored, newest, .. }, base) =
            (self.evidence, self.base.map(|base| &base.contents));
        let mut contents =
            CatalogContents { blocks, leaves: BTreeMap::new(), ..newest.contents.clone() };
        contents.raw_horizon = base
            .map_or(self.evidence.raw_horizon.max(contents.raw_horizon), |base| base.raw_horizon);
        contents.cuts.extend(self.current.iter().filter_map(|id| CutKey::of(&self.known[id])));
        match base {
            Some(base) => contents.cuts.extend(&base.cuts),
            None => {
                let shipped = stored.blocks.values().filter_map(|block| CutKey::of(&block.entry));
                contents.cuts.extend(shipped.chain(self.evidence.collected_cuts.iter().copied()));
            }
        }
        // An ingester that still has the samples of a lost block ships them again.
        lost.iter().filter_map(CutKey::of).for_each(|cut| _ = contents.cuts.remove(&cut));
        let missing = self.missing(&contents, &lost);
        let imports = self
            .current
            .iter()
            .flat_map(|id| self.known[id].provenance.imports())
            .copied()
            .collect();
        Selection { contents, base: base.map(|base| base.version), missing, imports }
    }

    /// Returns the blocks to list, in the order of their precedence, and the current blocks whose
    /// samples these may lack.
    fn resolve(&self) -> (Vec<BlockEntry>, Vec<BlockEntry>) {
        let stored = self.evidence.stored;
        let is_removed = |id: &Ulid| {
            stored
                .blocks
                .get(id)
                .and_then(StoredBlock::mark)
                .is_some_and(|m| m.kind == MarkKind::Removed)
        };
        let complete = |ids: Vec<Ulid>| {
            ids.into_iter().filter(|id| self.complete.contains(id)).map(|id| &self.known[&id])
        };
        // Without a base, a removal also applies to the sources of the removed block.
        let removed = self.known.keys().filter(|id| self.base.is_none() && is_removed(id));
        let committed: Vec<Ulid> = self.current.iter().chain(removed).copied().collect();
        let replacements = Replacements::new(stored, complete(committed.clone()));
        let current = self
            .current
            .iter()
            .map(|id| &self.known[id])
            .filter(|block| !replacements.replace(block));
        let (mut blocks, mut lost): (Vec<_>, Vec<_>) =
            current.cloned().partition(|block| self.complete.contains(&block.id));
        blocks.sort_by_key(|block| (!self.in_base.contains(&block.id), block.level));

        let sources = lost.iter().flat_map(|block| block.sources.iter().copied());
        let replacements =
            Replacements::new(stored, complete(committed.into_iter().chain(sources).collect()));
        let mut listed: HashSet<Ulid> = blocks.iter().map(|block| block.id).collect();
        for block in &lost {
            for source in complete(block.sources.clone()) {
                if !replacements.replace(source) && listed.insert(source.id) {
                    // A source has no newer samples than its replacement.
                    let data_version = if source.data_version > 0 {
                        source.data_version
                    } else {
                        block.data_version
                    };
                    blocks.push(BlockEntry { data_version, ..source.clone() });
                }
            }
        }
        lost.retain(|block| {
            (self.in_base.contains(&block.id) || !is_removed(&block.id))
                && !has_all_sources(block, &self.complete, &self.known)
        });
        (blocks, lost)
    }

    /// Returns the periods in which `contents` may lack committed samples.
    fn missing(&self, contents: &CatalogContents, lost: &[BlockEntry]) -> TimeRanges {
        let (newest_version, newest) = (self.evidence.newest, &self.evidence.newest.contents);
        let in_newest: HashSet<Ulid> = newest.blocks.iter().map(|block| block.id).collect();
        // The base has the samples of these blocks, except in the periods that received more.
        let is_compacted = |block: &&BlockEntry| {
            self.base.is_some()
                && !self.in_base.contains(&block.id)
                && (in_newest.contains(&block.id) || block.is_derived_rollup())
        };
        let (compacted, others): (Vec<_>, Vec<_>) = lost.iter().partition(is_compacted);
        let unknown = newest_version.unknown_leaves(contents, &self.evidence.collected_cuts);
        let [horizon, expired] = [contents, newest].map(|of| of.raw_horizon.unwrap_or(i64::MIN));
        let doubtful = compacted.into_iter().map(|block| contents.needed_period(block));
        let doubtful =
            doubtful.chain(unknown.iter().map(|leaf| TimeRange::new(leaf.start, leaf.window_end)));
        let doubtful: TimeRanges =
            doubtful.chain([TimeRange::new(horizon, expired.max(horizon))]).collect();
        let doubtful =
            self.base.map_or(doubtful.clone(), |base| doubtful.intersection(&base.later_samples));
        doubtful.union(&others.into_iter().map(|block| contents.needed_period(block)).collect())
    }
}

fn version_of(base: Option<&Base>) -> u64 {
    base.map_or(0, |base| base.contents.version)
}

/// Returns the derived rollups that overlap an earlier one of `blocks` (invariant C-11).
fn overlapping_rollups(blocks: &[BlockEntry]) -> HashSet<Ulid> {
    let (mut by_end, mut longest) = (BTreeMap::<(i64, Ulid), &BlockEntry>::new(), 0);
    let mut overlapping = HashSet::new();
    for block in blocks.iter().filter(|block| block.is_derived_rollup()) {
        let TimeRange { start, end } = block.range;
        let near = by_end
            .range((start, Ulid::nil())..)
            .take_while(|((other, _), _)| *other < end.saturating_add(longest));
        if near.into_iter().any(|(_, other)| rollups_overlap(block, other)) {
            overlapping.insert(block.id);
        } else {
            by_end.insert((end, block.id), block);
            longest = longest.max(end.saturating_sub(start));
        }
    }
    overlapping
}
