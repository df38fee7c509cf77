//! A cache that passes decoded batches from the append path to the task that applies the log, so
//! that a batch is decoded only once.
//!
//! The log delivers a newly appended entry in the same buffer that was proposed, so the buffer's
//! address identifies the already decoded batches. An entry read from disk has a different buffer and
//! is decoded again.

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;
use varve_wire::batch::WriteBatch;

use crate::series::writer::ServerId;
use crate::state::dropped_markers::DroppedMarker;

/// A decoded batch.
#[derive(Debug)]
pub(crate) struct DecodedBatch {
    pub(crate) batch: WriteBatch,
    /// The HA server that sent the batch, if any.
    pub(crate) server: Option<ServerId>,
    /// The stale markers that HA deduplication has dropped from the batch.
    pub(crate) markers: Vec<DroppedMarker>,
    /// Total number of series that the head had removed when the batch's references were validated.
    /// If the total has not changed when the batch is applied, the references are still valid. See
    /// [`crate::state::State::removals`]. `None` if the references were not validated.
    pub(crate) removals: Option<u64>,
}

/// The batches of one partition's in-flight entries, keyed by the address and length of the entry's
/// payload.
#[derive(Debug, Default)]
pub(crate) struct DecodedBatches(Mutex<HashMap<(usize, usize), Vec<DecodedBatch>>>);

/// A guard that keeps a cached entry's payload alive, so that its address cannot be reused.
pub(crate) struct BatchGuard<'a> {
    offered: &'a DecodedBatches,
    bytes: Bytes,
}

impl DecodedBatches {
    /// Caches the decoded form of `bytes` until the returned guard is dropped.
    pub(crate) fn offer(&self, bytes: &Bytes, offer: Vec<DecodedBatch>) -> BatchGuard<'_> {
        self.0.lock().insert(buffer_key(bytes), offer);
        BatchGuard { offered: self, bytes: bytes.clone() }
    }

    /// Removes and returns the batches that were decoded from `bytes`.
    pub(crate) fn take(&self, bytes: &Bytes) -> Option<Vec<DecodedBatch>> {
        self.0.lock().remove(&buffer_key(bytes))
    }
}

impl Drop for BatchGuard<'_> {
    fn drop(&mut self) {
        self.offered.take(&self.bytes);
    }
}

fn buffer_key(bytes: &Bytes) -> (usize, usize) {
    (bytes.as_ptr() as usize, bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use varve_model::TenantId;

    #[test]
    fn cached_batch_is_returned_once_and_only_for_the_same_buffer() {
        let offered = DecodedBatches::default();
        let batch = || WriteBatch::new(TenantId::anonymous());
        let offer = || {
            vec![DecodedBatch {
                batch: batch(),
                server: None,
                markers: Vec::new(),
                removals: Some(3),
            }]
        };
        let (bytes, same) = (Bytes::from(vec![1, 2]), Bytes::from(vec![1, 2]));
        let guard = offered.offer(&bytes, offer());
        assert!(offered.take(&same).is_none());
        assert_eq!(offered.take(&bytes.clone()).and_then(|o| o[0].removals), Some(3));
        assert!(offered.take(&bytes).is_none());
        drop(guard);
        drop(offered.offer(&bytes, offer()));
        assert!(offered.take(&bytes).is_none());
    }
}
