//! Runs one compaction: reads the source blocks, writes new blocks to the local disk, uploads them,
//! and commits the replacement.
//!
//! A compaction can be abandoned at any point. Its local files are removed with their temporary
//! directory, or when the process next starts. Garbage collection deletes blocks that were uploaded
//! but never committed.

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
use varve_bucket::catalog::{Cause, ListedDeletion, QuarantinedBlock};
use varve_bucket::{Change, paths};
use varve_disk::{Disk, RealDisk, Space};
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, SeriesFilter, TenantId, TimeRange};
use varve_runtime::{failpoint, random_bytes};

use crate::erase::DeletionImpact;
use crate::plan::Job;
use crate::{CompactionSummary, Compactor};

/// Disk space needed per byte of input, including temporary files.
const DISK_FACTOR: u64 = 2;
/// One compaction may use at most `1 / DISK_SHARE` of the free disk space. Ingesters on the same
/// disk may need the rest.
const DISK_SHARE: u64 = 4;

/// The outcome of a compaction.
pub(crate) enum Outcome {
    /// These new blocks have replaced the sources.
    Committed(Vec<Ulid>),
    /// Another compactor replaced a source first.
    Conflict,
    /// A source is unreadable and has been quarantined.
    Quarantined(QuarantinedBlock),
    /// The compaction was postponed, because one of its sources is a rollup that still contains
    /// deleted samples. Compacting that rollup now would drop every window with a deleted sample,
    /// although the output would be recorded as covering all raw samples of those windows.
    Postponed,
}

/// The requested output of a compaction.
pub(crate) struct OutputSpec<'a> {
    /// The kinds of block to produce. See [`CompactSpec::targets`].
    pub(crate) targets: Vec<CompactTarget>,
    /// The series to keep.
    pub(crate) filter: &'a SeriesFilter,
    /// The deletions that an earlier check found to affect the source blocks.
    pub(crate) impact: DeletionImpact,
}

impl<'a> OutputSpec<'a> {
    pub(crate) fn new(targets: Vec<CompactTarget>, filter: &'a SeriesFilter) -> Self {
        Self { targets, filter, impact: DeletionImpact::default() }
    }
}

/// Returns a target with the same resolution and `source_version` as `block`.
pub(crate) fn target_like(block: &BlockEntry) -> CompactTarget {
    let resolution = Resolution::from_ms(block.resolution).unwrap_or_default();
    CompactTarget { resolution, source_version: block.source_version, ..CompactTarget::default() }
}

/// Finished blocks and their directory, which is removed on drop.
type LocalBlocks = (Vec<FinishedBlock>, TempDir);

impl Compactor {
    /// Runs a compaction and commits its result. `day` is the end time of the day being compacted,
    /// and is used only for logging.
    ///
    /// Returns whether the catalog changed, either through this compaction or because another
    /// compactor replaced a source block first.
    ///
    /// # Errors
    /// Fails if the bucket or the disk is unavailable. The replacement is atomic, but it may have
    /// been committed despite the error, because the response to a commit can be lost.
    pub(crate) async fn compact_blocks(
        &self,
        tenant: &TenantId,
        day: i64,
        job: &Job,
        output: OutputSpec<'_>,
        summary: &mut CompactionSummary,
    ) -> Result<bool, Error> {
        let outcome = match self.build_blocks(tenant, day, job, output).await? {
            Ok(new_blocks) => {
                self.commit_replacement(
                    tenant,
                    Change::replace(Cause::Merge, new_blocks, &job.blocks),
                )
                .await?
            }
            Err(outcome) => outcome,
        };
        Ok(self.record_outcome(outcome, &job.blocks, summary))
    }

