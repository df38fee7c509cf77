//! The memory that a compaction needs for labels. It grows with the number and the length of the
//! distinct labels, which the size of a compressed block does not reveal.

use ulid::Ulid;
use varve_runtime::memory::{Lease, MemoryPool};

use super::CompactError;
use crate::read::SequentialReader;

/// Limits on the memory for labels. The default is unlimited.
#[derive(Clone, Debug)]
pub struct LabelLimits {
    /// The pool to which the memory is charged, even if the pool is exhausted.
    pub pool: MemoryPool,
    /// Maximum bytes for scanning one source. A narrower hash range does not reduce this memory.
    pub scan_bytes: u64,
    /// Maximum bytes for all sources and outputs, in addition to the largest scan.
    pub total_bytes: u64,
}

impl Default for LabelLimits {
    fn default() -> Self {
        Self { pool: MemoryPool::new(u64::MAX), scan_bytes: u64::MAX, total_bytes: u64::MAX }
    }
}

impl LabelLimits {
    /// Checks that a scan of `block`, which needs `needed` bytes, is within the limit.
    ///
    /// # Errors
    /// Returns [`CompactError::ScanMemory`] otherwise.
    pub fn check_scan(&self, block: Ulid, needed: u64) -> Result<(), CompactError> {
        if needed > self.scan_bytes {
            return Err(CompactError::ScanMemory { block, needed, limit: self.scan_bytes });
        }
        Ok(())
    }
}

/// The label memory of one pass over the sources.
pub(super) struct LabelMemory {
    lease: Lease,
    limit: u64,
    largest_scan: u64,
    /// The bytes that the sources hold, without the largest scan.
    sources: u64,
}

impl LabelMemory {
    /// Charges the labels of the sources, which are given with their block IDs.
    ///
    /// If the concurrent scans would leave less than a quarter of the limit to the outputs, the
    /// sources are scanned now, one at a time. Only the labels in their hash range stay in memory.
    pub(super) async fn for_sources(
        limits: &LabelLimits,
        sources: &mut [(Ulid, SequentialReader)],
    ) -> Result<Self, CompactError> {
        let (mut largest_scan, mut all_scans) = (0_u64, 0_u64);
        for (id, reader) in &*sources {
            limits.check_scan(*id, reader.scan_memory)?;
            largest_scan = largest_scan.max(reader.scan_memory);
            all_scans = all_scans.saturating_add(reader.scan_memory);
        }
        let (lease, limit) = (limits.pool.lease(), limits.total_bytes);
        let mut memory = Self { lease, limit, largest_scan, sources: all_scans - largest_scan };
        if memory.sources > limit / 4 * 3 {
            memory.sources = 0;
            for (id, reader) in sources {
                while let Some(bytes) =
                    reader.preload_labels().await.map_err(|e| CompactError::source(*id, e))?
                {
                    memory.sources += bytes;
                    memory.update(0)?;
                }
            }
        }
        memory.update(0)?;
        Ok(memory)
    }

    /// Sets the memory of the outputs to `outputs` bytes. Fails if the total exceeds the limit.
    pub(super) fn update(&self, outputs: u64) -> Result<(), CompactError> {
        let total = self.sources.saturating_add(outputs);
        if total > self.limit {
            return Err(CompactError::LabelMemory { limit: self.limit });
        }
        self.lease.set(total.saturating_add(self.largest_scan));
        Ok(())
    }
}
