//! The stale markers that HA deduplication has acknowledged but not stored, because it waits for the
//! other server of the pair.
//!
//! From [`DURABLE_MARKERS`] on, the markers are in the log, in seals and in handovers, so that any
//! later leader can store them. They never affect how an entry is applied, and may differ between
//! replicas: the leader adds a marker before its entry is applied, and each replica discards markers
//! by its own clock. A replica also discards a marker for which it has no memory.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use varve_model::format::DURABLE_MARKERS;
use varve_model::{Labels, TenantId};
use varve_runtime::memory::{Lease, MemoryPool};
use varve_runtime::{Clock, RateLimitedLog, SystemClock};
use varve_wire::batch::SeriesId;

use crate::codec::{DecodeError, Reader, put_bytes, put_i64, put_u64};
use crate::index::hash::label_hash;
use crate::series::writer::ServerId;
use crate::state::State;
use crate::state::tenant::Tenant;

static DISCARD_LOG: RateLimitedLog = RateLimitedLog::new(Duration::from_secs(60));

/// The memory of a marker without its labels, in a hash table that is half full.
const ENTRY_BYTES: usize = 2 * size_of::<(u64, DroppedMarker, WaitProgress)>();

/// The last dropped marker of each of a tenant's series.
#[derive(Debug)]
pub(crate) struct TenantMarkers {
    /// The markers by [`label_hash`].
    pub(crate) by_hash: HashMap<u64, (DroppedMarker, WaitProgress)>,
    /// The tenant's share of [`crate::HeadConfig::marker_memory`].
    memory: MemoryPool,
    tenant: TenantId,
}

/// A stale marker that was acknowledged but not stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DroppedMarker {
    /// The series. It is identified by its labels if the head lacked it.
    pub(crate) series: SeriesId,
    /// The marker's timestamp.
    pub(crate) time: i64,
    /// Timestamp of the sample that the marker follows.
    pub(crate) follows: i64,
    /// Hash of the labels that identify the sender's pair, or 0 if they are unknown.
    pub(crate) pair: u64,
    pub(crate) sender: ServerId,
    /// The server that may continue the series.
    pub(crate) other: ServerId,
    /// The time within which a running server sends its next sample, in milliseconds.
    pub(crate) period: u32,
    /// Whether the other server has sent a marker too.
    pub(crate) has_other_ended: bool,
    /// Number of changes since the first marker after `follows`. Concurrent batches and repeated
    /// handovers can deliver the versions of a marker out of order.
    pub(crate) revision: u32,
}

/// One replica's progress in the wait for the other server. A restart begins the wait again.
#[derive(Debug)]
pub(crate) struct WaitProgress {
    /// The start of the current period, in milliseconds since the Unix epoch.
    pub(crate) period_start_ms: Option<i64>,
    /// Number of periods that have ended.
    pub(crate) periods: u8,
    /// Number of consecutive periods in which the other server seemed to have stopped.
    pub(crate) silent_periods: u8,
    /// Whether the marker is stored when it is appended again.
    pub(crate) is_due: bool,
    _memory: Lease,
}

impl TenantMarkers {
    pub(crate) fn new(tenant: &TenantId, pool: &MemoryPool) -> Self {
        Self {
            by_hash: HashMap::new(),
            memory: pool.tenant(tenant.as_str()),
            tenant: tenant.clone(),
        }
    }

    /// Replaces the marker of the series with `hash`, and begins its wait. If the memory is exhausted,
    /// the series has no marker afterward.
    pub(crate) fn replace(&mut self, hash: u64, marker: DroppedMarker, start_ms: Option<i64>) {
        self.by_hash.remove(&hash);
        let labels = match &marker.series {
            SeriesId::Known(_) => 0,
            SeriesId::New(labels) => labels.memory(),
        };
        match self.memory.reserve((ENTRY_BYTES + labels) as u64) {
            Ok(memory) => {
                let wait = WaitProgress {
                    period_start_ms: start_ms,
                    periods: 0,
                    silent_periods: 0,
                    is_due: false,
                    _memory: memory,
                };
                self.by_hash.insert(hash, (marker, wait));
            }
            Err(error) => {
                if let Some(suppressed) = DISCARD_LOG.pass(SystemClock.monotonic()) {
                    let tenant = self.tenant.as_str();
                    tracing::warn!(tenant, suppressed, %error, "discarding a waiting stale marker of an HA pair");
                }
            }
        }
    }
}

impl DroppedMarker {
    /// Returns the leading bits of the series' [`Labels::hash64`], or `None` if the marker is
    /// obsolete. That is the case once the series has a newer sample or marker, or is released.
    pub(crate) fn hash_if_pending(&self, tenant: Option<&Tenant>) -> Option<u64> {
        let tenant = tenant?;
        let reference = match &self.series {
            SeriesId::Known(reference) => *reference,
            SeriesId::New(labels) => match tenant.find(labels) {
                Some(reference) => reference,
                None => return self.is_pending_outside(tenant, labels).then(|| labels.hash64()),
            },
        };
        let series = tenant.series.get(reference)?;
        (series.newest <= self.follows).then(|| series.first_hash())
    }

