//! Chunks: immutable runs of one series' samples. A chunk holds one kind of data (floats,
//! histograms or exemplars) from one two-hour window.
//!
//! A new chunk wraps the buffer that it was created from, so creating it copies no data. The chunk
//! is encoded later, either in memory or when a seal writes it to a file. After a seal, only the
//! chunk's file location (a [`crate::chunk::sealed::Row`]) stays in memory.
//!
//! Each chunk records the index of the last log entry that added a sample to it. The chunk belongs
//! to the first cut of its window that follows this entry in the log.

pub(crate) mod bulk_read;
pub(crate) mod file;
pub(crate) mod kind;
pub(crate) mod recode;
pub(crate) mod sealed;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use varve_block::{BlockError, ChunkRef};
use varve_model::{Exemplar, Labels, TimeRange, window_end};

use crate::chunk::file::SealFile;
use crate::chunk::kind::Kind;
use crate::chunk::recode::Recoder;
use crate::codec::{DecodeError, Reader, put_u64};
use crate::series::buffer::Buffer;
use crate::series::exemplars::{self, ExemplarBuffer};
use crate::{HeadError, Result};

/// An immutable run of samples of one series. Only its storage location ever changes.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    pub(crate) kind: Kind,
    pub(crate) count: u32,
    pub(crate) min: i64,
    pub(crate) max: i64,
    /// Index of the last log entry that added a sample to the chunk.
    pub(crate) last_index: u64,
    pub(crate) data: Data,
}

/// The fields of a [`Chunk`] without its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkHeader {
    pub(crate) kind: Kind,
    pub(crate) count: u32,
    pub(crate) min: i64,
    pub(crate) max: i64,
    pub(crate) last_index: u64,
}

impl ChunkHeader {
    /// Returns the end of the chunk's window.
    pub(crate) fn window(&self) -> i64 {
        window_end(self.max)
    }
}

/// The storage of a chunk's contents.
#[derive(Clone, Debug)]
pub(crate) enum Data {
    /// The unencoded buffer that the chunk was created from. Only the buffer's column for the
    /// chunk's kind (floats or histograms) is used.
    Raw(Arc<Buffer>),
    RawExemplars(Arc<ExemplarBuffer>),
    Encoded(ChunkPayload),
    Sealed(SealedLocation),
}

/// The encoded contents of a chunk: its timestamps, values and start timestamps, concatenated in
/// one buffer.
#[derive(Clone, Debug)]
pub(crate) struct ChunkPayload {
    pub(crate) bytes: Bytes,
    /// Length of the encoded timestamps in bytes.
    pub(crate) times: u32,
    /// Length of the encoded values in bytes.
    pub(crate) values: u32,
}

/// A borrowed [`ChunkPayload`].
#[derive(Clone, Copy)]
pub(crate) struct PayloadRef<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) times: u32,
    pub(crate) values: u32,
}

/// The location of a chunk in a sealed file. The range covers the chunk's whole frame, including
/// its checksum. See [`PayloadRef::framed`].
#[derive(Clone, Debug)]
pub(crate) struct SealedLocation {
    pub(crate) file: Arc<SealFile>,
    pub(crate) offset: u64,
    pub(crate) len: u32,
}

impl Chunk {
    /// Converts a buffer into chunks, one for each kind of sample in it. All samples must be in a
    /// single window.
    pub(crate) fn close(buffer: &Arc<Buffer>) -> impl Iterator<Item = Self> + use<> {
        let of = |kind, span: Option<(i64, i64)>, count: usize| {
            let (min, max) = span?;
            let (count, last_index) = (count as u32, buffer.last_index);
            let data = Data::Raw(Arc::clone(buffer));
            Some(Self { kind, count, min, max, last_index, data })
        };
        let floats = of(Kind::Float, buffer.floats().span(), buffer.floats().len());
        let histograms = buffer.histograms().map_or(0, |h| h.len());
        let histograms = of(Kind::Histogram, buffer.histogram_span(), histograms);
        floats.into_iter().chain(histograms)
    }

