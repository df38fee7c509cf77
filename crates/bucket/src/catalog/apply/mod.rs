//! Builds the next catalog version in memory and uploads the leaves that changed. A *leaf* is an
//! object that lists the blocks of one two-hour window. The version's *manifest* references its
//! leaves.
//!
//! Normally each changed window gets a new leaf. When several processes compete to commit, writing
//! leaves is wasteful: the leaves of every losing process are discarded, and the extra write slows
//! down the winner. In that case, newly shipped blocks are listed in the manifest itself, as
//! *fresh* entries. Fresh entries move to a leaf when a later commit writes leaves, or when there
//! are too many of them.

mod erasure;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::window_end;

use super::error::{CatalogError, Result};
use super::format::{Leaf, LeafRef, Manifest};
use super::overlap::rollups_overlap;
use super::snapshot::Snapshot;
use super::tenant::Inner;
use super::{Cause, Change, ListedDeletion};
use crate::paths;

/// Maximum number of concurrent leaf writes.
const WRITES_IN_FLIGHT: usize = 16;

/// Maximum total number of block entries and cut keys that are stored directly in a manifest
/// instead of in leaves.
const MAX_FRESH: usize = 1024;
/// Maximum total size in bytes of the label filters that are stored directly in a manifest. Every
/// commit writes them again, and every querier reads them again.
const MAX_FRESH_FILTER_BYTES: usize = 1 << 20;

/// Where a commit stores the entries that it adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// Entries are stored in leaves, which are separate objects that each list one window's blocks.
    Leaves,
    /// Entries are stored in the manifest itself (as *fresh* entries), if they fit.
    Manifest,
}

/// The outcome of applying a change to a draft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyOutcome {
    /// The change was applied to the draft.
    Applied,
    /// The base version already contains the change.
    AlreadyApplied,
}

/// The next catalog version, while it is being built in memory.
pub(crate) struct Draft {
    base: Arc<Snapshot>,
    /// The windows that have been loaded, by window end.
    windows: BTreeMap<i64, Window>,
    causes: Vec<Cause>,
    /// The time up to which raw samples have expired in the new version.
    raw_horizon: Option<i64>,
    /// The active deletions of the new version. See [`Manifest::deletions`].
    deletions: Vec<ListedDeletion>,
}

/// The state of one window in a draft.
struct Window {
    /// All block entries and committed cuts of the window, including the draft's changes.
    all: Leaf,
    /// The entries and cuts that are not in the base version.
    added: Leaf,
    /// Whether an entry of the base version was removed or modified.
    rewritten: bool,
}

impl Window {
    fn is_changed(&self) -> bool {
        self.rewritten || self.added.len() > 0
    }

    fn remove(&mut self, id: Ulid) {
        self.all.blocks.retain(|b| b.id != id);
        self.added.blocks.retain(|b| b.id != id);
        self.rewritten = true;
    }

    fn modify(&mut self, id: Ulid, change: impl FnMut(&mut BlockEntry)) {
        self.all.blocks.iter_mut().filter(|b| b.id == id).for_each(change);
        self.rewritten = true;
    }
}

impl Draft {
    pub(crate) fn new(base: Arc<Snapshot>) -> Self {
        let Manifest { raw_horizon, deletions, .. } = base.manifest();
        let (raw_horizon, deletions) = (*raw_horizon, deletions.clone());
        Self { base, windows: BTreeMap::new(), causes: Vec::new(), raw_horizon, deletions }
    }

    /// Returns the version that the draft is based on.
    pub(super) fn base(&self) -> &Snapshot {
        &self.base
    }

    /// Returns the blocks that the draft's changes have added.
    pub(super) fn added_blocks(&self) -> impl Iterator<Item = &BlockEntry> {
        self.windows.values().flat_map(|window| &window.added.blocks)
    }

    /// Returns the blocks of the loaded windows, including the draft's changes.
    fn loaded_blocks(&self) -> impl Iterator<Item = &BlockEntry> {
        self.windows.values().flat_map(|window| &window.all.blocks)
    }

