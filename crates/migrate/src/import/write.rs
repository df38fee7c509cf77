//! Writes sorted series as one block per day and commits the blocks together.

use tokio::runtime::Handle;
use ulid::Ulid;
use varve_block::merge::merge_chunks;
use varve_block::{BlockEntry, BlockSpec, BlockWriter};
use varve_bucket::{Change, CommitOutcome, paths};
use varve_model::{TimeRange, WINDOW_MS, window_end};
use varve_runtime::random_bytes;

use super::plan::PARTITION;
use super::read::JobData;
use super::{Import, Job, Outcome, replicas};
use crate::error::Result;
use crate::sorter::Sorted;

impl Import {
    /// Writes, uploads and commits the blocks of a job. Blocks the calling thread.
    pub(super) fn write(&self, job: &Job, read: JobData, runtime: &Handle) -> Result<Outcome> {
        let (samples, mut sorted) = (read.samples, read.series.sorted()?);
        let source_version = runtime.block_on(self.catalog.refresh(&job.tenant))?.version();
        let mut blocks = Vec::with_capacity(read.days.len());
        for (day, (first, last)) in read.days {
            let range = TimeRange::new(window_end(first) - WINDOW_MS, window_end(last));
            blocks.push(self.write_day((job, source_version), day, range, &mut sorted, runtime)?);
        }
        let count = blocks.len();
        if count > 0 {
            let change = Change::ship(job.cut(), blocks);
            let committed = runtime.block_on(self.catalog.commit(&job.tenant, change))?;
            if matches!(committed, CommitOutcome::AlreadyApplied { .. }) {
                // A concurrent import committed first. The blocks written here are now orphans.
                return Ok(Outcome::AlreadyImported);
            }
        }
        Ok(Outcome::Imported { samples, blocks: count })
    }

    fn write_day(
        &self,
        (job, source_version): (&Job, u64),
        day: i64,
        range: TimeRange,
        sorted: &mut Sorted,
        runtime: &Handle,
    ) -> Result<BlockEntry> {
        let now_ms = self.clock.now_ms();
        let random = u128::from_le_bytes(random_bytes());
        let id = Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), random);
        let spec = BlockSpec {
            // With these fields, a catalog rebuild treats the block like one that an ingester
            // shipped.
            partition: PARTITION,
            cut: job.cut().cut,
            index: 1,
            created_ms: now_ms,
            source_version,
            ..BlockSpec::new(id, job.tenant.clone(), range)
        };
        let dir = self.scratch.create_dir()?;
        let mut writer = BlockWriter::create(dir.path(), spec)?;
        while let Some(fragments) = sorted.series(day)? {
            let first = &fragments[0];
            let has_replicas = fragments.iter().any(|fragment| fragment.replica != first.replica);
            let (floats, histograms) = if has_replicas {
                replicas::deduplicate(&fragments)?
            } else {
                merge_chunks(
                    fragments.iter().flat_map(|fragment| &fragment.chunks),
                    TimeRange::ALL,
                )?
            };
            writer.push(&first.labels, floats, histograms, &[])?;
        }
        let block = writer.finish()?;
        for (name, file) in &block.files {
            let path = paths::block_file(&job.tenant, id, name);
            runtime.block_on(self.catalog.bucket().put_file(&path, file))?;
        }
        Ok(block.entry)
    }
}
