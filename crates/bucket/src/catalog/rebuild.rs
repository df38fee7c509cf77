//! Rebuilds a lost or damaged catalog from the blocks in the bucket.
//!
//! Each block's `block.json` describes the block and names the blocks that it was compacted from.
//! Small objects in the block's directory, called *marks*, record whether the block was added to
//! the catalog or removed from it (`block_marks.rs`). With this information, a rebuild avoids
//! bringing back replaced or deleted blocks. It also ignores the output of a compaction that was
//! never committed. `recover.rs` selects the blocks.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::{BLOCK_JSON, BlockEntry, BlockError, BlockMeta, FILTER_FILE};
use varve_model::{TenantId, window_end};

use super::block_marks::Mark;
use super::error::{CatalogError, Result};
use super::floor::Floor;
use super::format::{self, Hint, Leaf, MAX_BYTES, Manifest};
use super::recover::{self, Candidate, OmitReason, RecoveredEntries};
use super::tenant::{Inner, Tenant};
use super::{Catalog, Cause, CutKey, ListedDeletion};
use crate::bucket::PutOutcome;
use crate::paths;

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;
/// Number of version numbers that a rebuild skips if no manifest or hint remains. The lost catalog
/// may have had later versions than any block refers to, and their numbers must not be reused.
const UNRECORDED_VERSIONS: u64 = 1 << 10;
/// Maximum size of a `block.json`.
const MAX_BLOCK_JSON: u64 = 16 << 20;

/// The result of a catalog rebuild.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RebuildReport {
    /// The catalog version that was created.
    pub version: u64,
    /// Number of blocks in the rebuilt catalog version.
    pub blocks: u64,
    /// Blocks that were omitted because they were compacted into other blocks.
    pub replaced: Vec<Ulid>,
    /// Blocks that were omitted because they had been removed.
    pub removed: Vec<Ulid>,
    /// Blocks that were omitted because they were never committed, or because they duplicate
    /// another upload of the same samples by an ingester.
    pub uncommitted: Vec<Ulid>,
    /// Directories that do not contain a complete block, each with the reason.
    pub skipped: Vec<(String, String)>,
}

/// Creates a new catalog version that lists every complete block of the tenant that was neither
/// replaced nor removed. Nothing else is changed or deleted.
///
/// The rebuild makes one LIST request, plus a few requests per block. It fails with `Contended` if
/// another process commits at the same time, and with `Format` if it cannot read a block's format.
pub fn rebuild_catalog<'a>(
    catalog: &'a Catalog,
    tenant: &'a TenantId,
) -> BoxFuture<'a, Result<RebuildReport>> {
    catalog.0.rebuild(tenant)
}

impl Catalog {
    /// Returns the reason why a rebuild would skip a block, such as a damaged `block.json`. Returns
    /// `None` if a rebuild can list the block.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or the block's format is not supported.
    pub async fn rebuild_obstacle(&self, tenant: &TenantId, block: Ulid) -> Result<Option<String>> {
        Ok(self.0.load_candidate(tenant, &block.to_string()).await?.err())
    }
}

fn leaf_of(leaves: &mut BTreeMap<i64, Leaf>, window: i64) -> &mut Leaf {
    leaves.entry(window).or_insert_with(|| Leaf::empty(window))
}

impl Inner {
    /// Rebuilds a tenant's catalog. See [`rebuild_catalog`].
    pub(crate) fn rebuild<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, Result<RebuildReport>> {
        Box::pin(async move {
            let mut rebuilt = RebuildReport::default();
            let found = self.complete_blocks(tenant, &mut rebuilt).await?;
            let (deletions, last) = self.recorded_deletions(tenant).await?;
            let last = self.last_used(tenant, &found, last).await?;
            rebuilt.version = last + 1;
            let RecoveredEntries { listed, gone, cuts } =
                recover::choose(found, self.deleted_cuts(tenant).await?, rebuilt.version);
            let mut leaves: BTreeMap<i64, Leaf> = BTreeMap::new();
            let remembered = self.cuts_in_leaves(tenant).await?;
            for cut in cuts.into_iter().chain(remembered) {
                let leaf = leaf_of(&mut leaves, cut.window_end);
                if let Err(at) = leaf.cuts.binary_search(&cut) {
                    leaf.cuts.insert(at, cut);
                }
            }
            for entry in listed {
                let leaf = leaf_of(&mut leaves, window_end(entry.range.end));
                leaf.blocks.push(entry);
                rebuilt.blocks += 1;
            }
            for (id, reason) in gone {
                match reason {
                    OmitReason::Replaced => rebuilt.replaced.push(id),
                    OmitReason::Removed => rebuilt.removed.push(id),
                    OmitReason::Uncommitted => rebuilt.uncommitted.push(id),
                }
            }
            self.write_rebuilt(tenant, rebuilt.version, leaves, deletions).await?;
            self.tenant(tenant).cache.lock().invalidate();
            Ok(rebuilt)
        })
    }

