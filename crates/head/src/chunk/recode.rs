//! Decodes and encodes the chunks of many series, in buffers that are reused.

use smallvec::SmallVec;
use varve_block::chunk::{self, QuickEncoder};
use varve_block::merge::Merger;
use varve_block::{BlockError, ChunkRef};
use varve_model::{FloatSamples, HistogramSamples, Labels, TimeRange};

use crate::chunk::kind::Kind;
use crate::chunk::{Chunk, ChunkHeader, Data, PayloadRef};
use crate::series::buffer::Buffer;
use crate::{HeadError, Result};

/// The buffers for decoding and encoding one series at a time.
#[derive(Default)]
pub(crate) struct Recoder {
    merger: Merger,
    encoder: QuickEncoder,
    floats: FloatSamples,
    bytes: Vec<u8>,
}

impl Recoder {
    /// Decodes and merges the samples in `range`. Skips exemplar chunks. `labels` identifies the
    /// series in errors.
    pub(crate) fn decode(
        &mut self,
        chunks: &mut [Chunk],
        range: TimeRange,
        labels: impl FnOnce() -> Labels,
    ) -> Result<(FloatSamples, HistogramSamples)> {
        let histograms = self.merge_samples(chunks, range, labels)?;
        Ok((std::mem::take(&mut self.floats), histograms))
    }

    /// Returns the contents of a chunk in the format of the sealed files.
    pub(crate) fn encode<'a>(&'a mut self, chunk: &'a mut Chunk) -> Result<PayloadRef<'a>> {
        match &chunk.data {
            Data::Raw(buffer) => Ok(self.encode_buffer(buffer, chunk.kind)),
            _ => chunk.load(),
        }
    }

    /// Encodes the floats or the histograms of a buffer.
    pub(crate) fn encode_buffer(&mut self, buffer: &Buffer, kind: Kind) -> PayloadRef<'_> {
        if let (Kind::Histogram, Some(histograms)) = (kind, buffer.histograms()) {
            return self.encode_histograms(histograms);
        }
        buffer.floats().decode_into(&mut self.floats);
        self.encode_floats()
    }

    /// Merges float chunks or histogram chunks. Returns the header of the merged chunk, and its
    /// contents in the format of the sealed files.
    pub(crate) fn merge(
        &mut self,
        chunks: &mut [Chunk],
        labels: impl Fn() -> Labels,
    ) -> Result<(ChunkHeader, PayloadRef<'_>)> {
        let histograms = self.merge_samples(chunks, TimeRange::ALL, &labels)?;
        let (kind, times) = match histograms.is_empty() {
            true => (Kind::Float, &self.floats.times),
            false => (Kind::Histogram, &histograms.times),
        };
        let Some((&min, &max)) = times.first().zip(times.last()) else {
            let source = BlockError::corrupt("chunk", "no samples to merge");
            return Err(HeadError::Samples { labels: labels(), source });
        };
        let last_index = chunks.iter().map(|chunk| chunk.last_index).max().unwrap_or(0);
        let header = ChunkHeader { kind, count: times.len() as u32, min, max, last_index };
        let payload = match kind {
            Kind::Histogram => self.encode_histograms(&histograms),
            _ => self.encode_floats(),
        };
        Ok((header, payload))
    }

    /// Stores the merged floats in `self.floats`, and returns the merged histograms.
    fn merge_samples(
        &mut self,
        chunks: &mut [Chunk],
        range: TimeRange,
        labels: impl FnOnce() -> Labels,
    ) -> Result<HistogramSamples> {
        let mut views: SmallVec<ChunkRef<'_>, 8> = SmallVec::new();
        for chunk in chunks.iter_mut().filter(|chunk| chunk.kind != Kind::Exemplar) {
            views.push(chunk.view()?);
        }
        let merged = self.merger.merge_into(&mut views, range, &mut self.floats);
        merged.map_err(|source| HeadError::Samples { labels: labels(), source })
    }

    /// Encodes `self.floats`.
    fn encode_floats(&mut self) -> PayloadRef<'_> {
        let Self { encoder, floats, bytes, .. } = self;
        encode_columns(encoder, (&floats.times, &floats.starts), bytes, |encoder, out| {
            encoder.floats(&floats.values, out);
        })
    }

    fn encode_histograms(&mut self, samples: &HistogramSamples) -> PayloadRef<'_> {
        let Self { encoder, bytes, .. } = self;
        encode_columns(encoder, (&samples.times, &samples.starts), bytes, |_, out| {
            chunk::encode_histograms(&samples.values, out);
        })
    }
}

/// Replaces `bytes` with the three columns of a chunk. `put_values` appends the second column.
fn encode_columns<'a>(
    encoder: &mut QuickEncoder,
    (times, starts): (&[i64], &[i64]),
    bytes: &'a mut Vec<u8>,
    put_values: impl FnOnce(&mut QuickEncoder, &mut Vec<u8>),
) -> PayloadRef<'a> {
    bytes.clear();
    encoder.times(times, bytes);
    let times_end = bytes.len();
    put_values(encoder, bytes);
    let values = (bytes.len() - times_end) as u32;
    chunk::encode_starts(starts, times, bytes);
    PayloadRef { bytes, times: times_end as u32, values }
}
