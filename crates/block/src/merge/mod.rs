//! Merges the chunks of one series into a float column and a histogram column.
//!
//! Chunks often overlap in time, because of late samples, replicas and blocks that are not
//! compacted yet. If samples have the same timestamp, the greatest one is kept (see
//! `precedence.rs`). The result therefore does not depend on how the chunks were merged before.

mod cursor;
mod precedence;
mod times;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use smallvec::SmallVec;
use varve_model::{FloatSamples, Histogram, HistogramSamples, TimeRange};

use self::cursor::Cursor;
use self::precedence::compare;
use self::times::TimesCache;
use crate::{ChunkKind, ChunkRef, EncodedChunk, Result, chunk};

/// Decodes the chunks of **one** series and merges their samples in `range` by time. No timestamp
/// appears in both returned columns.
///
/// If samples have the same timestamp, the greatest one is kept. Histograms rank above floats, and
/// floats above stale markers. Samples of the same kind are compared by value and then by their
/// remaining contents. Chunks from one ingester head never conflict, because the head rejects a
/// second value for a timestamp until the first value is shipped to the bucket.
///
/// A histogram keeps its counter reset hint if the previous merged sample is its predecessor in the
/// same chunk. Otherwise, the hint is computed by comparing the two samples. It becomes `Unknown`
/// if the counter was reset or if there is no previous histogram. As in Prometheus' storage, the
/// first sample in `range` does not lose its hint merely because its predecessor is outside the
/// range.
pub fn merge_chunks<'a>(
    chunks: impl IntoIterator<Item = &'a EncodedChunk>,
    range: TimeRange,
) -> Result<(FloatSamples, HistogramSamples)> {
    Merger::default().merge(chunks, range)
}

/// A merger for many series. It works like `merge_chunks`, but caches the decoded timestamps that
/// consecutive series share.
#[derive(Default)]
pub struct Merger {
    times: TimesCache,
}

