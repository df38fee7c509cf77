//! Payloads of the log entries.
//!
//! The replica that proposes an entry stores any values from its clock or configuration in the
//! payload. Applying an entry therefore reads neither the clock nor the configuration.
//! docs/formats/seal.md describes the encoding.

use std::collections::BTreeMap;

use bytes::Bytes;
use varve_model::TenantId;
use varve_model::format::Data;

use crate::codec::{DecodeError, Reader, put_bytes, put_i64, put_u64};
use crate::series::writer::ServerId;

/// The bit of a batch's server ID that is set if dropped markers follow the batch.
const HAS_MARKERS: u32 = 1 << 23;

/// A log entry that starts a seal. It closes all open sample buffers into chunks and drops the
/// listed shipped cuts from the head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SealEntry {
    /// Proposal time, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// Shipped cuts whose retention has expired, as (window end, cut number).
    pub(crate) release: Vec<(i64, u64)>,
}

/// A log entry that creates a cut from all samples of a window that are not in a cut yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CutEntry {
    pub(crate) window_end: i64,
    /// The requested cut number. A higher one is assigned if this one is already used.
    pub(crate) number: u64,
    /// Proposal time, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
}

/// An entry recording that the blocks of a cut are committed to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShippedEntry {
    pub(crate) window_end: i64,
    pub(crate) number: u64,
    /// Proposal time, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// For each tenant, the catalog version that added its block.
    pub(crate) versions: BTreeMap<TenantId, u64>,
}

/// A log entry that sets a tenant's out-of-order window. It can also set the first series reference
/// that an empty head assigns, and remove the tenant's metric metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigEntry {
    pub(crate) tenant: TenantId,
    /// The out-of-order window in milliseconds.
    pub(crate) out_of_order_window: i64,
    /// Lower bound for series references assigned after this entry.
    pub(crate) first_reference: u64,
    /// Whether the tenant's metadata is removed.
    pub(crate) removes_metadata: bool,
}

/// A log entry with one or more batches, which are applied in order. Each item is the HA server
/// that sent the batch, if any, the encoded `WriteBatch`, and its encoded dropped markers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BatchesEntry<'a>(pub(crate) Vec<(Option<ServerId>, &'a [u8], &'a [u8])>);

impl<'a> BatchesEntry<'a> {
    /// Upper bound for the bytes that the encoding adds per batch, including the entry's header.
    pub(crate) const MAX_OVERHEAD: usize = 24;

    pub(crate) fn encode(&self) -> Bytes {
        let lens = self.0.iter().map(|(_, batch, markers)| batch.len() + markers.len());
        let mut out = Vec::with_capacity(lens.map(|len| len + Self::MAX_OVERHEAD).sum());
        out.push(Data::LogEntry.write_version());
        put_u64(&mut out, self.0.len() as u64);
        for (server, batch, markers) in &self.0 {
            let flag = if markers.is_empty() { 0 } else { HAS_MARKERS };
            put_u64(&mut out, (server.map_or(0, ServerId::to_u32) | flag).into());
            put_bytes(&mut out, batch);
            if !markers.is_empty() {
                put_bytes(&mut out, markers);
            }
        }
        out.into()
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut r = open(bytes)?;
        let mut batches = Vec::new();
        for _ in 0..r.count(2)? {
            let invalid = r.fail("invalid HA server ID");
            let flagged = r.u32()?;
            let server = match flagged & !HAS_MARKERS {
                0 => None,
                number => Some(ServerId::from_u32(number).ok_or(invalid)?),
            };
            let batch = r.bytes()?;
            let markers: &[u8] = if flagged & HAS_MARKERS == 0 { &[] } else { r.bytes()? };
            batches.push((server, batch, markers));
        }
        r.end()?;
        Ok(Self(batches))
    }
}

impl SealEntry {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![Data::LogEntry.write_version()];
        put_i64(&mut out, self.at_ms);
        put_u64(&mut out, self.release.len() as u64);
        for (window_end, number) in &self.release {
            put_i64(&mut out, *window_end);
            put_u64(&mut out, *number);
        }
        out.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = open(bytes)?;
        let at_ms = r.i64()?;
        let release =
            (0..r.count(2)?).map(|_| Ok((r.i64()?, r.u64()?))).collect::<Result<_, _>>()?;
        r.end()?;
        Ok(Self { at_ms, release })
    }
}

