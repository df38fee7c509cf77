//! The seal manifest: a partition's metadata and the list of files that hold its samples.
//!
//! The manifest is a single file that is replaced atomically. All other state is rebuilt from the
//! files that it lists and from the log entries that follow the seal.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::format::Data;
use varve_model::{Metadata, MetricType, TenantId};

use super::activity::SealedActivity;
use super::magic::Magic;
use crate::codec::{DecodeError, Reader, put_bytes, put_i64, put_u64};
use crate::series::writer::{Writer, WriterRuns};
use crate::state::dropped_markers::DroppedMarker;
use crate::state::entry::{put_versions, take_tenant, take_versions};
use crate::state::windows::{CutState, ShippedState, Windows};

pub(crate) const MAGIC: Magic = Magic(b"VRVHEAD", Data::SealManifest);
/// The reference of the items of `newest` that hold a [`SealedActivity`]. No series has this
/// reference, so 0.1.0 skips these items. It would reject an additional section.
const ACTIVITY_REFERENCE: u64 = 0;

/// The contents of a manifest file.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Manifest {
    pub(crate) partition: u32,
    /// Term of the last log entry that the seal covers. `index` is that entry's index.
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) next_reference: u64,
    /// Windows and their cuts. Uncut sample counts are not stored; they are derived from the
    /// chunks.
    pub(crate) windows: Windows,
    pub(crate) tenants: BTreeMap<TenantId, TenantManifest>,
    /// The dropped stale markers by tenant. It must be empty before cluster format 6.
    pub(crate) dropped_markers: BTreeMap<TenantId, Vec<DroppedMarker>>,
    /// IDs of the chunk files.
    pub(crate) chunks: Vec<u64>,
    /// ID and series count of each series file.
    pub(crate) series: Vec<(u64, u64)>,
}

/// The manifest data of one tenant.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TenantManifest {
    pub(crate) max_time: i64,
    pub(crate) out_of_order: i64,
    pub(crate) released_at: u64,
    pub(crate) released_cuts: Vec<(i64, u64)>,
    pub(crate) metadata: BTreeMap<Arc<str>, Vec<Metadata>>,
    /// The series whose newest timestamp cannot be derived from their chunks, for example because
    /// the newest chunk was released. Each item is a series reference and that timestamp.
    pub(crate) newest: Vec<(u64, i64)>,
    pub(crate) writers: WriterRuns,
    pub(crate) activity: SealedActivity,
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for n in [u64::from(self.partition), self.term, self.index, self.next_reference] {
            put_u64(&mut out, n);
        }
        put_windows(&mut out, &self.windows);
        put_u64(&mut out, self.tenants.len() as u64);
        for (id, tenant) in &self.tenants {
            put_bytes(&mut out, id.as_str().as_bytes());
            put_tenant(&mut out, tenant);
        }
        put_u64(&mut out, self.chunks.len() as u64);
        for id in &self.chunks {
            put_u64(&mut out, *id);
        }
        put_u64(&mut out, self.series.len() as u64);
        for (id, count) in &self.series {
            put_u64(&mut out, *id);
            put_u64(&mut out, *count);
        }
        for tenant in self.tenants.values() {
            put_u64(&mut out, tenant.released_cuts.len() as u64);
            for (window_end, number) in &tenant.released_cuts {
                put_i64(&mut out, *window_end);
                put_u64(&mut out, *number);
            }
        }
        for tenant in self.tenants.values() {
            put_writers(&mut out, &tenant.writers);
        }
        for (id, markers) in &self.dropped_markers {
            put_bytes(&mut out, id.as_str().as_bytes());
            put_bytes(&mut out, &DroppedMarker::encode_all(markers));
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let (partition, term, index) = (r.u32()?, r.u64()?, r.u64()?);
        let next_reference = r.u64()?;
        let windows = take_windows(&mut r)?;
        let mut tenants: BTreeMap<_, TenantManifest> = (0..r.count(6)?)
            .map(|_| Ok((take_tenant(&mut r)?, take_tenant_state(&mut r)?)))
            .collect::<Result<_, _>>()?;
        let chunks = (0..r.count(1)?).map(|_| r.u64()).collect::<Result<_, _>>()?;
        let series =
            (0..r.count(2)?).map(|_| Ok((r.u64()?, r.u64()?))).collect::<Result<_, _>>()?;
        for tenant in tenants.values_mut() {
            tenant.released_cuts =
                (0..r.count(2)?).map(|_| Ok((r.i64()?, r.u64()?))).collect::<Result<_, _>>()?;
        }
        for tenant in tenants.values_mut() {
            tenant.writers = take_writers(&mut r)?;
        }
        let mut dropped_markers = BTreeMap::new();
        while r.remaining() > 0 {
            dropped_markers.insert(take_tenant(&mut r)?, DroppedMarker::decode_all(r.bytes()?)?);
        }
        Ok(Self {
            partition,
            term,
            index,
            next_reference,
            windows,
            tenants,
            dropped_markers,
            chunks,
            series,
        })
    }
}