    /// Returns the highest version number that any object in the bucket refers to.
    ///
    /// Versions that have not been garbage collected must be numbered without gaps. If any of their
    /// manifests is missing, this method therefore records all versions up to the returned one as
    /// garbage collected.
    async fn last_used(
        &self,
        tenant: &TenantId,
        blocks: &[Candidate],
        recorded: u64,
    ) -> Result<u64> {
        let state = self.tenant(tenant);
        let floor = self.read_floor(tenant, &state).await?;
        let listing = self.bucket.list_dir(&paths::catalog(tenant)).await?;
        let listed = listing.objects.iter();
        let listed = listed.filter_map(|o| paths::manifest_version(o.path.file_name()));
        let mut above: Vec<u64> = listed.filter(|v| *v > floor.version).collect();
        above.sort_unstable();
        let path = paths::hint(tenant);
        let hint = match self.bucket.get(&path, 4096).await {
            Ok(bytes) => format::decode::<Hint>(&path, &bytes).map_or(0, |hint| hint.version),
            Err(error) if error.is_not_found() => 0,
            Err(error) => return Err(error.into()),
        };
        let marked = blocks.iter().flat_map(|b| &b.marks).map(|m| m.version);
        let known = blocks.iter().map(|b| b.entry.source_version.max(b.entry.clean_version));
        let max_referenced = marked.chain(known).max().unwrap_or(0).max(recorded);
        let mut last =
            above.last().copied().unwrap_or(0).max(hint).max(floor.version).max(max_referenced);
        if above.is_empty() && hint == 0 && !blocks.is_empty() {
            // Ingesters may have seen a later version that no remaining object refers to.
            last += UNRECORDED_VERSIONS;
        }
        let is_contiguous = (floor.version + 1..=last).eq(above);
        if !is_contiguous {
            self.raise_to(tenant, &state, floor, last).await?;
        }
        Ok(last)
    }

    async fn raise_to(
        &self,
        tenant: &TenantId,
        state: &Tenant,
        floor: Floor,
        version: u64,
    ) -> Result<()> {
        if !self.raise_floor(tenant, state, floor, version, version).await? {
            return Err(CatalogError::Contended { tenant: tenant.clone(), lost: 1, ms: 0 });
        }
        Ok(())
    }

    /// Returns the cuts recorded in all leaves that still exist.
    async fn cuts_in_leaves(&self, tenant: &TenantId) -> Result<BTreeSet<CutKey>> {
        let listing = self.bucket.list_dir(&paths::leaves(tenant)).await?;
        let leaves: Vec<Option<Leaf>> = stream::iter(listing.objects)
            .map(|object| async move {
                match self.bucket.get(&object.path, MAX_BYTES).await {
                    Ok(bytes) => match format::decode(&object.path, &bytes) {
                        // Skip corrupt leaves, which may be the reason for the rebuild.
                        Err(CatalogError::Corrupt { .. }) => Ok(None),
                        leaf => leaf.map(Some),
                    },
                    Err(error) if error.is_not_found() => Ok(None),
                    Err(error) => Err(CatalogError::from(error)),
                }
            })
            .buffered(IN_FLIGHT)
            .try_collect()
            .await?;
        Ok(leaves.into_iter().flatten().flat_map(|leaf| leaf.cuts).collect())
    }

    /// Returns all complete or quarantined blocks, sorted by ID. A block is complete if its
    /// `block.json` is readable and all its files exist with the recorded sizes.
    async fn complete_blocks(
        &self,
        tenant: &TenantId,
        rebuilt: &mut RebuildReport,
    ) -> Result<Vec<Candidate>> {
        let dirs = self.bucket.list_dir(&paths::blocks(tenant)).await?.dirs;
        let read: Vec<(String, Result<Candidate, String>)> = stream::iter(dirs)
            .map(|dir| async move {
                let block = self.load_candidate(tenant, &dir).await?;
                Ok::<_, CatalogError>((dir, block))
            })
            .buffered(IN_FLIGHT)
            .try_collect()
            .await?;
        let mut blocks = Vec::with_capacity(read.len());
        for (dir, block) in read {
            match block {
                Ok(entry) => blocks.push(entry),
                Err(reason) => rebuilt.skipped.push((dir, reason)),
            }
        }
        Ok(blocks)
    }

