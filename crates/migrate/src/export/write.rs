//! Writing sorted series as a block of Prometheus.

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
    /// Writes the block of a slice; `None` when no sample lies in it. Blocks
    /// the thread.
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
        let (mut sorted, mut written) = (series.sorted()?, false);
        while let Some(pieces) = sorted.series(0)? {
            let labels = &pieces[0].labels;
            let all = pieces.iter().flat_map(|piece| &piece.chunks);
            let (floats, histograms) = merge_chunks(all, range(slice))?;
            let coded: Result<Vec<Chunk>, _> =
                chunks(&floats, &histograms, self.options.starts).collect();
            let coded =
                coded.map_err(|source| BlockError::Chunk { labels: labels.clone(), source })?;
            writer.push(labels, &coded)?;
            written |= !coded.is_empty();
        }
        if !written {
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
