//! Writing sorted series as blocks, one a day, and committing them together.

use tokio::runtime::Handle;
use ulid::Ulid;
use varve_block::merge::merge_chunks;
use varve_block::{BlockEntry, BlockSpec, BlockWriter};
use varve_bucket::{Change, Committed, paths};
use varve_model::{TimeRange, WINDOW_MS, window_end};
use varve_runtime::random_bytes;

use super::plan::PARTITION;
use super::read::Read;
use super::{Import, Job, Outcome, replicas};
use crate::error::Result;
use crate::sorter::Sorted;

impl Import {
    /// Writes, uploads and commits the blocks of a job. Blocks the thread.
    pub(super) fn write(&self, job: &Job, read: Read, runtime: &Handle) -> Result<Outcome> {
        let (samples, mut sorted) = (read.samples, read.series.sorted()?);
        let seen = runtime.block_on(self.catalog.refresh(&job.tenant))?.version();
        let mut blocks = Vec::with_capacity(read.days.len());
        for (day, (first, last)) in read.days {
            let range = TimeRange::new(window_end(first) - WINDOW_MS, window_end(last));
            blocks.push(self.write_day((job, seen), day, range, &mut sorted, runtime)?);
        }
        let count = blocks.len();
        if count > 0 {
            let change = Change::ship(job.cut(), blocks);
            let committed = runtime.block_on(self.catalog.commit(&job.tenant, change))?;
            if matches!(committed, Committed::Already { .. }) {
                // Another import was quicker; what this one wrote is an orphan.
                return Ok(Outcome::Before);
            }
        }
        Ok(Outcome::Imported { samples, blocks: count })
    }

    fn write_day(
        &self,
        (job, seen): (&Job, u64),
        day: i64,
        range: TimeRange,
        sorted: &mut Sorted,
        runtime: &Handle,
    ) -> Result<BlockEntry> {
        let now_ms = self.clock.now_ms();
        let random = u128::from_le_bytes(random_bytes());
        let id = Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), random);
        let spec = BlockSpec {
            // A rebuilt catalog knows by these that it was shipped.
            partition: PARTITION,
            cut: job.cut().cut,
            index: 1,
            created_ms: now_ms,
            seen,
            ..BlockSpec::new(id, job.tenant.clone(), range)
        };
        let folder = self.scratch.folder()?;
        let mut writer = BlockWriter::create(folder.path(), spec)?;
        while let Some(pieces) = sorted.series(day)? {
            let first = &pieces[0];
            let several = pieces.iter().any(|piece| piece.replica != first.replica);
            let (floats, histograms) = if several {
                replicas::choose(&pieces)?
            } else {
                merge_chunks(pieces.iter().flat_map(|piece| &piece.chunks), TimeRange::ALL)?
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
