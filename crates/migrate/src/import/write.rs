//! Writes the new data of a job and commits its blocks together. Raw samples become one block per
//! day.

use std::collections::BTreeSet;
use tokio::runtime::Handle;
use varve_block::{BlockEntry, BlockSpec, BlockWriter, FinishedBlock, Provenance};
use varve_bucket::catalog::Uploads;
use varve_bucket::{Change, CommitOutcome, Snapshot};
use varve_model::TimeRange;
use varve_model::rollup::Resolution;

use super::deleted::PastDeletions;
use super::gaps::{CONTEXT_MS, new_samples};
use super::origins::OriginRecord;
use super::progress::JobProgress;
use super::read::JobData;
use super::{Consequence, Counts, Import, Job, Outcome, SourceBlock};
use crate::MigrateError;
use crate::error::Result;

impl Import {
    /// Writes, uploads and commits the data of a job. A dry run only counts the data. Blocks the
    /// calling thread.
    pub(super) fn write(
        &self,
        job: &Job,
        read: JobData,
        progress: &mut JobProgress<'_>,
    ) -> Result<Outcome> {
        let runtime = Handle::current();
        let base = runtime.block_on(self.catalog.refresh(&job.tenant))?;
        // Readers apply the deletions that follow `base` to the new blocks.
        let deletions = match self.options.restore_deleted {
            true => PastDeletions::default(),
            false => runtime.block_on(PastDeletions::read(&self.catalog, &job.tenant))?,
        };
        let uploads = Uploads::start(&self.catalog, &job.tenant, self.scratch.path());
        let counts = if job.resolution == Resolution::Raw {
            self.write_days((job, read), (&base, &uploads), &deletions, progress)?
        } else {
            let dir = self.scratch.create_dir()?;
            let spec = BlockSpec {
                range: job.range,
                resolution: job.resolution,
                lacks_moments: job.resolution == Resolution::Hour,
                provenance: Provenance::imported_rollup(self.id, job.source_hash),
                ..self.block_spec(job, &base, job.range)
            };
            let (block, counts) =
                self.write_rollup((job, read), (spec, dir.path()), (&base, &deletions), progress)?;
            block.map(|block| runtime.block_on(self.upload(job, block, &uploads))).transpose()?;
            counts
        };
        let blocks = runtime.block_on(uploads.finish())?;
        // The check of the plan has found no such windows, but raw samples may have expired since.
        if counts.partial_windows > 0
            && !self.options.accepted.contains(&Consequence::PartialWindows)
        {
            return Err(MigrateError::PartialWindows(counts.partial_windows));
        }
        if !blocks.is_empty() {
            runtime
                .block_on((self.check_tenant)(job.tenant.clone()))
                .map_err(MigrateError::Tenant)?;
            // Later plans look up the labels that the import adds, all external labels, and replicas.
            let of_replica = |block: &SourceBlock| self.replica_identity(job, block);
            let replicas = job.blocks.iter().filter_map(of_replica);
            for labels in
                BTreeSet::from_iter(replicas.chain([job.external_labels(), job.all_labels()]))
            {
                runtime.block_on(OriginRecord::new(self.id, &labels).store(&self.catalog, job))?;
            }
            let change = Change::ship(job.cut, blocks);
            let committed = runtime.block_on(self.catalog.commit(&job.tenant, change))?;
            if matches!(committed, CommitOutcome::AlreadyApplied { .. }) {
                // A concurrent import committed first. The blocks written here are now orphans.
                return Ok(Outcome::AlreadyImported);
            }
        }
        Ok(Outcome::Imported(counts))
    }

    /// Uploads the raw samples that fill gaps in the stored series.
    fn write_days(
        &self,
        (job, read): (&Job, JobData),
        (base, uploads): (&Snapshot, &Uploads<BlockEntry>),
        deletions: &PastDeletions,
        progress: &mut JobProgress<'_>,
    ) -> Result<Counts> {
        let (series, mut sorted) = (read.series_set(), read.fragments.sorted()?);
        let (runtime, mut missing, mut samples) = (Handle::current(), 0, 0);
        let mut partial_windows = 0;
        for (day, (first, last)) in read.days {
            let (stored_dir, block_dir) = (self.scratch.create_dir()?, self.scratch.create_dir()?);
            let context = TimeRange::between(first - CONTEXT_MS, last + CONTEXT_MS);
            let stored = self.stored((job, &series), context, uploads, stored_dir.path());
            let mut stored = runtime.block_on(stored)?;
            let mut expired = runtime.block_on(self.expired_day(job, day))?;

            let spec = self.block_spec(job, base, TimeRange::between(first, last));
            let (mut writer, samples_before) =
                (BlockWriter::create(block_dir.path(), spec)?, samples);
            while let Some(mut fragments) = sorted.series(day)? {
                progress.add_chunks(fragments.iter().map(|fragment| fragment.chunks.len()).sum());
                // Sort by name, so that every job prefers the same replica.
                fragments.sort_by_key(|fragment| &read.replicas[fragment.replica as usize]);
                let labels = fragments[0].labels.clone();
                let new = new_samples(&stored.seek(&labels)?, fragments, context)?;
                missing += (new.0.len() + new.1.len()) as u64;
                let new = deletions.filter(&labels, new);
                partial_windows += runtime.block_on(expired.partial_windows(&labels, &new))?;
                let (floats, histograms) = new;
                samples += (floats.len() + histograms.len()) as u64;
                if !job.is_dry_run {
                    writer.push(&labels, floats, histograms, &[])?;
                }
            }
            if samples > samples_before && !job.is_dry_run {
                runtime.block_on(self.upload(job, writer.finish()?, uploads))?;
            }
        }
        let (duplicates, deleted) = (read.samples.saturating_sub(missing), missing - samples);
        Ok(Counts { samples, windows: 0, duplicates, deleted, partial_windows })
    }

    /// Uploads a complete block, and adds it to `uploads`.
    async fn upload(
        &self,
        job: &Job,
        block: FinishedBlock,
        uploads: &Uploads<BlockEntry>,
    ) -> Result<()> {
        let meta = self.catalog.upload_data(&job.tenant, block).await?;
        let entry = self.catalog.upload_metadata(&job.tenant, &meta).await?;
        Ok(uploads.add([entry]).await?)
    }

    fn block_spec(&self, job: &Job, base: &Snapshot, span: TimeRange) -> BlockSpec {
        BlockSpec {
            // With these fields, a catalog rebuild treats the block like a shipped block.
            partition: job.cut.partition,
            cut: job.cut.cut,
            index: 1,
            provenance: Provenance::import(self.id),
            ..self.catalog.new_block_spec(base, span)
        }
    }
}