fn put_tenant(out: &mut Vec<u8>, tenant: &TenantManifest) {
    put_i64(out, tenant.max_time);
    put_i64(out, tenant.out_of_order);
    put_u64(out, tenant.released_at);
    put_u64(out, tenant.metadata.len() as u64);
    for (metric, texts) in &tenant.metadata {
        put_bytes(out, metric.as_bytes());
        put_u64(out, texts.len() as u64);
        for m in texts {
            out.push(m.kind as u8);
            put_bytes(out, m.help.as_bytes());
            put_bytes(out, m.unit.as_bytes());
        }
    }
    let activity = tenant.activity.encode();
    put_u64(out, (activity.len() + tenant.newest.len()) as u64);
    for number in activity {
        put_u64(out, ACTIVITY_REFERENCE);
        put_i64(out, number.cast_signed());
    }
    for (reference, newest) in &tenant.newest {
        put_u64(out, *reference);
        put_i64(out, *newest);
    }
}

fn take_tenant_state(r: &mut Reader<'_>) -> Result<TenantManifest, DecodeError> {
    let (max_time, out_of_order, released_at) = (r.i64()?, r.i64()?, r.u64()?);
    let mut metadata = BTreeMap::new();
    for _ in 0..r.count(2)? {
        let metric = r.str()?.into();
        let texts = (0..r.count(3)?)
            .map(|_| {
                let kind = MetricType::from_number(i32::from(r.u8()?));
                Ok(Metadata { kind, help: r.str()?.into(), unit: r.str()?.into() })
            })
            .collect::<Result<_, _>>()?;
        metadata.insert(metric, texts);
    }
    let mut newest: Vec<_> =
        (0..r.count(2)?).map(|_| Ok((r.u64()?, r.i64()?))).collect::<Result<_, _>>()?;
    let len = newest.iter().take_while(|(reference, _)| *reference == ACTIVITY_REFERENCE).count();
    let activity = SealedActivity::decode(newest.drain(..len).map(|(_, n)| n.cast_unsigned()));
    Ok(TenantManifest {
        max_time,
        out_of_order,
        released_at,
        released_cuts: Vec::new(),
        metadata,
        newest,
        writers: WriterRuns::default(),
        activity,
    })
}

fn put_writers(out: &mut Vec<u8>, WriterRuns(runs): &WriterRuns) {
    put_u64(out, runs.len() as u64);
    let mut previous = 0;
    for (reference, writer) in runs {
        put_u64(out, reference - previous);
        put_u64(out, writer.to_u32().into());
        previous = *reference;
    }
}