    async fn window(&mut self, window: i64) -> Result<&mut Window> {
        Ok(match self.windows.entry(window) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let all = self.base.window(window).await?;
                entry.insert(Window { all, added: Leaf::empty(window), rewritten: false })
            }
        })
    }

    /// Returns the entry of block `id`, whose range ends at `range_end`, if the block is listed.
    async fn listed(&mut self, id: Ulid, range_end: i64) -> Result<Option<&BlockEntry>> {
        let blocks = &self.window(window_end(range_end)).await?.all.blocks;
        let at = blocks.binary_search_by_key(&id, |b| b.id).ok();
        Ok(at.and_then(|at| blocks.get(at)))
    }

    /// Applies a change completely or not at all. `admit` is called for each added block and can
    /// reject the change.
    pub(crate) async fn apply(
        &mut self,
        change: &Change,
        admit: impl Fn(&BlockEntry) -> Result<()>,
    ) -> Result<ApplyOutcome> {
        if let Cause::Ship(cut) = change.cause {
            let window = self.window(cut.window_end).await?;
            if window.all.cuts.binary_search(&cut).is_ok() {
                return Ok(ApplyOutcome::AlreadyApplied);
            }
        }
        let mut listed = 0;
        for entry in &change.add {
            listed += usize::from(self.listed(entry.id, entry.range.end).await?.is_some());
        }
        if listed > 0 && listed == change.add.len() {
            return Ok(ApplyOutcome::AlreadyApplied);
        }
        if listed > 0 {
            let detail = format!(
                "{listed} of the {} added blocks are already in the catalog",
                change.add.len()
            );
            return Err(CatalogError::Invalid(detail));
        }
        if change.base.is_some_and(|base| base != self.base.version() || !self.causes.is_empty()) {
            return Err(CatalogError::Changed { tenant: self.base.tenant().clone() });
        }
        let (mut present, mut newest) = (Vec::new(), None);
        for removed in &change.remove {
            if let Some(entry) = self.listed(removed.id, removed.range_end).await? {
                newest = newest.max(Some(entry.data_version));
                present.push(*removed);
            } else if !change.add.is_empty() {
                let version = self.base.version();
                return Err(CatalogError::BlockGone { id: removed.id, version });
            }
        }
        for block in &change.required {
            if self.listed(block.id, block.range_end).await?.is_none() {
                let version = self.base.version();
                return Err(CatalogError::BlockGone { id: block.id, version });
            }
        }
        let mut damaged = change.quarantine.as_ref();
        if let Some(block) = damaged {
            let listed = self.listed(block.id, block.range.end).await?;
            let applies = listed.is_some_and(|entry| match block.is_loss_acknowledged {
                true => entry.is_unacknowledged_loss(),
                false => entry.quarantine_reason.is_none(),
            });
            damaged.take_if(|_| !applies);
        }
        let mut released = change.release;
        if let Some((block, _)) = released {
            let listed = self.listed(block.id, block.range_end).await?;
            released.take_if(|_| listed.is_none_or(|entry| entry.quarantine_reason.is_none()));
        }
        let erasure = self.plan_erasure(change).await?;
        let is_empty =
            change.add.is_empty() && present.is_empty() && damaged.is_none() && released.is_none();
        if is_empty && erasure.is_empty() && change.raw_horizon <= self.raw_horizon {
            return Ok(ApplyOutcome::AlreadyApplied);
        }
        if change.restore.is_none() {
            change.add.iter().try_for_each(admit)?;
        }
        self.check_rollup_overlap(change).await?;
        for removed in present {
            self.window(window_end(removed.range_end)).await?.remove(removed.id);
        }
        if let Some(block) = damaged {
            self.window(window_end(block.range.end)).await?.modify(block.id, |entry| {
                entry.is_loss_acknowledged = block.is_loss_acknowledged;
                if !block.is_loss_acknowledged {
                    entry.quarantine_reason.clone_from(&block.quarantine_reason);
                    entry.missing_rollups.clone_from(&block.missing_rollups);
                }
            });
        }
        if let Some((block, is_new)) = released {
            let version = if is_new { self.base.version() + 1 } else { 0 };
            self.window(window_end(block.range_end)).await?.modify(block.id, |entry| {
                (entry.quarantine_reason, entry.data_version) =
                    (None, entry.data_version.max(version));
                entry.missing_rollups.clear();
                entry.is_loss_acknowledged = false;
            });
        }
        self.erase(erasure).await?;
        // A replacement block contains no newer data than the blocks that it replaces, so it
        // inherits their highest `data_version`. The exception is a replacement from which deleted
        // samples were removed: the compactor has already given it a later `data_version`, which is
        // kept.
        let data_version =
            newest.unwrap_or(if change.restore.is_some() { 0 } else { self.base.version() + 1 });
        for entry in &change.add {
            let blocks = vec![BlockEntry {
                data_version: data_version.max(entry.data_version),
                ..entry.clone()
            }];
            self.insert(Leaf { blocks, ..Leaf::empty(window_end(entry.range.end)) }).await?;
        }
        debug_assert!(
            change.add.iter().all(|new| {
                !self.loaded_blocks().any(|other| other.id != new.id && rollups_overlap(new, other))
            }),
            "C-11: an added rollup overlaps another rollup"
        );
        if let Cause::Ship(cut) = change.cause {
            self.insert(Leaf { cuts: vec![cut], ..Leaf::empty(cut.window_end) }).await?;
        }
        self.raw_horizon = self.raw_horizon.max(change.raw_horizon);
        if let Some(restore) = &change.restore {
            self.raw_horizon = restore.raw_horizon;
            self.deletions.extend_from_slice(&restore.deletions);
            self.deletions.sort_by_key(|listed| (listed.deletion.version, listed.id));
            self.deletions.dedup_by_key(|listed| listed.id);
        }
        self.causes.push(change.cause);
        Ok(ApplyOutcome::Applied)
    }

    /// Adds the block entries and cuts of `new`, which must not be listed yet, to its window.
    async fn insert(&mut self, new: Leaf) -> Result<()> {
        let window = self.window(new.window_end).await?;
        let expected_len = window.all.len() + new.len();
        window.all.merge(&new);
        debug_assert_eq!(window.all.len(), expected_len, "C-2: a block or cut is committed twice");
        window.added.merge(&new);
        Ok(())
    }

    /// Returns the entries to store directly in the new manifest. Returns `None` if leaves must be
    /// written instead, because an existing entry was removed or modified, or because the entries
    /// exceed `MAX_FRESH` or `MAX_FRESH_FILTER_BYTES`.
    fn as_fresh(&self) -> Option<Vec<Leaf>> {
        let mut fresh: BTreeMap<i64, Leaf> =
            self.base.manifest().fresh.iter().map(|leaf| (leaf.window_end, leaf.clone())).collect();
        for (end, window) in self.windows.iter().filter(|(_, window)| window.is_changed()) {
            if window.rewritten {
                return None;
            }
            fresh.entry(*end).or_insert_with(|| Leaf::empty(*end)).merge(&window.added);
        }
        let all: usize = fresh.values().map(Leaf::len).sum();
        let blocks = fresh.values().flat_map(|leaf| &leaf.blocks);
        let filters: usize = blocks.filter_map(|b| Some(b.filter.as_ref()?.size())).sum();
        (all <= MAX_FRESH && filters <= MAX_FRESH_FILTER_BYTES)
            .then(|| fresh.into_values().collect())
    }

    /// Returns the leaves to write: one for each window that changed or has fresh entries.
    async fn into_leaves(mut self) -> Result<Vec<Leaf>> {
        let base = self.base.clone();
        for fresh in &base.manifest().fresh {
            self.window(fresh.window_end).await?;
        }
        let is_due = |window: &Window| {
            window.is_changed() || base.manifest().fresh_of(window.all.window_end).is_some()
        };
        let windows = self.windows.into_values();
        Ok(windows.filter(is_due).map(|window| window.all).collect())
    }
}