    /// Converts an exemplar buffer into chunks, one for each window.
    pub(crate) fn close_exemplars(buffer: &ExemplarBuffer) -> Vec<Self> {
        let mut items = buffer.items.clone();
        exemplars::sort(&mut items);
        let close = |part: &[Exemplar]| {
            let items = part.to_vec();
            let last_index = buffer.last_index;
            let data = Arc::new(ExemplarBuffer { items, last_index });
            Some(Self {
                kind: Kind::Exemplar,
                count: u32::try_from(part.len()).ok()?,
                min: part.first()?.timestamp,
                max: part.last()?.timestamp,
                last_index,
                data: Data::RawExemplars(data),
            })
        };
        items
            .chunk_by(|a, b| window_end(a.timestamp) == window_end(b.timestamp))
            .filter_map(close)
            .collect()
    }

    pub(crate) fn header(&self) -> ChunkHeader {
        let Self { kind, count, min, max, last_index, .. } = *self;
        ChunkHeader { kind, count, min, max, last_index }
    }

    /// Returns the end of the chunk's window.
    pub(crate) fn window(&self) -> i64 {
        window_end(self.max)
    }

    /// Returns the ID of the file that stores the chunk, if it is sealed.
    pub(crate) fn file(&self) -> Option<u64> {
        match &self.data {
            Data::Sealed(sealed) => Some(sealed.file.id),
            _ => None,
        }
    }

    /// Returns whether the chunk's time span overlaps `range`.
    pub(crate) fn overlaps(&self, range: &TimeRange) -> bool {
        range.start < self.max && self.min <= range.end
    }

    /// Returns the encoded contents, reading them from the file if the chunk is sealed.
    pub(crate) fn encode(&self) -> Result<ChunkPayload> {
        Ok(match &self.data {
            Data::Encoded(payload) => payload.clone(),
            Data::Sealed(at) => at.payload(at.file.read(at.offset, at.len as usize)?)?,
            Data::RawExemplars(buffer) => {
                let mut out = Vec::new();
                exemplars::encode(&buffer.items, &mut out);
                ChunkPayload { times: 0, values: out.len() as u32, bytes: out.into() }
            }
            Data::Raw(buffer) => Recoder::default().encode_buffer(buffer, self.kind).to_payload(),
        })
    }

    /// Replaces the chunk's data with its encoded contents, and returns them.
    pub(crate) fn load(&mut self) -> Result<PayloadRef<'_>> {
        match self.data {
            Data::Encoded(ref payload) => Ok(payload.view()),
            _ => {
                self.data = Data::Encoded(self.encode()?);
                self.load()
            }
        }
    }

    /// Returns the samples in a form that can be decoded, after loading the chunk if necessary. Must
    /// not be called on an exemplar chunk.
    pub(crate) fn view(&mut self) -> Result<ChunkRef<'_>> {
        if self.stream().is_some() {
            return Ok(self.stream().expect("the chunk is a stream"));
        }
        let Self { kind, count, min: min_time, max: max_time, .. } = *self;
        let PayloadRef { bytes, times, values } = self.load()?;
        let (times, rest) = bytes.split_at(times as usize);
        let (values, starts) = rest.split_at(values as usize);
        let kind = kind.stored();
        Ok(ChunkRef { kind, min_time, max_time, count, times, time_mask: &[], values, starts })
    }

    fn stream(&self) -> Option<ChunkRef<'_>> {
        match (&self.data, self.kind) {
            (Data::Raw(buffer), Kind::Float) => buffer.floats().view(),
            _ => None,
        }
    }

    /// Decodes the samples, reading the file if the chunk is sealed. `series_labels` identifies the
    /// series in errors.
    pub(crate) fn decode(&self, series_labels: impl FnOnce() -> Labels) -> Result<Arc<Buffer>> {
        if let Data::Raw(buffer) = &self.data {
            return Ok(Arc::clone(buffer));
        }
        let (floats, histograms) =
            Recoder::default().decode(&mut [self.clone()], TimeRange::ALL, series_labels)?;
        Ok(Arc::new(Buffer::from_columns(&floats, histograms, self.last_index)))
    }

    /// Returns the size of the chunk's frame in bytes if the chunk is sealed, and otherwise 0.
    pub(crate) fn sealed_len(&self) -> usize {
        match &self.data {
            Data::Sealed(at) => at.len as usize,
            _ => 0,
        }
    }

    /// Decodes the exemplars, reading the file if the chunk is sealed. `series_labels` identifies the series
    /// in errors.
    pub(crate) fn decode_exemplars(
        &self,
        series_labels: impl FnOnce() -> Labels,
    ) -> Result<Vec<Exemplar>> {
        if let Data::RawExemplars(buffer) = &self.data {
            return Ok(buffer.items.clone());
        }
        exemplars::decode(&self.encode()?.bytes).map_err(|e| HeadError::Samples {
            labels: series_labels(),
            source: BlockError::corrupt("exemplars", e),
        })
    }

    /// Returns the chunk's memory usage in bytes, including the struct itself.
    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>()
            + match &self.data {
                Data::Raw(buffer) => buffer.memory(),
                Data::RawExemplars(buffer) => buffer.memory(),
                Data::Encoded(payload) => payload.bytes.len(),
                Data::Sealed(_) => 0,
            }
    }
}

