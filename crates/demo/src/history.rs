//! Writes the history as blocks, which is much faster than ingesting and shipping it.

use std::path::Path;

use futures::future::LocalBoxFuture;
use ulid::Ulid;
use varve_block::{BlockSpec, BlockWriter, FinishedBlock, block_order};
use varve_bucket::catalog::Cause;
use varve_bucket::{Catalog, Change};
use varve_model::{DAY_MS, TenantId, TimeRange, WINDOW_MS};
use varve_runtime::random_bytes;

use crate::cluster::Cluster;
use crate::metrics::metadata;
use crate::{DemoError, Fleet};

/// Interval between older samples. A five-minute range still contains two samples.
const OLD_INTERVAL_MS: i64 = 120_000;
/// Interval between the samples of the last two hours.
const RECENT_INTERVAL_MS: i64 = 30_000;

impl Fleet {
    /// Uploads the history and commits it to `catalog`. The blocks are built in `scratch_dir`, which
    /// is removed afterwards. Blocks the calling thread.
    ///
    /// # Errors
    /// Fails if a block cannot be written or committed.
    pub fn write_history<'a>(
        &'a self,
        catalog: &'a Catalog,
        scratch_dir: &'a Path,
    ) -> LocalBoxFuture<'a, Result<(), DemoError>> {
        Box::pin(async move {
            for clusters in self.clusters.chunk_by(|a, b| a.tenant == b.tenant) {
                let (tenant, mut entries) = (TenantId::new(clusters[0].tenant)?, Vec::new());
                let mut start = self.history_start;
                while start < self.history_end {
                    let spec = self.block_spec(&tenant, start + 1);
                    start = spec.range.end;
                    std::fs::create_dir(scratch_dir)?;
                    if let Some(block) = self.write_block(clusters, spec, scratch_dir)? {
                        entries.push(catalog.upload_block(&tenant, block).await?);
                    }
                    std::fs::remove_dir_all(scratch_dir)?;
                }
                catalog.commit(&tenant, Change::replace(Cause::Import, entries, [])).await?;
            }
            Ok(())
        })
    }

    /// Describes the block that contains `time`: a compacted day, or two hours of the current day.
    fn block_spec(&self, tenant: &TenantId, time: i64) -> BlockSpec {
        let (day, created_ms) = (TimeRange::aligned(time, DAY_MS), self.history_end);
        let (range, level) = match day.end < self.history_end {
            true => (day, 1),
            false => (TimeRange::aligned(time, WINDOW_MS), 0),
        };
        let id = Ulid::from_parts(created_ms.unsigned_abs(), u128::from_le_bytes(random_bytes()));
        BlockSpec { level, created_ms, ..BlockSpec::new(id, tenant.clone(), range) }
    }

    /// Writes a block, unless its range contains no scrape.
    fn write_block(
        &self,
        clusters: &[Cluster],
        spec: BlockSpec,
        dir: &Path,
    ) -> Result<Option<FinishedBlock>, DemoError> {
        let first = spec.range.start.max(self.history_start) / RECENT_INTERVAL_MS + 1;
        let last = spec.range.end.min(self.history_end) / RECENT_INTERVAL_MS;
        let timestamps: Vec<i64> = (first..=last)
            .map(|scrape| scrape * RECENT_INTERVAL_MS)
            .filter(|time| time % OLD_INTERVAL_MS == 0 || self.history_end - time < WINDOW_MS)
            .collect();
        if timestamps.is_empty() {
            return Ok(None);
        }
        let sample = |c: &Cluster| self.sample(c, c.scraped.iter().chain(&c.recorded), &timestamps);
        let mut all: Vec<_> = clusters.iter().flat_map(sample).collect();
        all.sort_by(|a, b| block_order(&a.labels, &b.labels));
        let mut writer = BlockWriter::create(dir, spec)?;
        for series in all {
            writer.push(&series.labels, series.floats, series.histograms, &[])?;
        }
        metadata().for_each(|(metric, metadata)| writer.metadata(metric, &metadata));
        Ok(Some(writer.finish()?))
    }
}
