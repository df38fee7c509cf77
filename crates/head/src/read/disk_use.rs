//! Disk usage of a partition: the space that it uses now, and the additional space that it
//! temporarily needs to free disk space.
//!
//! WAL space is freed only after a seal is written, and sealed files only after a block is built. A
//! nearly full disk must keep enough space for both steps.
//!
//! The estimates are upper bounds. They assume that a label is written once to the WAL, once to a
//! seal, and twice while a block is built. They also assume that samples are no larger in files
//! than in memory or in the WAL.

use crate::state::State;

/// Fixed overhead of small files, in bytes: headers, footers and partial disk pages.
const FILE_OVERHEAD: u64 = 64 << 10;
/// Bytes per series that the block builder uses in its temporary (spool) file for series and label
/// IDs.
const SPOOL_BYTES_PER_SERIES: u64 = 128;

/// Current and projected disk usage of a partition, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// Size of the WAL entries that were written after the last seal.
    pub log: u64,
    /// Size of the sealed files, including the manifest.
    pub sealed: u64,
    /// Upper bound on the size of the next seal without its index file, which needs ample space.
    pub seal: u64,
    /// Upper bound on the space needed to build the largest block.
    pub block: u64,
}

impl DiskUse {
    /// Computes the usage for `state`, whose WAL entries take `log` bytes.
    pub(crate) fn of(state: &State, log: u64) -> Self {
        let window = |end| state.files.all().filter(|f| f.holds(end)).map(|f| f.len).sum::<u64>();
        let largest = state.windows.by_end.keys().map(|end| window(*end)).max().unwrap_or(0);
        let names = state.manifest_len + state.series_len;
        let sealed = names + state.index_len + state.files.all().map(|f| f.len).sum::<u64>();
        let unsealed = state.memory.unsealed;
        let series: u64 = state.tenants.values().map(|t| t.series.len() as u64).sum();
        let seal = if state.applied == state.sealed {
            0
        } else {
            log + unsealed + state.manifest_len + FILE_OVERHEAD
        };
        let content = largest + names + log + unsealed;
        let block = if series == 0 {
            0
        } else {
            2 * content + SPOOL_BYTES_PER_SERIES * series + FILE_OVERHEAD
        };
        Self { log, sealed, seal, block }
    }
}
