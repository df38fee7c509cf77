//! The wire encoding of `Store.Select` responses. Each frame carries one [`SelectPart`].
//!
//! Raw samples travel as a column batch. The tools of release 0.2.0 request one message per series
//! instead, and its ingesters respond to `Ingest.Lookup` in that form.

use std::collections::HashMap;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tonic::Status;
use varve_block::{
    ChunkKind, EncodedChunk, EncodedRollup, EncodedSeries, EncodedWindows, IntegerSlice,
};
use varve_model::rollup::Resolution;
use varve_model::{Error, Labels};
use varve_wire::{convert, v1};

use crate::batch::{read_batch, write_batch};
use crate::in_process::{InProcessSource, SelectPart};

/// Target size of a frame that has one message per series, in bytes.
const TEXT_FRAME_BYTES: usize = 1 << 20;

/// Serves `Store.Select` from a source. Each frame is encoded when it is polled, and confirms that the
/// parts are restricted to the request's hash range.
///
/// # Errors
/// Fails if the select cannot start.
pub async fn serve_select(
    source: &dyn InProcessSource,
    request: v1::SelectRequest,
) -> Result<BoxStream<'static, Result<v1::SelectFrame, Status>>, Status> {
    let hash_range = request.scope.as_ref().and_then(|scope| scope.hash_range);
    let as_batch = request.accepts_batches;
    let write = move |part| v1::SelectFrame { hash_range, ..write_frame(part, as_batch) };
    let split =
        move |part| stream::iter(if as_batch { vec![part] } else { split_by_text(part) }).map(Ok);
    Ok(source.select(request).await?.map_ok(split).try_flatten().map_ok(write).boxed())
}

/// Splits a part into parts of about [`TEXT_FRAME_BYTES`]. Label text can be far larger than its dictionary.
fn split_by_text(part: SelectPart) -> Vec<SelectPart> {
    let SelectPart { released_at, batch, mut rollups } = part;
    let (mut rest, mut parts) = (batch.to_series().into_iter(), Vec::new());
    while parts.is_empty() || !rest.as_slice().is_empty() {
        let mut bytes = 0;
        let next = || {
            (bytes < TEXT_FRAME_BYTES).then(|| rest.next())?.inspect(|one| bytes += one.memory())
        };
        let batch = std::iter::from_fn(next).collect();
        parts.push(SelectPart { released_at, batch, rollups: std::mem::take(&mut rollups) });
    }
    parts
}

/// Encodes one part as a frame. Unless `as_batch` is set, all series must have labels.
pub fn write_frame(part: SelectPart, as_batch: bool) -> v1::SelectFrame {
    let mut times = TimesDictionary::default();
    let (series, batch) = match as_batch {
        true => (Vec::new(), Some(write_batch(part.batch))),
        false => (part.batch.to_series(), None),
    };
    let series = series.into_iter().map(|series| v1::SeriesChunks {
        labels: convert::labels(&series.labels),
        chunks: series.chunks.into_iter().map(|c| write_chunk(c, &mut times)).collect(),
    });
    let series = series.collect();
    let rollups = part.rollups.into_iter().map(|rollup| write_rollup(rollup, &mut times));
    let rollups = rollups.collect();
    let header = Some(v1::SelectHeader { released_at: part.released_at });
    v1::SelectFrame { header, times: times.all, series, rollups, hash_range: None, batch }
}

fn write_rollup(rollup: EncodedRollup, times: &mut TimesDictionary) -> v1::SeriesRollup {
    let EncodedRollup { labels, resolution, needs, chunks, windows, deleted, imported_at } = rollup;
    let chunks = chunks.into_iter().map(|c| write_chunk(c, times)).collect();
    let mut integers = |IntegerSlice { encoded, first, count }| {
        let vector = times.intern(encoded);
        Some(v1::Integers { vector, first: first as u32, count: count as u32 })
    };
    let windows = windows.into_iter().map(|w| v1::Windows {
        windows: integers(w.windows),
        ages: integers(w.ages),
        rollup: w.rollup.into(),
        sums: w.sums.into(),
    });
    v1::SeriesRollup {
        labels: convert::labels(&labels),
        resolution: resolution.ms() as u32,
        needs: Some(convert::needs(needs)),
        windows: windows.collect(),
        chunks,
        deleted: (!deleted.is_empty()).then(|| convert::times(&deleted)),
        imported_at,
    }
}

fn write_chunk(c: EncodedChunk, times: &mut TimesDictionary) -> v1::Chunk {
    let c = c.into_stored();
    let kind = match c.kind {
        ChunkKind::Float | ChunkKind::Stream => v1::chunk::Kind::Float,
        ChunkKind::Histogram => v1::chunk::Kind::Histogram,
    };
    v1::Chunk {
        kind: kind.into(),
        min_time: c.min_time,
        max_time: c.max_time,
        times: times.intern(c.times),
        time_mask: c.time_mask,
        values: c.values,
        starts: c.starts,
        count: c.count,
    }
}

/// The deduplicated timestamp vectors of a frame.
#[derive(Default)]
struct TimesDictionary {
    all: Vec<Bytes>,
    indexes: HashMap<Bytes, u32, foldhash::fast::RandomState>,
    /// The most recently used vector and its index. Adjacent chunks often share a vector.
    last: Option<(Bytes, u32)>,
}

impl TimesDictionary {
    fn intern(&mut self, times: Bytes) -> u32 {
        let same = |t: &Bytes| t.as_ptr() == times.as_ptr() && t.len() == times.len();
        if let Some((_, at)) = self.last.as_ref().filter(|(last, _)| same(last)) {
            return *at;
        }
        let at = *self.indexes.entry(times.clone()).or_insert_with_key(|times| {
            self.all.push(times.clone());
            self.all.len() as u32 - 1
        });
        self.last = Some((times, at));
        at
    }
}

