//! Ensures that a backup has intact copies of blocks, without reading all of them each time.
//!
//! The *revision* of a copy is a hash of the names, sizes, modification times and entity tags of its
//! files. Each snapshot stores the revisions whose checksums were verified. A copy with any other
//! revision is read again. A verification that finds damage changes the revision by adding a file.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::Hasher;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::ObjectInfo;
use varve_model::{Error, TenantId};
use xxhash_rust::xxh3::Xxh3;

use crate::blocks::BLOCKS_IN_FLIGHT;
use crate::transfer::Transfer;
use crate::{Backup, BlockStore, DamagedBlock, Result};

/// The name of the file that a verification writes to the directory of a damaged copy.
const DAMAGE_NOTE: &str = "damage-found";

/// The revisions of intact copies.
pub(crate) type Revisions = BTreeSet<u64>;

/// The copies of one tenant's blocks in a backup.
pub(crate) struct Copies<'a> {
    transfer: Transfer<'a>,
    verified: &'a Revisions,
    /// The revision of each copy that existed at the start.
    stored: HashMap<Ulid, u64>,
    /// The stored copies that are intact.
    reused: HashSet<Ulid>,
    /// The blocks that were copied since the start.
    copied: HashSet<Ulid>,
}

impl<'a> Copies<'a> {
    /// Lists the copies in the destination of `transfer`. The `verified` ones are not read again.
    pub(crate) async fn list(transfer: Transfer<'a>, verified: &'a Revisions) -> Result<Self> {
        let stored = transfer.to.revisions(transfer.tenant).await?;
        Ok(Self { transfer, verified, stored, reused: HashSet::new(), copied: HashSet::new() })
    }

    /// Copies the `blocks` that have no intact copy. Returns those that the source lacks too.
    pub(crate) async fn complete(&mut self, blocks: &[BlockEntry]) -> Result<Vec<DamagedBlock>> {
        let Transfer { to, tenant, .. } = self.transfer;
        let (stored, verified) = (&self.stored, self.verified);
        let pending = blocks
            .iter()
            .filter(|block| !self.reused.contains(&block.id) && !self.copied.contains(&block.id));
        let checks = stream::iter(pending).map(|block| async move {
            let is_intact = match stored.get(&block.id) {
                Some(revision) => verified.contains(revision) || to.is_whole(tenant, block).await?,
                None => false,
            };
            Ok::<_, Error>((block, is_intact))
        });
        let checked: Vec<_> = checks.buffered(BLOCKS_IN_FLIGHT).try_collect().await?;
        let mut absent = Vec::new();
        for (block, is_intact) in checked {
            match is_intact {
                true => _ = self.reused.insert(block.id),
                false => absent.push(block.clone()),
            }
        }
        let mut damaged = self.transfer.run(&absent).await?;
        for block in &absent {
            if let Some(at) = damaged.iter().position(|damaged| damaged.id == block.id) {
                // The copy may lack only files that queries do not need.
                if !stored.contains_key(&block.id)
                    || DamagedBlock::from_result(tenant, block.id, to.verify(tenant, block).await)?
                        .is_some()
                {
                    continue;
                }
                damaged.remove(at);
            }
            self.copied.insert(block.id);
        }
        Ok(damaged)
    }

    /// Returns the revisions of the intact copies.
    pub(crate) async fn into_revisions(self) -> Result<Revisions> {
        let mut revisions: Revisions = self.reused.iter().map(|id| self.stored[id]).collect();
        if !self.copied.is_empty() {
            let current = self.transfer.to.revisions(self.transfer.tenant).await?;
            revisions.extend(self.copied.iter().filter_map(|id| current.get(id)));
        }
        Ok(revisions)
    }
}

impl BlockStore {
    async fn revisions(&self, tenant: &TenantId) -> Result<HashMap<Ulid, u64>> {
        let objects = self.bucket.list(&self.blocks_dir(tenant)).await?;
        let root = PathBuf::from(self.bucket.address().url);
        let blocks = objects.chunk_by(|a, b| a.path.parent() == b.path.parent());
        let revisions = blocks.filter_map(|files| {
            let mut hasher = Xxh3::new();
            for file in files {
                hasher.write(file.path.as_str().as_bytes());
                let tag = local_tag(&root, file).unwrap_or(file.tag);
                let numbers = [file.size, file.modified_ms.cast_unsigned(), tag];
                numbers.iter().for_each(|number| hasher.write(&number.to_le_bytes()));
            }
            Some((files.first()?.path.parent()?.file_name().parse().ok()?, hasher.finish()))
        });
        Ok(revisions.collect())
    }
}

/// Returns the status change time of a file, if `root` is a directory. A directory has no entity tags,
/// and copying tools preserve the modification time.
fn local_tag(root: &Path, file: &ObjectInfo) -> Option<u64> {
    let metadata = root.is_absolute().then(|| root.join(file.path.as_str()).metadata())?.ok()?;
    Some((metadata.ctime() << 30 | metadata.ctime_nsec()).cast_unsigned())
}

impl Backup {
    /// Makes the next backup read a `damaged` copy, and replace it if the bucket has the block.
    ///
    /// # Errors
    /// Fails if the backup is unavailable or read-only.
    pub async fn note_damage(&self, damaged: &DamagedBlock) -> Result<()> {
        let path = self.blocks().block_dir(&damaged.tenant, damaged.id).join(DAMAGE_NOTE);
        Ok(self.bucket.put(&path, self.new_id().to_string().into()).await?)
    }
}