/// A manifest that is ready to be written. All leaves that it references are in the bucket.
pub(crate) struct PreparedManifest {
    pub(crate) manifest: Manifest,
    /// Number of sequential round trips that preparing the manifest took.
    pub(crate) requests: u32,
}

impl Inner {
    /// Builds the manifest for a draft and writes its new leaves. The leaves are durable on return,
    /// but no committed version references them yet.
    pub(crate) async fn write_draft(
        &self,
        draft: Draft,
        destination: Destination,
        token: Ulid,
    ) -> Result<PreparedManifest> {
        let (base, now_ms) = (draft.base.clone(), self.clock.now_ms());
        let mut manifest = Manifest {
            version: base.version() + 1,
            token: token.to_string(),
            created_ms: now_ms,
            causes: draft.causes.clone(),
            raw_horizon: draft.raw_horizon,
            deletions: draft.deletions.clone(),
            ..base.manifest().clone()
        };
        base.tenant().as_str().clone_into(&mut manifest.tenant);
        if let Some(horizon) =
            draft.raw_horizon.filter(|_| draft.raw_horizon > base.manifest().raw_horizon)
        {
            self.put_raw_horizon(base.tenant(), horizon).await?;
        }
        let fresh = match destination {
            Destination::Manifest => draft.as_fresh(),
            Destination::Leaves => None,
        };
        let leaves = match fresh {
            Some(fresh) => {
                manifest.fresh = fresh;
                Vec::new()
            }
            None => {
                manifest.fresh = Vec::new();
                draft.into_leaves().await?
            }
        };
        let refs = &mut manifest.leaves;
        let mut written = Vec::with_capacity(leaves.len());
        for leaf in leaves {
            let (reference, bytes) = leaf.encode(token, now_ms)?;
            match refs.binary_search_by_key(&leaf.window_end, |l| l.window_end) {
                Ok(at) => refs[at] = reference.clone(),
                Err(at) => refs.insert(at, reference.clone()),
            }
            self.leaves.remember(base.tenant(), &reference, Arc::new(leaf), bytes.clone());
            written.push((reference, bytes));
        }
        // A leaf without blocks is kept only to detect repeated commits of its cuts. Drop it after
        // `catalog.commit_dedup_window`.
        let oldest = now_ms.saturating_sub(self.config.commit_dedup_window.as_ms());
        refs.retain(|l| l.blocks > 0 || l.changed_ms > oldest);
        self.put_leaves(base.tenant(), &written).await?;
        let requests = u32::from(!written.is_empty());
        Ok(PreparedManifest { manifest, requests })
    }

    async fn put_leaves(
        &self,
        tenant: &varve_model::TenantId,
        leaves: &[(LeafRef, bytes::Bytes)],
    ) -> Result<()> {
        stream::iter(leaves)
            .map(Ok)
            .try_for_each_concurrent(WRITES_IN_FLIGHT, |(reference, bytes)| async move {
                let path = paths::leaf(tenant, &reference.name);
                Ok(self.bucket.put(&path, bytes.clone()).await?)
            })
            .await
    }
}