impl PayloadRef<'_> {
    /// Copies the contents.
    pub(crate) fn to_payload(self) -> ChunkPayload {
        let Self { bytes, times, values } = self;
        ChunkPayload { bytes: Bytes::copy_from_slice(bytes), times, values }
    }

    /// Appends the payload to `out` as a frame, the form in which sealed files store it.
    ///
    /// A frame holds the length of the timestamps, the length of the values and the contents,
    /// preceded by a CRC-32C of all three.
    pub(crate) fn framed(self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        put_u64(out, u64::from(self.times));
        put_u64(out, u64::from(self.values));
        out.extend_from_slice(self.bytes);
        let crc = crc32c::crc32c(&out[start + 4..]);
        out[start..start + 4].copy_from_slice(&crc.to_le_bytes());
    }
}

impl ChunkPayload {
    /// Borrows the contents.
    pub(crate) fn view(&self) -> PayloadRef<'_> {
        PayloadRef { bytes: &self.bytes, times: self.times, values: self.values }
    }

    /// Parses a frame written by [`PayloadRef::framed`]. The error describes the corruption.
    pub(crate) fn unframe(bytes: impl Into<Bytes>) -> std::result::Result<Self, String> {
        let mut bytes: Bytes = bytes.into();
        let (content, times, values) = Self::verify_frame(&bytes)?;
        bytes.advance(content);
        Ok(Self { bytes, times, values })
    }

    /// Verifies a frame. Returns the position of its contents, and the lengths of the timestamps and the values.
    #[inline]
    pub(crate) fn verify_frame(bytes: &[u8]) -> std::result::Result<(usize, u32, u32), String> {
        let mut r = Reader::new(bytes);
        let describe = |e: DecodeError| e.to_string();
        let crc = r.fixed_u32().map_err(describe)?;
        let actual = crc32c::crc32c(&bytes[4..]);
        if actual != crc {
            return Err(format!(
                "chunk checksum mismatch: got {actual:#010x}, expected {crc:#010x}"
            ));
        }
        let (times, values) = (r.u32().map_err(describe)?, r.u32().map_err(describe)?);
        let content = bytes.len() - r.remaining();
        if u64::from(times) + u64::from(values) > r.remaining() as u64 {
            return Err("timestamp and value lengths exceed the chunk length".to_owned());
        }
        Ok((content, times, values))
    }
}

impl SealedLocation {
    /// Parses the frame bytes read from this location.
    fn payload(&self, bytes: impl Into<Bytes>) -> Result<ChunkPayload> {
        ChunkPayload::unframe(bytes).map_err(|detail| self.file.corrupt(self.offset, detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn frames_round_trip_and_corruption_is_detected(
            content in proptest::collection::vec(any::<u8>(), 0..40),
            at in any::<usize>(),
            other in proptest::collection::vec(any::<u8>(), 0..20),
        ) {
            let times = content.len() as u32 / 2;
            let payload = ChunkPayload { bytes: content.clone().into(), times, values: times };
            let mut framed = vec![7];
            payload.view().framed(&mut framed);
            let mut framed = framed.split_off(1);
            let back = ChunkPayload::unframe(framed.clone()).unwrap();
            prop_assert_eq!((&back.bytes[..], back.times, back.values), (&content[..], times, times));
            let at = at % framed.len();
            framed[at] ^= 0x10;
            prop_assert!(ChunkPayload::unframe(framed).is_err());
            let _ = ChunkPayload::unframe(other);
        }
    }
}