impl Merger {
    /// Merges the chunks of one series. See [`merge_chunks`].
    pub fn merge<'a>(
        &mut self,
        chunks: impl IntoIterator<Item = &'a EncodedChunk>,
        range: TimeRange,
    ) -> Result<(FloatSamples, HistogramSamples)> {
        let mut chunks: SmallVec<_, 8> = chunks.into_iter().map(EncodedChunk::view).collect();
        let mut floats = FloatSamples::default();
        let histograms = self.merge_into(&mut chunks, range, &mut floats)?;
        Ok((floats, histograms))
    }

    /// Like [`Self::merge`], but replaces the contents of `floats`, whose buffers are reused. Returns
    /// the histograms. May reorder `chunks`.
    pub fn merge_into(
        &mut self,
        chunks: &mut [ChunkRef<'_>],
        range: TimeRange,
        floats: &mut FloatSamples,
    ) -> Result<HistogramSamples> {
        if !chunks.is_sorted_by_key(|c| c.min_time) {
            chunks.sort_by_key(|c| c.min_time);
        }
        floats.clear();
        let wanted = chunks.iter().filter(|c| c.overlaps(&range));
        if self.try_concatenate(wanted.clone(), range, floats)? {
            return Ok(HistogramSamples::default());
        }
        floats.clear();
        self.merge_overlapping(chunks, &wanted.collect::<Vec<_>>(), range, floats)
    }

    /// Appends the timestamps of a stored chunk to `out`, without decoding its values.
    pub fn append_times(&mut self, chunk: &EncodedChunk, out: &mut Vec<i64>) -> Result<()> {
        self.times.append(&chunk.view(), TimeRange::ALL, out).map(drop)
    }

    /// Merges the `wanted` chunks sample by sample. This is the general path for any input.
    fn merge_overlapping(
        &mut self,
        chunks: &[ChunkRef<'_>],
        wanted: &[&ChunkRef<'_>],
        range: TimeRange,
        floats: &mut FloatSamples,
    ) -> Result<HistogramSamples> {
        let mut cursors = Vec::with_capacity(wanted.len());
        for chunk in wanted {
            cursors.push(Cursor::open(chunk, range, &mut self.times)?);
        }
        let mut histograms = HistogramSamples::default();
        if let ([cursor], [only]) = (cursors.as_slice(), wanted) {
            match only.kind {
                ChunkKind::Float | ChunkKind::Stream => floats.times.reserve(cursor.len()),
                ChunkKind::Histogram => histograms.times.reserve(cursor.len()),
            }
        }
        let mut heap: BinaryHeap<Reverse<(i64, usize)>> = cursors
            .iter()
            .enumerate()
            .filter_map(|(i, c)| Some(Reverse((c.next_time()?, i))))
            .collect();

        // Only histogram reset hints depend on samples before the range.
        let (mut last, mut before) = (None, None);
        if wanted.iter().any(|c| c.kind == ChunkKind::Histogram) {
            self.open_preceding(chunks, range, &mut cursors)?;
            (last, before) = before_range(&cursors);
        }
        while let Some(Reverse((time, mut i))) = heap.pop() {
            while heap.peek().is_some_and(|Reverse((t, _))| *t == time)
                && let Some(Reverse((_, other))) = heap.pop()
            {
                let sample = |i: usize| cursors[i].sample(cursors[i].at);
                let is_greater = compare(&sample(other), &sample(i)).is_gt();
                let loser = if is_greater { std::mem::replace(&mut i, other) } else { other };
                cursors[loser].at += 1;
                heap.extend(cursors[loser].next_time().map(|next| Reverse((next, loser))));
            }
            // Take samples directly from this chunk until reaching the next timestamp of another
            // chunk. This avoids a heap operation per sample.
            let limit = heap.peek().map_or(i64::MAX, |Reverse((t, _))| *t);
            let cursor = &mut cursors[i];
            loop {
                let follows = last.is_some_and(|(c, p)| c == i && p + 1 == cursor.at);
                last = Some((i, cursor.at));
                cursor.merge_next(follows, &mut before, floats, &mut histograms);
                if cursor.next_time().is_none_or(|t| t >= limit) {
                    break;
                }
            }
            heap.extend(cursor.next_time().map(|next| Reverse((next, i))));
        }
        Ok(histograms)
    }

    /// Adds cursors for the last chunks that end before `range`, because one of them may hold the
    /// sample that directly precedes the range.
    ///
    /// Does nothing if an existing cursor already has a sample between the end of those chunks and
    /// the start of the range.
    fn open_preceding(
        &mut self,
        chunks: &[ChunkRef<'_>],
        range: TimeRange,
        cursors: &mut Vec<Cursor>,
    ) -> Result<()> {
        let ended = chunks.iter().filter(|c| c.max_time <= range.start);
        let end = ended.clone().map(|c| c.max_time).max();
        let reaches = cursors.iter().filter_map(Cursor::previous).map(|(time, _)| time).max();
        for chunk in ended.filter(|c| Some(c.max_time) == end && end >= reaches) {
            cursors.push(Cursor::open(chunk, range, &mut self.times)?);
        }
        Ok(())
    }

    /// Decodes the chunks directly into `out`, as a fast path that avoids merging.
    ///
    /// The chunks must be ordered, non-overlapping float chunks without start timestamps. For any
    /// other input, returns `false` and leaves the contents of `out` unspecified.
    fn try_concatenate<'a>(
        &mut self,
        wanted: impl Iterator<Item = &'a ChunkRef<'a>> + Clone,
        range: TimeRange,
        out: &mut FloatSamples,
    ) -> Result<bool> {
        let (mut last, mut total) = (None, 0);
        for chunk in wanted.clone() {
            let follows = last.is_none_or(|last| last < chunk.min_time);
            if !follows || chunk.kind == ChunkKind::Histogram || !chunk.starts.is_empty() {
                return Ok(false);
            }
            last = Some(chunk.max_time);
            total += chunk.count as usize;
        }
        // The declared counts are untrusted, so cap the preallocation.
        let total = total.min(chunk::MAX_CHUNK_SAMPLES);
        out.times.reserve_exact(total);
        out.values.reserve_exact(total);
        for chunk in wanted {
            let old_len = out.times.len();
            let mut skipped = 0;
            if chunk.kind == ChunkKind::Stream {
                chunk.decode_stream(out);
            } else {
                skipped = self.times.append(chunk, range, &mut out.times)?;
                chunk::decode_floats(chunk.values, &mut out.values)?;
            }
            chunk.check_len("values", out.values.len() - old_len)?;
            if skipped > 0 {
                out.values.copy_within(old_len + skipped..out.times.len() + skipped, old_len);
            }
            out.values.truncate(out.times.len());
            if old_len > 0 && out.times.get(old_len).is_some_and(|t| *t <= out.times[old_len - 1]) {
                // The chunks overlap, although their declared time bounds do not.
                return Ok(false);
            }
        }
        // Usually all samples are in range, and nothing is trimmed.
        if out.times.last().is_some_and(|t| *t > range.end) {
            let end = out.times.partition_point(|t| *t <= range.end);
            out.times.truncate(end);
            out.values.truncate(end);
        }
        if out.times.first().is_some_and(|t| *t <= range.start) {
            let start = out.times.partition_point(|t| *t <= range.start);
            out.times.drain(..start);
            out.values.drain(..start);
        }
        Ok(true)
    }
}

/// Finds the last sample before the range. Returns its (cursor index, position) pair, and its value
/// if the sample is a histogram.
fn before_range(cursors: &[Cursor]) -> (Option<(usize, usize)>, Option<Arc<Histogram>>) {
    let previous = |(i, c): (usize, &Cursor)| c.previous().map(|(time, p)| (time, i, p));
    let last = cursors.iter().enumerate().filter_map(previous).max_by(|a, b| {
        let sample = |(_, i, p): &(i64, usize, usize)| cursors[*i].sample(*p);
        a.0.cmp(&b.0).then_with(|| compare(&sample(a), &sample(b)))
    });
    let histogram = last.and_then(|(_, i, position)| cursors[i].histogram(position));
    (last.map(|(_, i, position)| (i, position)), histogram)
}

#[cfg(test)]
mod tests;
