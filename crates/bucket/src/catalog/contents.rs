//! The complete contents of one catalog version, independent of the catalog's objects.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{TimeRange, TimeRanges, WINDOW_MS, window_end};

use super::error::Result;
use super::format::{Leaf, Manifest};
use super::{CutKey, ListedDeletion, Snapshot};
use crate::paths;

/// Maximum number of concurrent leaf reads.
const READS_IN_FLIGHT: usize = 64;

/// Everything that a catalog version lists. Backups store this value as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CatalogContents {
    /// The version number.
    pub version: u64,
    /// The commit time of the version, in milliseconds since the epoch.
    pub created_ms: i64,
    /// The blocks, in any order.
    pub blocks: Vec<BlockEntry>,
    /// The committed cuts.
    pub cuts: BTreeSet<CutKey>,
    /// The time up to which raw samples have expired, in milliseconds since the epoch.
    pub raw_horizon: Option<i64>,
    /// The active deletions.
    pub deletions: Vec<ListedDeletion>,
    /// The name of the leaf of each window whose blocks and cuts equal the contents of that leaf.
    pub(super) leaves: BTreeMap<i64, String>,
}

impl CatalogContents {
    /// Combines a manifest with some or all of its leaves.
    pub(super) fn new<'a>(manifest: &'a Manifest, leaves: impl Iterator<Item = &'a Leaf>) -> Self {
        let Manifest { version, created_ms, raw_horizon, .. } = *manifest;
        let deletions = manifest.deletions.clone();
        let mut contents = Self { version, created_ms, raw_horizon, deletions, ..Self::default() };
        for leaf in leaves.chain(&manifest.fresh) {
            contents.blocks.extend_from_slice(&leaf.blocks);
            contents.cuts.extend(&leaf.cuts);
        }
        contents
    }

    /// Returns the blocks and cuts as one leaf per window.
    pub(super) fn to_leaves(&self) -> BTreeMap<i64, Leaf> {
        let mut leaves = BTreeMap::new();
        for block in &self.blocks {
            let window = window_end(block.range.end);
            leaves.entry(window).or_insert_with(|| Leaf::empty(window)).blocks.push(block.clone());
        }
        for cut in &self.cuts {
            leaves
                .entry(cut.window_end)
                .or_insert_with(|| Leaf::empty(cut.window_end))
                .cuts
                .push(*cut);
        }
        leaves.values_mut().for_each(|leaf| leaf.blocks.sort_by_key(|block| block.id));
        leaves
    }

    /// Returns the period whose samples only `block` has. It is empty for a rollup that the compactor
    /// can build again from raw samples.
    pub fn needed_period(&self, block: &BlockEntry) -> TimeRange {
        let TimeRange { start, end } = block.span();
        let horizon = self.raw_horizon.unwrap_or(i64::MIN).max(start);
        TimeRange::new(start, if block.is_derived_rollup() { end.min(horizon) } else { end })
    }

    /// Removes the blocks that are lost, and returns the periods whose samples only they had. An
    /// ingester that still has the samples of such a block can ship them again.
    pub fn omit_blocks(&mut self, is_lost: impl Fn(Ulid) -> bool) -> TimeRanges {
        let lost: Vec<BlockEntry> = self.blocks.extract_if(.., |block| is_lost(block.id)).collect();
        for block in &lost {
            self.leaves.remove(&window_end(block.range.end));
            CutKey::of(block).inspect(|cut| _ = self.cuts.remove(cut));
        }
        lost.iter().map(|block| self.needed_period(block)).collect()
    }

    /// Returns the time of the newest sample, in milliseconds since the epoch.
    pub fn last_sample_ms(&self) -> Option<i64> {
        self.blocks.iter().filter(|block| !block.is_derived_rollup()).map(|b| b.max_time).max()
    }

    /// Returns the ends of the windows that have a leaf or fresh entries, even without blocks.
    pub fn windows(&self) -> BTreeSet<i64> {
        let blocks = self.blocks.iter().map(|block| window_end(block.range.end));
        let cuts = self.cuts.iter().map(|cut| cut.window_end);
        blocks.chain(cuts).chain(self.leaves.keys().copied()).collect()
    }

    /// Returns the windows of the cuts that `later` lacks. Omits the cuts of leaves that have no
    /// blocks in this version, and that commits drop after `dedup_window_ms`.
    pub fn forgotten_cuts(&self, later: &Self, dedup_window_ms: i64) -> TimeRanges {
        let used: BTreeSet<i64> = self.blocks.iter().map(|b| window_end(b.range.end)).collect();
        let oldest_ms = later.created_ms.saturating_sub(dedup_window_ms);
        let is_dropped = |window: &i64| {
            let leaf = self.leaves.get(window).and_then(|name| paths::parse_leaf_name(name));
            !used.contains(window)
                && leaf.is_some_and(|(token, _)| token.timestamp_ms().cast_signed() <= oldest_ms)
        };
        let windows = self.cuts.difference(&later.cuts).map(|cut| cut.window_end);
        windows.filter(|window| !is_dropped(window)).map(TimeRange::window).collect()
    }

    /// Estimates the time up to which the version has all samples, like
    /// [`Snapshot::complete_until_ms`].
    pub fn complete_until_ms(&self) -> i64 {
        let end = self.blocks.iter().map(|block| block.range.end.min(self.created_ms)).max();
        end.map_or(i64::MIN, |end| end.saturating_sub(2 * WINDOW_MS))
    }
}

impl Snapshot {
    /// Reads the contents of this version. Leaves that `previous` already has are not read again.
    ///
    /// # Errors
    /// Fails with `LeafMissing` if this version has been garbage collected.
    pub fn contents<'a>(
        &'a self,
        previous: &'a CatalogContents,
    ) -> BoxFuture<'a, Result<CatalogContents>> {
        Box::pin(async move {
            let manifest = self.manifest();
            let unchanged = previous.to_leaves().into_iter();
            let unchanged =
                unchanged.filter_map(|(end, leaf)| Some((previous.leaves.get(&end)?, leaf)));
            let unchanged: HashMap<&String, Leaf> = unchanged.collect();
            let (known, new): (Vec<_>, Vec<_>) = manifest
                .leaves
                .iter()
                .cloned()
                .partition(|leaf| unchanged.contains_key(&leaf.name));
            let reads = stream::iter(new).map(|leaf| async move { self.leaf(&leaf).await });
            let new: Vec<_> = reads.buffered(READS_IN_FLIGHT).try_collect().await?;
            let known = known.iter().filter_map(|leaf| unchanged.get(&leaf.name));
            let mut contents =
                CatalogContents::new(manifest, known.chain(new.iter().map(|leaf| &**leaf)));
            let whole =
                manifest.leaves.iter().filter(|leaf| manifest.fresh_of(leaf.window_end).is_none());
            contents.leaves = whole.map(|leaf| (leaf.window_end, leaf.name.clone())).collect();
            Ok(contents)
        })
    }
}