/// Decodes a frame.
///
/// # Errors
/// Fails if a label set is not canonically encoded or a chunk refers to a missing vector.
pub fn read_frame(frame: v1::SelectFrame) -> Result<SelectPart, Error> {
    let corrupt = |message: String| Error::new(varve_model::ErrorKind::Corrupt, message);
    let released_at = frame.header.map_or(0, |h| h.released_at);
    let times = frame.times;
    let read_chunk = |c: v1::Chunk| {
        let kind = match c.kind() {
            v1::chunk::Kind::Float => ChunkKind::Float,
            v1::chunk::Kind::Histogram => ChunkKind::Histogram,
        };
        let times = times.get(c.times as usize).cloned();
        Ok(EncodedChunk {
            kind,
            min_time: c.min_time,
            max_time: c.max_time,
            count: c.count,
            times: times.ok_or_else(|| {
                corrupt(format!("chunk references missing timestamp vector {}", c.times))
            })?,
            time_mask: c.time_mask,
            values: c.values,
            starts: c.starts,
        })
    };
    let read_series = |s: v1::SeriesChunks| {
        let labels: Labels = convert::read_labels(&s.labels)?;
        let chunks = s.chunks.into_iter().map(read_chunk).collect::<Result<_, Error>>()?;
        Ok::<_, Error>(EncodedSeries { labels, chunks })
    };
    let read_integers = |i: Option<v1::Integers>| {
        let v1::Integers { vector, first, count } = i.unwrap_or_default();
        let encoded = times.get(vector as usize).cloned();
        let missing = || corrupt(format!("rollup windows reference missing vector {vector}"));
        let encoded = encoded.ok_or_else(missing)?;
        Ok::<_, Error>(IntegerSlice { encoded, first: first as usize, count: count as usize })
    };
    let read_windows = |w: v1::Windows| {
        let columns = |_| corrupt("frame has rollup windows with missing columns".to_owned());
        Ok::<_, Error>(EncodedWindows {
            windows: read_integers(w.windows)?,
            ages: read_integers(w.ages)?,
            rollup: w.rollup.try_into().map_err(columns)?,
            sums: w.sums.try_into().map_err(columns)?,
        })
    };
    let read_rollup = |s: v1::SeriesRollup| {
        let resolution = Resolution::from_ms(s.resolution.into()).ok_or_else(|| {
            corrupt(format!("frame has rollups with unknown resolution {} ms", s.resolution))
        })?;
        let labels: Labels = convert::read_labels(&s.labels)?;
        let chunks = s.chunks.into_iter().map(read_chunk).collect::<Result<_, Error>>()?;
        let windows = s.windows.into_iter().map(read_windows).collect::<Result<_, Error>>()?;
        let needs = convert::read_needs(s.needs);
        let deleted = s.deleted.as_ref().map(convert::read_times).unwrap_or_default();
        let imported_at = s.imported_at;
        Ok::<_, Error>(EncodedRollup {
            labels,
            resolution,
            needs,
            chunks,
            windows,
            deleted,
            imported_at,
        })
    };
    let batch = match frame.batch {
        Some(batch) => read_batch(batch)?,
        None => frame.series.into_iter().map(read_series).collect::<Result<_, _>>()?,
    };
    let rollups = frame.rollups.into_iter().map(read_rollup).collect::<Result<_, _>>()?;
    Ok(SelectPart { released_at, batch, rollups })
}

#[cfg(test)]
mod tests {
    use super::*;
    use varve_model::rollup::RollupNeeds;
    use varve_model::{FloatSamples, HistogramSamples, TimeRange};

    #[test]
    fn frames_round_trip_and_deduplicate_timestamps() {
        let series: Vec<EncodedSeries> = (0..5)
            .map(|i| {
                let labels = Labels::from_pairs([("a", i.to_string())]).expect("valid");
                let mut floats = FloatSamples::default();
                (0..10).for_each(|t| floats.push(t * 1000, f64::from(i), 0));
                EncodedSeries::encode(labels, &floats, &HistogramSamples::default())
            })
            .collect();
        let chunks = series[0].chunks.clone();
        let integers = IntegerSlice { encoded: chunks[0].times.clone(), first: 3, count: 6 };
        let windows = EncodedWindows { windows: integers, ..EncodedWindows::default() };
        let rollups = vec![EncodedRollup {
            labels: series[0].labels.clone(),
            resolution: Resolution::FiveMinutes,
            needs: RollupNeeds { sum: true, ..RollupNeeds::default() },
            chunks,
            windows: vec![windows],
            deleted: TimeRange::new(3, 5).into(),
            imported_at: Some(0),
        }];
        let batch = || series.iter().cloned().collect();
        let part = || SelectPart { released_at: 7, batch: batch(), rollups: rollups.clone() };
        for as_batch in [false, true] {
            let frame = write_frame(part(), as_batch);
            assert_eq!((frame.times.len(), frame.series.is_empty()), (2, as_batch));
            assert_eq!(read_frame(frame).expect("valid"), part());
        }
    }

    #[test]
    fn chunk_with_missing_timestamp_vector_is_rejected() {
        let chunk = v1::Chunk { times: 1, ..Default::default() };
        let series = vec![v1::SeriesChunks { labels: Bytes::new(), chunks: vec![chunk] }];
        let frame = v1::SelectFrame { series, times: vec![Bytes::new()], ..Default::default() };
        assert!(read_frame(frame).is_err());
    }
}
