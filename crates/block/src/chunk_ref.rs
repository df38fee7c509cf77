//! A borrowed chunk, which is the input of decoding.

use bytes::Bytes;
use varve_model::{FloatSamples, TimeRange, window_end};

use crate::{BlockError, ChunkKind, EncodedChunk, Result, chunk};

/// A view of an encoded chunk. [`EncodedChunk`] documents the fields and their invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of `EncodedChunk`")]
pub struct ChunkRef<'a> {
    pub kind: ChunkKind,
    pub min_time: i64,
    pub max_time: i64,
    pub count: u32,
    pub times: &'a [u8],
    pub time_mask: &'a [u8],
    pub values: &'a [u8],
    pub starts: &'a [u8],
}

impl ChunkRef<'_> {
    /// Copies the chunk.
    pub fn to_chunk(self) -> EncodedChunk {
        let Self { kind, min_time, max_time, count, .. } = self;
        let [times, time_mask, values, starts] =
            [self.times, self.time_mask, self.values, self.starts].map(Bytes::copy_from_slice);
        EncodedChunk { kind, min_time, max_time, count, times, time_mask, values, starts }
    }

    /// Decodes a [`ChunkKind::Stream`] chunk and appends its samples to `out`. Appends fewer than
    /// `count` samples if the chunk is corrupt.
    pub(crate) fn decode_stream(&self, out: &mut FloatSamples) {
        // Each sample has at least one byte.
        let (old_len, count) = (out.times.len(), self.values.len().min(self.count as usize));
        out.times.resize(old_len + count, 0);
        out.values.resize(old_len + count, 0.0);
        let slots = out.times[old_len..].iter_mut().zip(&mut out.values[old_len..]);
        let samples = chunk::Samples::new(self.values, self.min_time, self.count);
        let (mut len, mut previous) = (old_len, None);
        for (slot, (time, value, _)) in slots.zip(samples) {
            if previous.replace(time) >= Some(time) || time > self.max_time {
                break;
            }
            (*slot.0, *slot.1, len) = (time, value, len + 1);
        }
        out.times.truncate(len);
        out.values.truncate(len);
    }

    /// Returns whether the chunk's time span overlaps `range`.
    pub fn overlaps(&self, range: &TimeRange) -> bool {
        range.start < self.max_time && self.min_time <= range.end
    }

    /// Returns whether the chunk has samples in more than one two-hour window.
    pub fn spans_windows(&self) -> bool {
        window_end(self.min_time) != window_end(self.max_time)
    }

    /// Appends the timestamps of this chunk's samples to `out`.
    pub(crate) fn decode_times(&self, out: &mut Vec<i64>) -> Result<()> {
        let old_len = out.len();
        if self.time_mask.is_empty() {
            self.decode_all_times(out)?;
        } else {
            let mut all = Vec::new();
            self.decode_all_times(&mut all)?;
            self.apply_mask(&all, out);
        }
        self.check_len("times", out.len() - old_len)
    }

    /// Appends all entries of the timestamp vector from `min_time` to `max_time` to `out`, ignoring
    /// `time_mask`. The result includes the timestamps of samples that a rollup omitted.
    pub(crate) fn decode_all_times(&self, out: &mut Vec<i64>) -> Result<()> {
        let old_len = out.len();
        chunk::decode_increasing_times(self.times, out)?;
        if out.len() - old_len > self.count as usize {
            let end = out[old_len..].partition_point(|t| *t <= self.max_time);
            out.truncate(old_len + end);
            let start = out[old_len..].partition_point(|t| *t < self.min_time);
            out.drain(old_len..old_len + start);
        }
        Ok(())
    }

    /// Appends the entries of `all` whose bit is set in `time_mask`.
    pub(crate) fn apply_mask(&self, all: &[i64], out: &mut Vec<i64>) {
        for (times, byte) in all.chunks(8).zip(self.time_mask) {
            let mut bits = *byte;
            while let Some(time) = times.get(bits.trailing_zeros() as usize) {
                out.push(*time);
                bits &= bits - 1;
            }
        }
    }

    /// Checks that a decoded column has one entry per sample.
    pub(crate) fn check_len(&self, column: &str, found: usize) -> Result<()> {
        if found == self.count as usize {
            return Ok(());
        }
        let detail = format!("decoded {found} {column} for {} samples", self.count);
        Err(BlockError::corrupt("chunk", detail))
    }
}
