//! Writes the new samples of a job as one block per day and commits the blocks together.

use tokio::runtime::Handle;
use varve_block::{BlockEntry, BlockSpec, BlockWriter, Provenance};
use varve_bucket::{Change, CommitOutcome, paths};
use varve_model::{TimeRange, WINDOW_MS, window_end};

use super::gaps::{CONTEXT_MS, new_samples};
use super::read::JobData;
use super::{Import, Job, Outcome, new_id};
use crate::error::Result;

impl Import {
    /// Writes, uploads and commits the samples of a job that fill gaps in the stored series. A dry
    /// run only counts these samples. Blocks the calling thread.
    pub(super) fn write(&self, job: &Job, read: JobData, runtime: &Handle) -> Result<Outcome> {
        let (series, mut sorted) = (read.series_set(), read.fragments.sorted()?);
        let source_version = runtime.block_on(self.catalog.refresh(&job.tenant))?.version();
        let (mut blocks, mut samples) = (Vec::new(), 0);
        for (day, (first, last)) in read.days {
            let (stored_dir, block_dir) = (self.scratch.create_dir()?, self.scratch.create_dir()?);
            let context = TimeRange::between(first - CONTEXT_MS, last + CONTEXT_MS);
            let stored = self.stored((job, &series), context, &blocks, stored_dir.path());
            let mut stored = runtime.block_on(stored)?;

            let range = TimeRange::new(window_end(first) - WINDOW_MS, window_end(last));
            let spec = BlockSpec { source_version, ..self.block_spec(job, range) };
            let (mut writer, samples_before) =
                (BlockWriter::create(block_dir.path(), spec)?, samples);
            while let Some(mut fragments) = sorted.series(day)? {
                // Sort by name, so that every job prefers the same replica.
                fragments.sort_by_key(|fragment| &read.replicas[fragment.replica as usize]);
                let labels = &fragments[0].labels;
                let (floats, histograms) = new_samples(&stored.seek(labels)?, &fragments, context)?;
                samples += (floats.len() + histograms.len()) as u64;
                if !self.options.dry_run {
                    writer.push(labels, floats, histograms, &[])?;
                }
            }
            if samples > samples_before && !self.options.dry_run {
                blocks.push(self.upload(job, writer, runtime)?);
            }
        }
        if !blocks.is_empty() {
            let change = Change::ship(job.cut, blocks);
            let committed = runtime.block_on(self.catalog.commit(&job.tenant, change))?;
            if matches!(committed, CommitOutcome::AlreadyApplied { .. }) {
                // A concurrent import committed first. The blocks written here are now orphans.
                return Ok(Outcome::AlreadyImported);
            }
        }
        Ok(Outcome::Imported { samples, duplicates: read.samples - samples })
    }

    fn block_spec(&self, job: &Job, range: TimeRange) -> BlockSpec {
        let now_ms = self.clock.now_ms();
        BlockSpec {
            // With these fields, a catalog rebuild treats the block like a shipped block.
            partition: job.cut.partition,
            cut: job.cut.cut,
            index: 1,
            created_ms: now_ms,
            provenance: Provenance::import(self.id),
            ..BlockSpec::new(new_id(now_ms), job.tenant.clone(), range)
        }
    }

    fn upload(&self, job: &Job, writer: BlockWriter, runtime: &Handle) -> Result<BlockEntry> {
        let block = writer.finish()?;
        for (name, file) in &block.files {
            let path = paths::block_file(&job.tenant, block.entry.id, name);
            runtime.block_on(self.catalog.bucket().put_file(&path, file))?;
        }
        Ok(block.entry)
    }
}
