//! Copies the metric metadata of the sources to every output block.
//!
//! Metadata belongs to no series, so a narrower hash range does not reduce it. It is divided by
//! family name instead: each batch holds as many consecutive families as fit in memory.

use super::outputs::Outputs;
use super::{CompactError, LabelLimits};
use crate::BlockReader;
use crate::write::MetadataBatch;

/// Writes the combined metadata of `sources` to `outputs`. The sources are read one at a time, once
/// per batch. A batch may use all of the label memory, so no labels may be loaded yet.
pub(super) async fn copy_metadata(
    sources: &[BlockReader],
    outputs: &mut Outputs,
    limits: &LabelLimits,
) -> Result<(), CompactError> {
    let lease = limits.pool.lease();
    // The name at which the next batch starts.
    let mut next = Some(String::new());
    while let Some(first) = next.take() {
        let mut batch = MetadataBatch::default();
        for source in sources {
            let scan = source.scan_metadata(|metric, metadata| {
                if metric >= first.as_str() && next.as_deref().is_none_or(|next| metric < next) {
                    batch.insert(metric, &metadata);
                    next = batch.truncate(limits.total_bytes).or(next.take());
                }
            });
            scan.await.map_err(|e| CompactError::source(source.entry().id, e))?;
            lease.set(batch.memory());
        }
        outputs.append_metadata(&batch)?;
    }
    Ok(())
}
