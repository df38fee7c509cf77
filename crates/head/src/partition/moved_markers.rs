//! Hands the [dropped stale markers](crate::state::dropped_markers) of a tenant from one head to
//! another, after a split or a move. Only the new head receives the next samples of their series.

use std::sync::Arc;

use varve_model::{HashRange, TenantId};
use varve_wire::batch::SeriesId;

use crate::partition::Inner;
use crate::state::dropped_markers::DroppedMarker;
use crate::{HeadError, Partition, Result};

/// An iterator over the encoded markers that a head hands over. Each item holds the lock once and
/// has at most one marker. Items may be concatenated.
pub struct MovedMarkersReader {
    inner: Arc<Inner>,
    tenant: TenantId,
    range: HashRange,
    /// The label hashes of the remaining series.
    hashes: Vec<u64>,
}

impl MovedMarkersReader {
    fn read(&self, hash: u64) -> Option<DroppedMarker> {
        let state = self.inner.shared.state.read();
        let tenant = state.tenants.get(&self.tenant)?;
        let mut marker =
            state.dropped_markers.lock().get(&self.tenant)?.by_hash.get(&hash)?.0.clone();
        marker.hash_if_pending(Some(tenant)).filter(|hash| self.range.contains(*hash))?;
        if let SeriesId::Known(reference) = marker.series {
            marker.series = SeriesId::New(tenant.labels(reference));
        }
        Some(marker)
    }
}

impl Iterator for MovedMarkersReader {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Self::Item> {
        let hash = self.hashes.pop()?;
        Some(DroppedMarker::encode_all(self.read(hash).as_slice()))
    }
}

impl Partition {
    /// Returns the stale markers of a tenant's series in `range` that still wait for the other server
    /// of an HA pair. Returns none before cluster format 6.
    pub fn moved_markers(&self, tenant: &TenantId, range: HashRange) -> MovedMarkersReader {
        let state = self.inner.shared.state.read();
        let all = state.dropped_markers.lock();
        let markers = all.get(tenant).filter(|_| state.has_durable_markers());
        let hashes =
            markers.into_iter().flat_map(|markers| markers.by_hash.keys().copied()).collect();
        MovedMarkersReader { inner: Arc::clone(&self.inner), tenant: tenant.clone(), range, hashes }
    }

    /// Records the markers that another head has handed over after its series. They are durable
    /// after the next seal.
    ///
    /// # Errors
    /// `Invalid` if `encoded` does not consist of items of a [`MovedMarkersReader`].
    pub fn add_moved_markers(&self, tenant: &TenantId, encoded: &[u8]) -> Result<()> {
        let decoded = DroppedMarker::decode_all(encoded);
        let markers = decoded.map_err(|error| HeadError::Batch(error.to_string()))?;
        self.inner.shared.state.read().add_dropped_markers(tenant, markers);
        Ok(())
    }
}