fn take_writers(r: &mut Reader<'_>) -> Result<WriterRuns, DecodeError> {
    let mut reference = 0_u64;
    let runs = (0..r.count(2)?).map(|_| {
        reference = reference.saturating_add(r.u64()?);
        Ok((reference, Writer::from_u32(r.u32()?)))
    });
    runs.collect::<Result<_, _>>().map(WriterRuns)
}

fn put_windows(out: &mut Vec<u8>, windows: &Windows) {
    put_u64(out, windows.last_number);
    let cut = windows.by_end.iter().filter(|(_, w)| !w.cuts.is_empty());
    put_u64(out, cut.clone().count() as u64);
    for (end, window) in cut {
        put_i64(out, *end);
        put_u64(out, window.cuts.len() as u64);
        for c in &window.cuts {
            for n in [c.number, c.term, c.index] {
                put_u64(out, n);
            }
            put_i64(out, c.at_ms);
            out.push(u8::from(c.shipped.is_some()) | u8::from(c.released) << 1);
            if let Some(shipped) = &c.shipped {
                put_i64(out, shipped.at_ms);
                put_versions(out, &shipped.versions);
            }
        }
    }
}

fn take_windows(r: &mut Reader<'_>) -> Result<Windows, DecodeError> {
    let mut windows = Windows { last_number: r.u64()?, ..Windows::default() };
    for _ in 0..r.count(2)? {
        let end = r.i64()?;
        let window = windows.by_end.entry(end).or_default();
        for _ in 0..r.count(5)? {
            let (number, term, index, at_ms) = (r.u64()?, r.u64()?, r.u64()?, r.i64()?);
            let at = r.fail("cut has invalid flags or is out of order");
            let flags = r.u8()?;
            if flags > 3 || flags == 2 || window.cuts.last().is_some_and(|c| c.index >= index) {
                return Err(at);
            }
            let shipped = (flags & 1 != 0)
                .then(|| Ok(ShippedState { at_ms: r.i64()?, versions: take_versions(r)? }))
                .transpose()?;
            let released = flags & 2 != 0;
            window.cuts.push(CutState { number, term, index, at_ms, shipped, released });
        }
    }
    Ok(windows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn manifest_round_trips() {
        let tenant = TenantId::anonymous();
        let shipped = ShippedState { at_ms: -5, versions: BTreeMap::from([(tenant.clone(), 9)]) };
        let mut windows = Windows { last_number: 12, ..Windows::default() };
        windows.by_end.entry(7_200_000).or_default().cuts = vec![
            CutState {
                number: 11,
                term: 1,
                index: 5,
                at_ms: 1,
                shipped: Some(shipped),
                released: true,
            },
            CutState { number: 12, term: 1, index: 8, at_ms: 2, shipped: None, released: false },
        ];
        let metadata =
            Metadata { kind: MetricType::Counter, help: "how many".into(), unit: "".into() };
        let state = TenantManifest {
            max_time: i64::MIN,
            out_of_order: 0,
            released_at: 4,
            released_cuts: vec![(-7, 11)],
            metadata: BTreeMap::from([("up".into(), vec![metadata])]),
            newest: vec![(3, -1)],
            writers: WriterRuns(vec![(3, Writer::from_u32(0xab_cdef)), (70, Writer::default())]),
            activity: SealedActivity {
                inactive: vec![3, 70],
                released_active: vec![0, u64::MAX],
                released_inactive: Vec::new(),
                released_groups: BTreeMap::from([(5, vec![0, 1]), (u64::MAX, vec![1])]),
            },
        };
        let tenants = BTreeMap::from([(tenant, state)]);
        let (chunks, series) = (vec![1, 9], vec![(9, 100)]);
        let manifest = Manifest {
            partition: 3,
            term: 1,
            index: 9,
            next_reference: 101,
            windows,
            tenants,
            dropped_markers: BTreeMap::new(),
            chunks,
            series,
        };
        assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(0u8..6, 0..80)) {
            let _ = Manifest::decode(&bytes);
        }
    }
}
