//! Measures the size of a rollup by building it for some series of a raw block.
//!
//! The density predicts the size only for values that compress poorly. Values that rarely change
//! take almost no space as raw samples, but each window still stores several aggregates of them.

use varve_block::{BlockEntry, CompactError, CompactTarget};
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, SeriesFilter, TenantId};

use crate::Compactor;
use crate::compaction::{OutputSpec, is_permanent};
use crate::plan::{Job, Pass};

/// The approximate maximum number of series in a trial.
const TRIAL_SERIES: u64 = 512;

impl Compactor {
    /// Returns the size of a rollup of `block` per raw byte. The trial uses the series with the lowest
    /// hashes, so that all compactors get the same result. It writes only to the local disk.
    ///
    /// Returns `None` if the trial has no series, or if the block is damaged or its labels are too
    /// large. The rollup job then handles the block.
    ///
    /// # Errors
    /// Fails if the bucket or the disk is unavailable.
    pub(super) async fn run_trial(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        resolution: Resolution,
    ) -> Result<Option<f64>, Error> {
        let parts = block.series.div_ceil(TRIAL_SERIES).max(1);
        let last_hash = block.min_hash + block.max_hash.saturating_sub(block.min_hash) / parts;
        let hashes = block.min_hash..=last_hash;
        let (job, filter) = (Job::rewrite(block.clone()), SeriesFilter::default());
        let pass = Pass { blocks: vec![block], hashes: vec![hashes] };
        let rollup = CompactTarget { resolution, ..CompactTarget::default() };
        let output = OutputSpec::new(vec![CompactTarget::default(), rollup], &filter);

        let permit = self.compactions.acquire().await;
        let _permit = permit.map_err(|e| Error::new(ErrorKind::Canceled, e.to_string()))?;
        let (blocks, _dir) = match self.write(tenant, &job, &pass, &output, (0, &[])).await? {
            Ok(written) => written,
            Err(CompactError::LabelMemory { .. } | CompactError::ScanMemory { .. }) => {
                return Ok(None);
            }
            Err(error) if is_permanent(error.kind()) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let size = |resolution: Resolution| {
            let found = blocks.iter().find(|block| block.entry.resolution == resolution.ms());
            found.map(|block| block.entry.size() as f64)
        };
        Ok(size(resolution).zip(size(Resolution::Raw)).map(|(rollup, raw)| rollup / raw))
    }
}
