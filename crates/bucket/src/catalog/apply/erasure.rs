//! Applies the parts of a catalog change that concern sample deletions. A change can add a deletion
//! and mark blocks as *clean* (free of deleted samples). Deletions that no longer affect any block
//! are dropped.

use std::collections::HashSet;

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{Deletion, TimeRange, window_end};

use super::Draft;
use crate::catalog::error::Result;
use crate::catalog::{BlockKey, Change, CleanBlocks, ListedDeletion, deletions};

/// The deletion-related updates that a change makes.
#[derive(Default)]
pub(super) struct Erasure {
    new: Option<ListedDeletion>,
    /// Blocks to mark as clean. Each block is paired with a catalog version: no deletion up to that
    /// version affects the block.
    cleaned: Vec<(BlockKey, u64)>,
    /// Deletions that no longer affect any block.
    finished: HashSet<Ulid>,
}

impl Erasure {
    pub(super) fn is_empty(&self) -> bool {
        self.new.is_none() && self.cleaned.is_empty() && self.finished.is_empty()
    }
}

impl Draft {
    /// Computes the deletion-related updates of a change without applying them.
    pub(super) async fn plan_erasure(&mut self, change: &Change) -> Result<Erasure> {
        let mut erasure = Erasure::default();
        if let Some(requested) = &change.delete {
            deletions::check_limits(self.base.tenant(), &self.deletions, &requested.deletion)?;
            let deletion =
                Deletion { version: self.base.version() + 1, ..requested.deletion.clone() };
            erasure.new = Some(ListedDeletion { deletion, ..*requested });
        }
        if let Some(clean) = &change.clean {
            for block in &clean.blocks {
                let listed = self.listed(block.id, block.range_end).await?;
                if listed.is_some_and(|entry| {
                    entry.source_version.max(entry.clean_version) < clean.version
                }) {
                    erasure.cleaned.push((*block, clean.version));
                }
            }
            erasure.finished = self.finished_deletions(clean).await?;
        }
        Ok(erasure)
    }

    /// Returns the deletions that affect no block once the blocks in `clean` are marked as clean.
    async fn finished_deletions(&self, clean: &CleanBlocks) -> Result<HashSet<Ulid>> {
        let is_old = |listed: &&ListedDeletion| listed.deletion.version <= clean.version;
        let mut old: Vec<&ListedDeletion> = self.deletions.iter().filter(is_old).collect();
        let start = old.iter().map(|listed| listed.deletion.range.start).min();
        let end = old.iter().map(|listed| listed.deletion.range.end).max();
        let range = TimeRange::new(start.unwrap_or_default(), end.unwrap_or_default());
        let of_base = self.base.blocks(range).await?;
        let is_same = |b: &&BlockEntry| !self.windows.contains_key(&window_end(b.range.end));
        let clean: HashSet<Ulid> = clean.blocks.iter().map(|block| block.id).collect();
        let all = of_base.iter().filter(is_same).chain(self.loaded_blocks());
        let all: Vec<&BlockEntry> = all.filter(|block| !clean.contains(&block.id)).collect();
        old.retain(|listed| !all.iter().any(|block| block.may_be_affected_by(&listed.deletion)));
        Ok(old.into_iter().map(|listed| listed.id).collect())
    }

    pub(super) async fn erase(&mut self, erasure: Erasure) -> Result<()> {
        for (block, version) in erasure.cleaned {
            let window = self.window(window_end(block.range_end)).await?;
            let found = window.all.blocks.iter_mut().filter(|listed| listed.id == block.id);
            found.for_each(|listed| listed.clean_version = version);
            window.rewritten = true;
        }
        debug_assert!(
            self.deletions.iter().filter(|listed| erasure.finished.contains(&listed.id)).all(
                |listed| !self.loaded_blocks().any(|b| b.may_be_affected_by(&listed.deletion))
            ),
            "C-12: a deletion is dropped while a block may hold its samples"
        );
        self.deletions.retain(|listed| !erasure.finished.contains(&listed.id));
        self.deletions.extend(erasure.new);
        Ok(())
    }
}
