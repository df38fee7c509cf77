//! One compaction: read the blocks, write others to local disk, upload these,
//! and commit the exchange.
//!
//! It can be left at any point. What is on disk goes with its folder or at the
//! next start, what is in the bucket and not committed as an orphan.

use std::sync::Arc;
use std::time::Instant;

use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use ulid::Ulid;
use varve_block::{
    BlockEntry, BlockReader, CompactError, CompactSpec, CompactTarget, FinishedBlock, Layout,
    compact,
};
use varve_bucket::catalog::{Cause, SetAside};
use varve_bucket::{Change, Snapshot, paths};
use varve_disk::{Disk, RealDisk, Space};
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, SeriesFilter, TenantId, TimeRange};
use varve_runtime::{failpoint, random_bytes};

use crate::erase::Look;
use crate::plan::Job;
use crate::{Compacted, Compactor};

/// What a compaction writes for each byte that it reads, what it keeps aside
/// meanwhile included.
const DISK_FACTOR: u64 = 2;
/// The part of the free disk space that one may take: who shares the disk may
/// need the rest, ingesters first.
const DISK_SHARE: u64 = 4;

/// What became of a compaction.
pub(crate) enum Outcome {
    /// These blocks have taken the place of their sources.
    Done(Vec<Ulid>),
    /// Another compactor was faster.
    Lost,
    /// A source cannot be read, and is set aside now.
    Damaged(SetAside),
    /// Samples of rollups among the sources are deleted, and have to be erased first: what
    /// is made would lack the whole of their windows, and stand for raw samples all the same.
    Postponed,
}

/// What blocks are made into.
pub(crate) struct Wanted<'a> {
    /// See [`CompactSpec::targets`].
    pub(crate) targets: Vec<CompactTarget>,
    /// The series that stay.
    pub(crate) filter: &'a SeriesFilter,
    /// What an erasure has found out of deletions that concern the sources.
    pub(crate) look: Look,
}

impl<'a> Wanted<'a> {
    pub(crate) fn new(targets: Vec<CompactTarget>, filter: &'a SeriesFilter) -> Self {
        Self { targets, filter, look: Look::default() }
    }
}

/// Blocks that say of their samples what another one says of the same.
pub(crate) fn like(block: &BlockEntry) -> CompactTarget {
    let resolution = Resolution::from_ms(block.resolution).unwrap_or_default();
    CompactTarget { resolution, seen: block.seen, ..CompactTarget::default() }
}

/// Finished blocks, and the folder that they are in, which goes when this does.
type Written = (Vec<FinishedBlock>, TempDir);

impl Compactor {
    /// Compacts blocks up to the end of a day when it is its turn, without the series
    /// that do not stay. Returns whether the catalog has changed, by whichever compactor.
    ///
    /// # Errors
    /// When the bucket or the disk cannot be used. Nothing has changed then, or
    /// all of it (the answer to a commit may be lost).
    pub(crate) async fn compact_blocks(
        &self,
        tenant: &TenantId,
        day: i64,
        job: &Job,
        wanted: Wanted<'_>,
        done: &mut Compacted,
    ) -> Result<bool, Error> {
        let outcome = match self.make(tenant, day, job, wanted).await? {
            Ok(made) => {
                self.exchange(tenant, Change::replace(Cause::Merge, made, &job.blocks)).await?
            }
            Err(outcome) => outcome,
        };
        Ok(self.note(outcome, &job.blocks, done))
    }

