//! Reserves the memory that a scan of `series.parquet` needs for its label dictionaries.
//!
//! A request that has to wait for memory held by another request could be blocked by a slow client.
//! When the budget is exhausted, each request therefore continues with one scan at a time.

use std::sync::Arc;

use futures::lock::{Mutex, OwnedMutexGuard};
use parquet::file::metadata::RowGroupMetaData;
use varve_runtime::memory::{Lease, MemoryPool};

use super::BlockReader;

/// Admits the scans of one request.
#[derive(Clone)]
pub(super) struct ScanGate {
    budget: MemoryPool,
    /// Held by the request's one scan that may exceed the budget. If `None`, no scan waits.
    overdraft: Option<Arc<Mutex<()>>>,
}

/// The memory of a running scan. It is returned when this value is dropped.
pub(super) struct ScanPermit {
    _lease: Lease,
    _overdraft: Option<OwnedMutexGuard<()>>,
}

impl ScanGate {
    /// Creates a gate that charges scans to `budget`, and never delays them.
    pub(super) fn open(budget: MemoryPool) -> Self {
        Self { budget, overdraft: None }
    }

    /// Reserves the memory for decoding `columns` of a row group.
    pub(super) async fn admit(&self, group: &RowGroupMetaData, columns: &[usize]) -> ScanPermit {
        // A dictionary exists twice while it is decoded: as a page, and as an array.
        let size = |at: &usize| usize::try_from(group.column(*at).uncompressed_size()).unwrap_or(0);
        let bytes = columns.iter().map(size).fold(0, usize::saturating_add).saturating_mul(2);
        let (lease, mut overdraft) = (self.budget.lease(), None);
        while lease.grow(bytes as u64).is_err() {
            match self.overdraft.as_ref().filter(|_| overdraft.is_none()) {
                Some(lock) => overdraft = Some(Arc::clone(lock).lock_owned().await),
                None => {
                    lease.force(bytes as u64);
                    return ScanPermit { _lease: lease, _overdraft: overdraft };
                }
            }
        }
        ScanPermit { _lease: lease, _overdraft: None }
    }
}

impl BlockReader {
    /// Makes `readers` serve one request. While their pool's memory budget is exhausted, they decode
    /// the label dictionaries of only one block at a time.
    ///
    /// The caller must poll the readers' streams independently of each other, because one stream may
    /// wait for another to advance.
    pub fn share_request(readers: &mut [Self]) {
        let overdraft = Arc::new(Mutex::new(()));
        for reader in readers {
            reader.gate.overdraft = Some(Arc::clone(&overdraft));
        }
    }

    /// Returns a reader for a scan that runs inside another scan, and therefore must not wait.
    pub(super) fn nested(&self) -> Self {
        Self { gate: ScanGate::open(self.gate.budget.clone()), ..self.clone() }
    }
}
