//! Writes sorted series as a Prometheus TSDB block.

use tokio::runtime::Handle;
use ulid::Ulid;
use varve_block::merge::merge_chunks;
use varve_runtime::random_bytes;
use varve_tsdb::block::{BlockError, BlockMeta, BlockWriter, Downsample, ThanosMeta};
use varve_tsdb::{Chunk, chunks};

use super::Export;
use super::read::range;
use crate::error::Result;
use crate::sorter::Sorter;

impl Export {
    /// Writes the block for a slice, or returns `None` if the slice has no samples. Blocks the
    /// calling thread.
    pub(super) fn write(
        &self,
        slice: (i64, i64),
        series: Sorter,
        runtime: &Handle,
    ) -> Result<Option<BlockMeta>> {
        let now_ms = u64::try_from(self.clock.now_ms()).unwrap_or(0);
        let id = Ulid::from_parts(now_ms, u128::from_le_bytes(random_bytes())).to_string();
        let block = self.to.begin(&id, &self.scratch)?;
        let mut writer = BlockWriter::create(block.path())?;
        let (mut sorted, mut has_samples) = (series.sorted()?, false);
        while let Some(fragments) = sorted.series(0)? {
            let labels = &fragments[0].labels;
            let all = fragments.iter().flat_map(|fragment| &fragment.chunks);
            let (floats, histograms) = merge_chunks(all, range(slice))?;
            let encoded: Result<Vec<Chunk>, _> =
                chunks(&floats, &histograms, self.options.starts).collect();
            let encoded =
                encoded.map_err(|source| BlockError::Chunk { labels: labels.clone(), source })?;
            writer.push(labels, &encoded)?;
            has_samples |= !encoded.is_empty();
        }
        if !has_samples {
            return Ok(None);
        }
        let labels = &self.options.external_labels;
        let thanos = (!labels.is_empty()).then(|| ThanosMeta {
            version: Some(1),
            labels: Some(labels.clone()),
            downsample: Downsample::default(),
            source: "varve".to_owned(),
            files: None,
        });
        let (min_time, max_time) = slice;
        let meta = BlockMeta { ulid: id, min_time, max_time, thanos, ..BlockMeta::default() };
        let meta = writer.finish(meta)?;
        self.to.finish(block, &meta.ulid, runtime)?;
        Ok(Some(meta))
    }
}