    /// Loads the block in a directory. The inner error explains why the block is incomplete, and
    /// the outer error is a bucket failure or an unsupported format.
    pub(crate) async fn load_candidate(
        &self,
        tenant: &TenantId,
        dir: &str,
    ) -> Result<Result<Candidate, String>> {
        let Ok(id) = Ulid::from_string(dir) else {
            return Ok(Err("the directory name is not a block ID".to_owned()));
        };
        let files = self.bucket.list(&paths::block(tenant, id)).await?.into_iter();
        let files: BTreeMap<String, u64> =
            files.map(|info| (info.path.file_name().to_owned(), info.size)).collect();
        let entry = if files.contains_key(paths::QUARANTINE_NOTE) {
            self.quarantined_entry(tenant, id).await?
        } else {
            self.complete_entry(tenant, id, &files).await?
        };
        let entry = match entry {
            Ok(entry) => entry,
            Err(reason) => return Ok(Err(reason)),
        };
        let marks = files.iter().filter_map(|(name, size)| Some((Mark::parse(name)?, *size)));
        let marks: Vec<(Mark, u64)> = marks.collect();
        let mut listed_with = Vec::new();
        for (mark, _) in marks.iter().filter(|(_, size)| *size > 0) {
            let others = self.listed_with(tenant, id, *mark).await?;
            listed_with.extend(others.into_iter().map(|other| (other, *mark)));
        }
        let marks = marks.into_iter().map(|(mark, _)| mark).collect();
        Ok(Ok(Candidate { entry, marks, listed_with }))
    }

    /// Returns the entry of a block whose files are all present. The inner error explains why the
    /// block is incomplete.
    async fn complete_entry(
        &self,
        tenant: &TenantId,
        id: Ulid,
        files: &BTreeMap<String, u64>,
    ) -> Result<Result<BlockEntry, String>> {
        let json = paths::block_file(tenant, id, BLOCK_JSON);
        let bytes = match self.bucket.get(&json, MAX_BLOCK_JSON).await {
            Ok(bytes) => bytes,
            Err(error) if !error.kind().is_retryable() => return Ok(Err(error.to_string())),
            Err(error) => return Err(error.into()),
        };
        let mut meta = match BlockMeta::from_json(&bytes) {
            Ok(meta) => meta,
            // Garbage collection would delete a block that was skipped.
            Err(BlockError::Version { source, .. }) => {
                return Err(CatalogError::Format { path: json.to_string(), source });
            }
            Err(error) => return Ok(Err(error.to_string())),
        };
        if meta.id != id || meta.tenant != tenant.as_str() {
            let (id, owner) = (meta.id, meta.tenant);
            return Ok(Err(format!("block.json describes block {id} of tenant {owner:?}")));
        }
        // A block is readable without its filter file.
        meta.files.retain(|name, file| name != FILTER_FILE || files.get(name) == Some(&file.size));
        for (name, file) in &meta.files {
            match files.get(name) {
                Some(size) if *size == file.size => {}
                Some(size) => {
                    return Ok(Err(format!("{name} has {size} bytes, expected {}", file.size)));
                }
                None => return Ok(Err(format!("{name} is missing"))),
            }
        }
        Ok(Ok(BlockEntry::new(&meta)))
    }

    async fn write_rebuilt(
        &self,
        tenant: &TenantId,
        version: u64,
        leaves: BTreeMap<i64, Leaf>,
        deletions: Vec<ListedDeletion>,
    ) -> Result<()> {
        let (token, now_ms) = (self.token(), self.clock.now_ms());
        let mut references = Vec::with_capacity(leaves.len());
        for (_, mut leaf) in leaves {
            leaf.blocks.sort_by_key(|b| b.id);
            let (reference, bytes) = leaf.encode(token, now_ms)?;
            self.bucket.put(&paths::leaf(tenant, &reference.name), bytes).await?;
            references.push(reference);
        }
        let manifest = Manifest {
            format: format::write_version(),
            tenant: tenant.to_string(),
            version,
            token: token.to_string(),
            created_ms: now_ms,
            causes: vec![Cause::Rebuild],
            leaves: references,
            fresh: Vec::new(),
            raw_horizon: self.raw_horizons(tenant).await?.into_iter().max(),
            deletions,
        };
        let bytes = manifest.encode()?;
        debug_assert!(bytes.len() as u64 <= MAX_BYTES);
        let outcome = self.bucket.put_if_absent(&paths::manifest(tenant, version), bytes).await?;
        let state = self.tenant(tenant);
        let floor = self.read_floor(tenant, &state).await?;
        if outcome == PutOutcome::Exists || floor.version >= version {
            return Err(CatalogError::Contended { tenant: tenant.clone(), lost: 1, ms: 0 });
        }
        self.write_hint(tenant, version, floor).await;
        if floor.version + 1 < version {
            // Earlier versions may have missing leaves, so prevent them from being read.
            self.raise_to(tenant, &state, floor, version - 1).await?;
        }
        Ok(())
    }
}
