//! Runs one compaction job. Each pass of the job reads source blocks, writes new blocks to the
//! local disk and uploads them. One commit then replaces the sources.
//!
//! A compaction can be abandoned at any point. Its local files are removed with their temporary
//! directory, or when the process next starts. Garbage collection deletes blocks that were uploaded
//! but never committed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use ulid::Ulid;
use varve_block::{
    BlockEntry, BlockMeta, BlockReader, CompactError, CompactSpec, CompactTarget, FinishedBlock,
    Layout, compact,
};
use varve_bucket::Change;
use varve_bucket::catalog::{Cause, ListedDeletion, Uploads};
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, SeriesFilter, TenantId, TimeRange};
use varve_runtime::{failpoint, random_bytes};

use crate::Compactor;
use crate::damage::QuarantinedBlock;
use crate::erase::DeletionImpact;
use crate::plan::{Job, Pass, size};
use crate::tenant_run::TenantRun;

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
    /// The sources stay unmerged, because their labels do not fit in memory.
    Skipped,
}

/// The requested output of a compaction.
pub(crate) struct OutputSpec<'a> {
    /// The kinds of block to produce. See [`CompactSpec::targets`].
    pub(crate) targets: Vec<CompactTarget>,
    /// The rollups that a merge builds in addition to `targets`. They are dropped if a pass fails
    /// to write them.
    pub(crate) extra_rollups: Vec<CompactTarget>,
    /// Whether an extra rollup is dropped unless it is smaller than its raw samples.
    pub(crate) drops_large_rollups: bool,
    /// The series to keep.
    pub(crate) filter: &'a SeriesFilter,
    /// The deletions that an earlier check found to affect the source blocks.
    pub(crate) impact: DeletionImpact,
    /// Whether a rollup depends on the output, so that the job must run even if it adds blocks.
    pub(crate) is_required: bool,
    /// The stored blocks whose samples take precedence. See [`CompactSpec::compared`].
    pub(crate) compared: Vec<BlockEntry>,
}

impl<'a> OutputSpec<'a> {
    pub(crate) fn new(targets: Vec<CompactTarget>, filter: &'a SeriesFilter) -> Self {
        Self {
            targets,
            extra_rollups: Vec::new(),
            drops_large_rollups: false,
            filter,
            impact: DeletionImpact::default(),
            is_required: false,
            compared: Vec::new(),
        }
    }

    fn all_targets(&self) -> impl Iterator<Item = &CompactTarget> {
        self.targets.iter().chain(&self.extra_rollups)
    }

    /// Returns whether `block` belongs to a target that has not been dropped.
    fn includes(&self, block: &BlockMeta) -> bool {
        self.all_targets().any(|target| target.resolution.ms() == block.resolution)
    }

    /// Drops the extra rollups that are not smaller than the raw samples among `blocks`.
    fn drop_large_rollups(&mut self, blocks: &[FinishedBlock]) {
        let size_at = |resolution: Resolution| {
            let entries = blocks.iter().map(|block| &block.entry);
            size(entries.filter(|entry| entry.resolution == resolution.ms()))
        };
        self.extra_rollups.retain(|target| size_at(target.resolution) < size_at(Resolution::Raw));
    }

    /// Returns the resolutions of the output for a log line.
    fn resolutions(&self) -> String {
        let all = self.all_targets().map(|target| target.resolution.to_string());
        all.collect::<Vec<_>>().join(", ")
    }

    /// Returns whether `job` only reduces the number of blocks. Rollups, deletions and retention
    /// do not depend on such a job.
    pub(crate) fn is_merge(&self, job: &Job) -> bool {
        let keeps_resolution = |target: &CompactTarget| {
            job.blocks.iter().all(|block| block.resolution == target.resolution.ms())
        };
        !self.is_required && job.blocks.len() > 1 && self.targets.iter().all(keeps_resolution)
    }
}

/// Returns a target with the same resolution and `source_version` as `block`.
pub(crate) fn target_like(block: &BlockEntry) -> CompactTarget {
    let resolution = Resolution::from_ms(block.resolution).unwrap_or_default();
    CompactTarget { resolution, source_version: block.source_version, ..CompactTarget::default() }
}

/// Finished blocks and their directory, which is removed on drop.
pub(crate) type LocalBlocks = (Vec<FinishedBlock>, TempDir);