    /// Waits for a compaction permit, then builds and uploads the new blocks.
    ///
    /// Returns `Ok(Err(outcome))` if there is nothing to commit. The outcome gives the reason.
    pub(crate) async fn build_blocks(
        &self,
        tenant: &TenantId,
        day: i64,
        job: &Job,
        output: OutputSpec<'_>,
    ) -> Result<Result<Vec<BlockEntry>, Outcome>, Error> {
        let permit = self.compactions.acquire().await;
        let _permit = permit.map_err(|e| Error::new(ErrorKind::Canceled, e.to_string()))?;
        let (started, sources, bytes) = (Instant::now(), job.blocks.len(), job.size());
        let resolutions = output.targets.iter().map(|target| target.resolution.to_string());
        let resolutions = resolutions.collect::<Vec<_>>().join(", ");
        self.check_disk_space(bytes)?;
        tracing::info!(%tenant, day, %resolutions, sources, bytes, "compacting");
        // Refresh the catalog. The new blocks record this catalog version, so that later deletions
        // still apply to them.
        let newest = self.catalog.refresh(tenant).await?;
        let newest_affecting = self
            .check_deletions(tenant, &job.blocks, &newest, output.impact)
            .await?
            .newest_affecting;
        let has_rollups = job.blocks.iter().any(|block| block.resolution != 0);
        if has_rollups && newest_affecting > output.impact.newest_affecting {
            return Ok(Err(Outcome::Postponed));
        }
        let (blocks, _dir) =
            match self.write(tenant, job, output, (newest.version(), newest.deletions())).await? {
                Ok(written) => written,
                Err(CompactError::Source { block, error })
                    if is_permanent(error.kind())
                        && let Some(block) =
                            job.blocks.iter().find(|source| source.id == block) =>
                {
                    return self.quarantine(tenant, block, &error.to_string()).await.map(Err);
                }
                Err(error) => return Err(error.into()),
            };
        if self.remaining_sources(tenant, job).await?.len() < job.blocks.len() {
            return Ok(Err(Outcome::Conflict));
        }
        self.upload(tenant, &blocks).await?;
        // Set `data_version` to the version of the newest deletion that was applied. Existing
        // rollups still contain the deleted samples. The higher `data_version` makes those rollups
        // count as outdated, so that they are rebuilt.
        let data_version = newest_affecting.unwrap_or_default();
        let new_blocks = blocks.into_iter().map(|block| BlockEntry { data_version, ..block.entry });
        let new_blocks: Vec<BlockEntry> = new_blocks.collect();
        let written = new_blocks.iter().map(BlockEntry::size).sum();
        self.metrics.bytes_read.inc_by(bytes);
        self.metrics.bytes_written.inc_by(written);
        let seconds = started.elapsed().as_secs_f64();
        self.metrics.compaction_seconds.observe(seconds);
        let blocks = new_blocks.len();
        tracing::info!(%tenant, day, %resolutions, sources, blocks, written, seconds, "compacted");
        Ok(Ok(new_blocks))
    }

    /// Uploads the files of new blocks.
    pub(crate) async fn upload(
        &self,
        tenant: &TenantId,
        blocks: &[FinishedBlock],
    ) -> Result<(), Error> {
        for block in blocks {
            for (name, file) in &block.files {
                let path = paths::block_file(tenant, block.entry.id, name);
                self.catalog.bucket().put_file(&path, file).await?;
            }
        }
        Ok(())
    }

    /// Commits a replacement of blocks, unless another compactor has already replaced them.
    pub(crate) async fn commit_replacement(
        &self,
        tenant: &TenantId,
        change: Change,
    ) -> Result<Outcome, Error> {
        failpoint!("compactor.before-commit");
        let ids = change.add.iter().map(|entry| entry.id).collect();
        match self.catalog.commit(tenant, change).await {
            Ok(_) => Ok(Outcome::Committed(ids)),
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(Outcome::Conflict),
            Err(error) => Err(error.into()),
        }
    }

    /// Records the outcome of a compaction of the `old` blocks in the metrics and in `summary`.
    /// Returns whether the catalog changed.
    pub(crate) fn record_outcome(
        &self,
        outcome: Outcome,
        old: &[BlockEntry],
        summary: &mut CompactionSummary,
    ) -> bool {
        match outcome {
            Outcome::Committed(blocks) => {
                self.metrics.compactions.with_label_values(&["ok"]).inc();
                summary.replaced.extend(old.iter().map(|block| block.id));
                summary.created.extend(blocks);
            }
            Outcome::Conflict => self.metrics.compactions.with_label_values(&["conflict"]).inc(),
            Outcome::Quarantined(block) => summary.quarantined.push(block),
            Outcome::Postponed => {
                summary.is_postponed = true;
                return false;
            }
        }
        true
    }