    /// Returns whether a released or moved series is active and has no newer sample.
    fn is_pending_outside(&self, tenant: &Tenant, labels: &Labels) -> bool {
        // A record that a seal has restored has no writer, and its timestamp is only an upper bound.
        let end = tenant.active.released_end(labels).filter(|end| end.writer.server().is_some());
        tenant.active.is_released_active(labels) == Some(true)
            && end.is_none_or(|end| end.newest <= self.follows)
    }

    /// Appends the encoded marker to `out`. docs/formats/seal.md describes the encoding.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match &self.series {
            SeriesId::Known(reference) => put_u64(out, *reference),
            SeriesId::New(labels) => {
                put_u64(out, 0);
                put_bytes(out, labels.as_bytes());
            }
        }
        put_i64(out, self.time);
        put_i64(out, self.time.wrapping_sub(self.follows));
        put_u64(out, self.pair);
        for number in [self.sender.to_u32(), self.other.to_u32(), self.period, self.revision] {
            put_u64(out, number.into());
        }
        out.push(self.has_other_ended.into());
    }

    pub(crate) fn encode_all(markers: &[Self]) -> Vec<u8> {
        let mut out = Vec::new();
        for marker in markers {
            marker.encode(&mut out);
        }
        out
    }

    /// Decodes any number of concatenated markers.
    pub(crate) fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, DecodeError> {
        let (mut r, mut markers) = (Reader::new(bytes), Vec::new());
        while r.remaining() > 0 {
            markers.push(Self::decode(&mut r)?);
        }
        Ok(markers)
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let invalid = r.fail("invalid dropped marker");
        let series = match r.u64()? {
            0 => SeriesId::New(Labels::from_bytes(r.bytes()?).map_err(|_| invalid.clone())?),
            reference => SeriesId::Known(reference),
        };
        let time = r.i64()?;
        let (follows, pair) = (time.wrapping_sub(r.i64()?), r.u64()?);
        let servers = ServerId::from_u32(r.u32()?).zip(ServerId::from_u32(r.u32()?));
        let (period, revision, flags) = (r.u32()?, r.u32()?, r.u8()?);
        let (sender, other) = servers.filter(|_| flags <= 1).ok_or(invalid)?;
        let has_other_ended = flags == 1;
        Ok(Self { series, time, follows, pair, sender, other, period, has_other_ended, revision })
    }
}

impl State {
    /// Returns whether dropped markers are logged, sealed and handed over.
    pub(crate) fn has_durable_markers(&self) -> bool {
        self.format >= DURABLE_MARKERS
    }

    /// Adds markers from a log entry, a seal or a handover, unless later versions of them are known.
    pub(crate) fn add_dropped_markers(&self, id: &TenantId, markers: Vec<DroppedMarker>) {
        if markers.is_empty() {
            return;
        }
        let (tenant, mut all) = (self.tenants.get(id), self.dropped_markers.lock());
        let known =
            all.entry(id.clone()).or_insert_with(|| TenantMarkers::new(id, &self.marker_memory));
        for marker in markers {
            let hash = match &marker.series {
                SeriesId::Known(reference) => {
                    tenant.and_then(|t| Some(t.series.get(*reference)?.hash))
                }
                SeriesId::New(labels) => Some(label_hash(labels)),
            };
            let Some(hash) = hash else { continue };
            let is_outdated = known.by_hash.get(&hash).is_some_and(|(known, _)| {
                *known == marker
                    || (known.follows, known.revision) > (marker.follows, marker.revision)
            });
            if !is_outdated {
                known.replace(hash, marker, None);
            }
        }
    }

    /// Returns the markers that a seal must store, by tenant.
    pub(crate) fn markers_to_seal(&self) -> BTreeMap<TenantId, Vec<DroppedMarker>> {
        let mut sealed = BTreeMap::new();
        if self.has_durable_markers() {
            for (id, markers) in &*self.dropped_markers.lock() {
                let tenant = self.tenants.get(id);
                let markers = markers.by_hash.values().map(|(marker, _)| marker);
                let pending = markers.filter(|marker| marker.hash_if_pending(tenant).is_some());
                sealed.insert(id.clone(), pending.cloned().collect::<Vec<_>>());
            }
        }
        sealed.retain(|_, markers| !markers.is_empty());
        sealed
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn markers_round_trip(time: i64, follows: i64, pair: u64, period: u32, has_other_ended: bool) {
            let (sender, other, revision) = (ServerId::of(pair), ServerId::of(!pair), !period);
            let labels = Labels::from_pairs([("job", "a")]).unwrap();
            let markers = [SeriesId::Known(pair.max(1)), SeriesId::New(labels)].map(|series| {
                DroppedMarker { series, time, follows, pair, sender, other, period, has_other_ended, revision }
            });
            let encoded = DroppedMarker::encode_all(&markers);
            prop_assert_eq!(DroppedMarker::decode_all(&encoded), Ok(markers.to_vec()));
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in vec(prop_oneof![0u8..3, any::<u8>()], 0..40)) {
            let _ = DroppedMarker::decode_all(&bytes);
        }
    }
}