impl CutEntry {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![Data::LogEntry.write_version()];
        put_i64(&mut out, self.window_end);
        put_u64(&mut out, self.number);
        put_i64(&mut out, self.at_ms);
        out.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = open(bytes)?;
        let (window_end, number, at_ms) = (r.i64()?, r.u64()?, r.i64()?);
        r.end()?;
        Ok(Self { window_end, number, at_ms })
    }
}

impl ShippedEntry {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![Data::LogEntry.write_version()];
        put_i64(&mut out, self.window_end);
        put_u64(&mut out, self.number);
        put_i64(&mut out, self.at_ms);
        put_versions(&mut out, &self.versions);
        out.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = open(bytes)?;
        let (window_end, number, at_ms) = (r.i64()?, r.u64()?, r.i64()?);
        let versions = take_versions(&mut r)?;
        r.end()?;
        Ok(Self { window_end, number, at_ms, versions })
    }
}

impl ConfigEntry {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = vec![Data::LogEntry.write_version()];
        put_bytes(&mut out, self.tenant.as_str().as_bytes());
        put_i64(&mut out, self.out_of_order_window);
        put_u64(&mut out, self.first_reference);
        if self.removes_metadata {
            out.push(1);
        }
        out.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = open(bytes)?;
        let (tenant, out_of_order_window) = (take_tenant(&mut r)?, r.i64()?);
        let first_reference = r.u64()?;
        let (removes_metadata, invalid) = (r.remaining() > 0, r.fail("unknown flags"));
        if removes_metadata && r.u8()? != 1 {
            return Err(invalid);
        }
        r.end()?;
        Ok(Self { tenant, out_of_order_window, first_reference, removes_metadata })
    }
}

fn open(bytes: &[u8]) -> Result<Reader<'_>, DecodeError> {
    let mut r = Reader::new(bytes);
    if !Data::LogEntry.can_read(r.u8()?) {
        return Err(DecodeError { at: 0, detail: "unknown version" });
    }
    Ok(r)
}

pub(crate) fn take_tenant(r: &mut Reader<'_>) -> Result<TenantId, DecodeError> {
    let at = r.fail("invalid tenant ID");
    TenantId::new(r.str()?).map_err(|_| at)
}

pub(crate) fn put_versions(out: &mut Vec<u8>, versions: &BTreeMap<TenantId, u64>) {
    put_u64(out, versions.len() as u64);
    for (tenant, version) in versions {
        put_bytes(out, tenant.as_str().as_bytes());
        put_u64(out, *version);
    }
}

pub(crate) fn take_versions(r: &mut Reader<'_>) -> Result<BTreeMap<TenantId, u64>, DecodeError> {
    (0..r.count(2)?).map(|_| Ok((take_tenant(r)?, r.u64()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn entries_round_trip(a: i64, b: i64, n: u64, v: u64, removes_metadata: bool) {
            let tenant = TenantId::anonymous();
            let seal = SealEntry { at_ms: a, release: vec![(b, n), (a, v)] };
            prop_assert_eq!(SealEntry::decode(&seal.encode()), Ok(seal));
            let cut = CutEntry { window_end: a, number: n, at_ms: b };
            prop_assert_eq!(CutEntry::decode(&cut.encode()), Ok(cut));
            let versions = BTreeMap::from([(tenant.clone(), v)]);
            let shipped = ShippedEntry { window_end: a, number: n, at_ms: b, versions };
            prop_assert_eq!(ShippedEntry::decode(&shipped.encode()), Ok(shipped));
            let config = ConfigEntry { tenant, out_of_order_window: a, first_reference: n, removes_metadata };
            prop_assert_eq!(ConfigEntry::decode(&config.encode()), Ok(config));
            let bytes = v.to_le_bytes();
            let with_markers = (Some(ServerId::of(n)), &bytes[..], &bytes[5..]);
            let batches = BatchesEntry(vec![with_markers, (None, &bytes[..3], &bytes[..0])]);
            let encoded = batches.encode();
            prop_assert_eq!(BatchesEntry::decode(&encoded), Ok(batches));
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(mut b in proptest::collection::vec(any::<u8>(), 0..40)) {
            if let Some(first) = b.first_mut() {
                *first = Data::LogEntry.write_version();
            }
            let _ = (SealEntry::decode(&b), CutEntry::decode(&b));
            let _ = (ShippedEntry::decode(&b), ConfigEntry::decode(&b), BatchesEntry::decode(&b));
        }
    }
}