    /// Fails if compacting `bytes` of input would take too much of the free disk space.
    fn check_disk_space(&self, bytes: u64) -> Result<(), Error> {
        let unavailable = |text: String| Err(Error::new(ErrorKind::Unavailable, text));
        let (need, dir) = (bytes.saturating_mul(DISK_FACTOR), self.scratch.display());
        match RealDisk.space(&self.scratch) {
            Ok(space) if need <= space.free / DISK_SHARE => Ok(()),
            Ok(Space { free, .. }) => unavailable(format!(
                "failed to compact {bytes} bytes: compaction needs {need} bytes of disk space in \
                 {dir}, but may use only a quarter of the {free} free bytes"
            )),
            Err(error) => unavailable(format!("failed to check free disk space in {dir}: {error}")),
        }
    }

    /// Writes the new blocks to the local disk on a blocking thread. The thread stops soon after
    /// this future is dropped. `deletions` must include all deletions up to `clean_version`.
    pub(crate) async fn write(
        &self,
        tenant: &TenantId,
        job: &Job,
        OutputSpec { mut targets, filter, .. }: OutputSpec<'_>,
        (clean_version, deletions): (u64, &[ListedDeletion]),
    ) -> Result<Result<LocalBlocks, CompactError>, Error> {
        let now_ms = self.clock.now_ms();
        let deletions = || deletions.iter().map(|listed| &listed.deletion);
        let source = |block| self.reader(tenant, block).with_deletions(deletions());
        let sources: Vec<BlockReader> = job.blocks.iter().map(source).collect();
        let raw = targets.iter_mut().filter(|target| target.resolution == Resolution::Raw);
        raw.for_each(|target| target.source_version = clean_version);
        let spec = CompactSpec {
            tenant: tenant.clone(),
            targets,
            clean_version,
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
        let (_cancel_on_drop, canceled) = oneshot::channel::<()>();
        let work = varve_runtime::spawn_blocking(move || {
            let dir = TempDir::new_in(&scratch).map_err(|e| {
                let text = format!("failed to create a directory in {}: {e}", scratch.display());
                Error::new(ErrorKind::Unavailable, text)
            })?;
            let written = runtime.block_on(async {
                tokio::select! {
                    written = compact(&sources, &spec, dir.path(), new_id) => Ok(written),
                    _ = canceled => Err(Error::new(ErrorKind::Canceled, "compaction was canceled")),
                }
            });
            Ok(written?.map(|blocks| (blocks, dir)))
        });
        work.await.map_err(|e| {
            Error::new(ErrorKind::Internal, format!("failed to compact blocks: {e}"))
        })?
    }

    /// Returns a reader that bypasses the file cache.
    pub(crate) fn reader(&self, tenant: &TenantId, entry: &BlockEntry) -> BlockReader {
        let files = self.catalog.bucket().files(tenant, entry);
        BlockReader::new(entry.clone(), Arc::new(files))
    }

    /// Returns the job's sources that are still in the catalog and not quarantined.
    async fn remaining_sources(
        &self,
        tenant: &TenantId,
        job: &Job,
    ) -> Result<Vec<BlockEntry>, Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let ends = || job.blocks.iter().map(|block| block.range.end);
        let Some((first, last)) = ends().min().zip(ends().max()) else { return Ok(Vec::new()) };
        let mut blocks = newest.blocks(TimeRange::between(first, last)).await?;
        let is_source = |block: &BlockEntry| job.blocks.iter().any(|b| b.id == block.id);
        blocks.retain(|block| block.quarantine_reason.is_none() && is_source(block));
        Ok(blocks)
    }
}

/// Returns whether a read error of this kind is permanent.
pub(crate) fn is_permanent(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Corrupt | ErrorKind::NotFound)
}