    /// Makes new blocks of others and uploads them, when it is their turn; else
    /// says why there is nothing to commit.
    pub(crate) async fn make(
        &self,
        tenant: &TenantId,
        day: i64,
        job: &Job,
        wanted: Wanted<'_>,
    ) -> Result<Result<Vec<BlockEntry>, Outcome>, Error> {
        let turn = self.compactions.acquire().await;
        let _turn = turn.map_err(|e| Error::new(ErrorKind::Canceled, e.to_string()))?;
        let (begun, sources, bytes) = (Instant::now(), job.blocks.len(), job.size());
        let resolutions = wanted.targets.iter().map(|target| target.resolution.to_string());
        let resolutions = resolutions.collect::<Vec<_>>().join(", ");
        self.check_room(bytes)?;
        tracing::info!(%tenant, day, %resolutions, sources, bytes, "compacting");
        // What is deleted after this version is deleted of what is made, too: that says so.
        let newest = self.catalog.refresh(tenant).await?;
        let taken = self.look(tenant, &job.blocks, &newest, wanted.look).await?.taken;
        let has_rollups = job.blocks.iter().any(|block| block.resolution != 0);
        if has_rollups && taken > wanted.look.taken {
            return Ok(Err(Outcome::Postponed));
        }
        let (blocks, _folder) = match self.write(tenant, job, wanted, &newest).await? {
            Ok(written) => written,
            Err(CompactError::Source { block, error }) if is_damage(error.kind()) => {
                return self.set_aside(tenant, job, block, &error.to_string()).await.map(Err);
            }
            Err(error) => return Err(error.into()),
        };
        if self.listed(tenant, job).await?.len() < job.blocks.len() {
            return Ok(Err(Outcome::Lost));
        }
        for block in &blocks {
            for (name, file) in &block.files {
                let path = paths::block_file(tenant, block.entry.id, name);
                self.catalog.bucket().put_file(&path, file).await?;
            }
        }
        // Rollups that know what was deleted do not stand for raw blocks that lack it.
        let born = taken.unwrap_or_default();
        let made = blocks.into_iter().map(|block| BlockEntry { born, ..block.entry });
        let made: Vec<BlockEntry> = made.collect();
        let written = made.iter().map(BlockEntry::size).sum();
        self.metrics.bytes_read.inc_by(bytes);
        self.metrics.bytes_written.inc_by(written);
        let seconds = begun.elapsed().as_secs_f64();
        self.metrics.compaction_seconds.observe(seconds);
        let blocks = made.len();
        tracing::info!(%tenant, day, %resolutions, sources, blocks, written, seconds, "compacted");
        Ok(Ok(made))
    }

    /// Commits new blocks in place of others, unless somebody else has replaced
    /// these.
    pub(crate) async fn exchange(
        &self,
        tenant: &TenantId,
        change: Change,
    ) -> Result<Outcome, Error> {
        failpoint!("compactor.before-commit");
        let ids = change.add.iter().map(|entry| entry.id).collect();
        match self.catalog.commit(tenant, change).await {
            Ok(_) => Ok(Outcome::Done(ids)),
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(Outcome::Lost),
            Err(error) => Err(error.into()),
        }
    }

    /// Counts what became of a compaction that was to replace `old` blocks, and adds it to
    /// what was done. Returns whether the catalog has changed.
    pub(crate) fn note(&self, outcome: Outcome, old: &[BlockEntry], done: &mut Compacted) -> bool {
        match outcome {
            Outcome::Done(blocks) => {
                self.metrics.compactions.with_label_values(&["done"]).inc();
                done.replaced.extend(old.iter().map(|block| block.id));
                done.created.extend(blocks);
            }
            Outcome::Lost => self.metrics.compactions.with_label_values(&["lost"]).inc(),
            Outcome::Damaged(block) => {
                self.metrics.set_aside.inc();
                done.set_aside.push(block);
            }
            Outcome::Postponed => {
                done.is_postponed = true;
                return false;
            }
        }
        true
    }

    /// Refuses to compact more than the disk has room for.
    fn check_room(&self, bytes: u64) -> Result<(), Error> {
        let unavailable = |text: String| Err(Error::new(ErrorKind::Unavailable, text));
        let (need, folder) = (bytes.saturating_mul(DISK_FACTOR), self.scratch.display());
        match RealDisk.space(&self.scratch) {
            Ok(space) if need <= space.free / DISK_SHARE => Ok(()),
            Ok(Space { free, .. }) => unavailable(format!(
                "compact {bytes} bytes: that takes {need} bytes of disk in {folder}, where {free} are free; it may take a quarter of those"
            )),
            Err(error) => unavailable(format!("look for room in {folder}: {error}")),
        }
    }