impl Compactor {
    /// Runs a compaction and commits its result.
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
        job: &Job,
        output: OutputSpec<'_>,
        run: &mut TenantRun,
    ) -> Result<bool, Error> {
        let outcome = match self.build_blocks(tenant, job, output).await? {
            Ok(new_blocks) => {
                self.commit_replacement(
                    tenant,
                    Change::replace(Cause::Merge, new_blocks, &job.blocks),
                )
                .await?
            }
            Err(outcome) => outcome,
        };
        Ok(self.record_outcome(outcome, &job.blocks, run))
    }

    /// Waits for a compaction permit, then builds and uploads the new blocks.
    ///
    /// Returns `Ok(Err(outcome))` if there is nothing to commit. The outcome gives the reason.
    pub(crate) async fn build_blocks(
        &self,
        tenant: &TenantId,
        job: &Job,
        mut output: OutputSpec<'_>,
    ) -> Result<Result<Vec<BlockEntry>, Outcome>, Error> {
        let ids: Vec<Ulid> = job.blocks.iter().map(|block| block.id).collect();
        if output.is_merge(job) && self.oversized_merges.lock().contains(&ids) {
            return Ok(Err(Outcome::Skipped));
        }
        let permit = self.compactions.acquire().await;
        let _permit = permit.map_err(|e| Error::new(ErrorKind::Canceled, e.to_string()))?;
        let (started, sources, bytes) = (Instant::now(), job.blocks.len(), job.size());
        let resolutions = output.resolutions();
        let (mut passes, day) = (VecDeque::from(self.passes(job, &output)?), job.day());
        let hashes = format!("{:016x}-{:016x}", job.hashes.start(), job.hashes.end());
        tracing::info!(%tenant, day, %hashes, %resolutions, sources, bytes, passes = passes.len(), "compacting");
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
        // Set `data_version` to the version of the newest deletion that was applied. Existing
        // rollups still contain the deleted samples. The higher `data_version` makes those rollups
        // count as outdated, so that they are rebuilt.
        let data_version = newest_affecting.unwrap_or_default();
        let deletions = (newest.version(), newest.deletions());
        let uploads = Uploads::<BlockMeta>::start(&self.catalog, tenant, &self.scratch);
        while let Some(pass) = passes.pop_front() {
            let write = self.write_part(tenant, job, pass, &mut passes, &mut output, deletions);
            let part = Box::pin(write).await?;
            let (mut blocks, _dir) = match part {
                Ok(written) => written,
                Err(error @ CompactError::LabelMemory { .. }) if output.is_merge(job) => {
                    tracing::warn!(%tenant, day, %hashes, sources, %error, "leaving blocks unmerged");
                    self.metrics.compactions.with_label_values(&["skipped"]).inc();
                    self.oversized_merges.lock().insert(ids);
                    return Ok(Err(Outcome::Skipped));
                }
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
            if output.drops_large_rollups && uploads.current().await?.is_empty() {
                output.drop_large_rollups(&blocks);
            }
            blocks.retain(|block| output.includes(&block.meta));
            uploads.retain(|block| output.includes(block)).await?;
            self.upload_data(tenant, blocks, &uploads).await?;
        }
        let mut uploaded = uploads.finish().await?;
        close_gaps(&mut uploaded, job);
        let inherited = job.blocks.iter().map(|b| b.data_version).fold(data_version, u64::max);
        let raw = uploaded.iter_mut().filter(|block| block.resolution == 0);
        raw.for_each(|block| block.data_version = inherited);
        let mut new_blocks = self.upload_metadata(tenant, &uploaded).await?;
        new_blocks.iter_mut().for_each(|b| b.data_version = b.data_version.max(data_version));
        let written = new_blocks.iter().map(BlockEntry::size).sum();
        self.metrics.bytes_read.inc_by(bytes);
        self.metrics.bytes_written.inc_by(written);
        let seconds = started.elapsed().as_secs_f64();
        self.metrics.compaction_seconds.observe(seconds);
        let (blocks, resolutions) = (new_blocks.len(), output.resolutions());
        tracing::info!(%tenant, day, %hashes, %resolutions, sources, blocks, written, seconds, "compacted");
        Ok(Ok(new_blocks))
    }

    /// Commits a replacement of blocks, unless another compactor has already replaced them.
    pub(crate) async fn commit_replacement(
        &self,
        tenant: &TenantId,
        mut change: Change,
    ) -> Result<Outcome, Error> {
        self.catalog.renew_blocks(tenant, &mut change.add, &self.scratch).await?;
        failpoint!("compactor.before-commit");
        let ids = change.add.iter().map(|entry| entry.id).collect();
        match self.catalog.commit(tenant, change).await {
            Ok(_) => Ok(Outcome::Committed(ids)),
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(Outcome::Conflict),
            Err(error) => Err(error.into()),
        }
    }

    /// Records the outcome of a compaction of the `old` blocks in the metrics and in `run`.
    /// Returns whether the catalog changed.
    pub(crate) fn record_outcome(
        &self,
        outcome: Outcome,
        old: &[BlockEntry],
        run: &mut TenantRun,
    ) -> bool {
        match outcome {
            Outcome::Committed(blocks) => {
                self.metrics.compactions.with_label_values(&["ok"]).inc();
                self.job_committed.notify_one();
                run.summary.replaced.extend(old.iter().map(|block| block.id));
                run.summary.created.extend(blocks);
            }
            Outcome::Conflict => self.metrics.compactions.with_label_values(&["conflict"]).inc(),
            Outcome::Quarantined(block) => run.summary.quarantined.push(block),
            Outcome::Postponed => {
                run.is_postponed = true;
                return false;
            }
            Outcome::Skipped => return false,
        }
        true
    }

    /// Writes the new blocks of one pass to the local disk on a blocking thread. The thread stops
    /// soon after this future is dropped. `deletions` must include all deletions up to
    /// `clean_version`.
    pub(crate) async fn write(
        &self,
        tenant: &TenantId,
        job: &Job,
        pass: &Pass<'_>,
        output: &OutputSpec<'_>,
        (clean_version, deletions): (u64, &[ListedDeletion]),
    ) -> Result<Result<LocalBlocks, CompactError>, Error> {
        let now_ms = self.clock.now_ms();
        let deletions = || deletions.iter().map(|listed| &listed.deletion);
        let source = |block| self.reader(tenant, block).with_deletions(deletions());
        let sources = pass.blocks.iter().copied().chain(&output.compared);
        let sources: Vec<BlockReader> = sources.map(source).collect();
        let mut targets: Vec<CompactTarget> = output.all_targets().cloned().collect();
        let raw = targets.iter_mut().filter(|target| target.resolution == Resolution::Raw);
        raw.for_each(|target| target.source_version = clean_version);
        let share = self.buffers.limit() / self.config.compaction_concurrency as u64;
        let buffers = self.buffers.lease();
        buffers.force(self.buffers.free().clamp(share / 2, share));
        let spec = CompactSpec {
            tenant: tenant.clone(),
            targets,
            clean_version,
            range: job.range,
            hashes: pass.hashes.clone(),
            created_ms: now_ms,
            layout: Layout::default(),
            filter: output.filter.clone(),
            buffer_bytes: buffers.bytes(),
            label_limits: self.label_limits(),
            compared: output.compared.len(),
        };
        // These IDs only name the local directories. A block gets its final ID when it is uploaded.
        let new_id = || Ulid::from_bytes(random_bytes());
        let (scratch, runtime) = (self.scratch.clone(), Handle::current());
        let (_cancel_on_drop, canceled) = oneshot::channel::<()>();
        let work = varve_runtime::spawn_blocking(move || {
            let _buffers = buffers;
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

/// Widens the hash ranges of new rollups, so that each period covers the job's whole range.
///
/// No block is written for a range without series. Queries and the rollup planner could not
/// distinguish such a gap from a missing rollup. The ranges must be final before `block.json` is
/// uploaded, because a catalog rebuild reads them from that file.
fn close_gaps(blocks: &mut [BlockMeta], job: &Job) {
    blocks.sort_by_key(|block| (block.resolution, block.range, block.min_hash));
    let periods = blocks.chunk_by_mut(|a, b| (a.resolution, a.range) == (b.resolution, b.range));
    for period in periods.filter(|period| period[0].resolution != 0) {
        let mut last = *job.hashes.end();
        period[0].min_hash = *job.hashes.start();
        for block in period.iter_mut().rev() {
            (block.max_hash, last) = (last, block.min_hash.saturating_sub(1));
        }
    }
}

/// Returns whether a read error of this kind is permanent.
pub(crate) fn is_permanent(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Corrupt | ErrorKind::NotFound)
}