    /// Writes the new blocks to local disk, on a thread of its own. It ends soon
    /// after nobody waits for it any more.
    async fn write(
        &self,
        tenant: &TenantId,
        job: &Job,
        Wanted { mut targets, filter, .. }: Wanted<'_>,
        newest: &Snapshot,
    ) -> Result<Result<Written, CompactError>, Error> {
        let (now_ms, clean) = (self.clock.now_ms(), newest.version());
        let deletions = || newest.deletions().iter().map(|listed| &listed.deletion);
        let source = |block| self.reader(tenant, block).without(deletions());
        let sources: Vec<BlockReader> = job.blocks.iter().map(source).collect();
        let raw = targets.iter_mut().filter(|target| target.resolution == Resolution::Raw);
        raw.for_each(|target| target.seen = clean);
        let spec = CompactSpec {
            tenant: tenant.clone(),
            targets,
            clean,
            max_bytes: self.config.max_block_size.0.min(job.part_size()),
            created_ms: now_ms,
            layout: Layout::default(),
            filter: filter.clone(),
        };
        let new_id = move || {
            let random = u128::from_le_bytes(random_bytes());
            Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), random)
        };
        let (scratch, runtime) = (self.scratch.clone(), Handle::current());
        let (_waiting, left) = oneshot::channel::<()>();
        let work = varve_runtime::spawn_blocking(move || {
            let folder = TempDir::new_in(&scratch).map_err(|e| {
                let text = format!("create a folder in {}: {e}", scratch.display());
                Error::new(ErrorKind::Unavailable, text)
            })?;
            let written = runtime.block_on(async {
                tokio::select! {
                    written = compact(&sources, &spec, folder.path(), new_id) => Ok(written),
                    _ = left => Err(Error::new(ErrorKind::Canceled, "nobody waits for it")),
                }
            });
            Ok(written?.map(|blocks| (blocks, folder)))
        });
        work.await.map_err(|e| Error::new(ErrorKind::Internal, format!("compact blocks: {e}")))?
    }

    /// Reads a block straight from the bucket.
    pub(crate) fn reader(&self, tenant: &TenantId, entry: &BlockEntry) -> BlockReader {
        let files = self.catalog.bucket().files(tenant, entry);
        BlockReader::new(entry.clone(), Arc::new(files))
    }

    /// Those sources that are still in the catalog and can be read.
    async fn listed(&self, tenant: &TenantId, job: &Job) -> Result<Vec<BlockEntry>, Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let ends = || job.blocks.iter().map(|block| block.range.end);
        let Some((first, last)) = ends().min().zip(ends().max()) else { return Ok(Vec::new()) };
        let mut blocks = newest.blocks(TimeRange::between(first, last)).await?;
        let is_source = |block: &BlockEntry| job.blocks.iter().any(|b| b.id == block.id);
        blocks.retain(|block| block.set_aside.is_none() && is_source(block));
        Ok(blocks)
    }

    /// Sets a block aside, unless it is gone: then nobody has to read it.
    async fn set_aside(
        &self,
        tenant: &TenantId,
        job: &Job,
        id: Ulid,
        reason: &str,
    ) -> Result<Outcome, Error> {
        let listed = self.listed(tenant, job).await?;
        let Some(block) = listed.iter().find(|b| b.id == id) else { return Ok(Outcome::Lost) };
        self.catalog.set_aside(tenant, block, reason).await?;
        tracing::error!(%tenant, block = %id, reason, "a block cannot be read and is set aside");
        let (range_end, reason) = (block.range.end, reason.to_owned());
        Ok(Outcome::Damaged(SetAside { id, range_end, reason }))
    }
}

/// Whether a block that fails so always will.
pub(crate) fn is_damage(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Corrupt | ErrorKind::NotFound)
}
