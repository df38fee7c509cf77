//! The wire encoding of a column batch. `store.proto` describes the columns.

use bytes::{Buf, BufMut};
use varve_block::{BatchColumns, ChunkBatch, ChunkHeader, ChunkKind, SourceId};
use varve_model::{Error, ErrorKind, LabelTable, Lists};
use varve_wire::v1;

/// The size of an encoded chunk header, in bytes.
const HEADER_BYTES: usize = 40;

pub(crate) fn write_source(source: SourceId) -> v1::SeriesSource {
    let (SourceId::Head(id) | SourceId::Block(id)) = source;
    let is_head = matches!(source, SourceId::Head(_));
    v1::SeriesSource { is_head, high: (id >> 64) as u64, low: id as u64 }
}

pub(crate) fn read_source(source: v1::SeriesSource) -> SourceId {
    let id = u128::from(source.high) << 64 | u128::from(source.low);
    if source.is_head { SourceId::Head(id) } else { SourceId::Block(id) }
}

pub(crate) fn write_batch(batch: ChunkBatch) -> v1::SeriesBatch {
    let BatchColumns { source, ids, label_sets, labels, chunks, times, data } =
        batch.into_columns();
    let (pairs, sets) = labels.into_parts();
    let ((pairs, pair_lengths), (sets, set_lengths)) = (pairs.into_lengths(), sets.into_lengths());
    let ((times, times_lengths), (chunks, chunk_counts)) =
        (times.into_lengths(), chunks.into_lengths());
    let chunks: Vec<_> = chunks.iter().map(write_header).collect();
    v1::SeriesBatch {
        source: source.map(write_source),
        ids,
        chunk_counts,
        label_sets: label_sets.iter().map(|set| set.map_or(0, |set| set + 1)).collect(),
        pairs: pairs.into(),
        pair_lengths,
        sets,
        set_lengths,
        times: times.into(),
        times_lengths,
        chunks: chunks.into_flattened().into(),
        data: data.into(),
    }
}

fn write_header(header: &ChunkHeader) -> [u8; HEADER_BYTES] {
    let (mut bytes, [values, starts, mask]) = ([0; HEADER_BYTES], header.sizes);
    let mut out = &mut bytes[..];
    out.put_i64_le(header.min_time);
    out.put_i64_le(header.max_time);
    for field in [header.kind as u32, header.count, header.times, values, starts, mask] {
        out.put_u32_le(field);
    }
    bytes
}

/// Decodes and validates a batch.
pub(crate) fn read_batch(batch: v1::SeriesBatch) -> Result<ChunkBatch, Error> {
    let malformed = || Error::new(ErrorKind::Corrupt, "frame has a malformed series batch");
    Ok(ChunkBatch::new(read_columns(batch).ok_or_else(malformed)?)?)
}

fn read_columns(batch: v1::SeriesBatch) -> Option<BatchColumns> {
    let (headers, []) = batch.chunks.as_chunks() else { return None };
    let mut chunks = Vec::with_capacity(headers.len());
    for header in headers {
        chunks.push(read_header(header, chunks.last().map_or(0, ChunkHeader::end))?);
    }
    let pairs = Lists::from_lengths(batch.pairs.to_vec(), &batch.pair_lengths)?;
    Some(BatchColumns {
        source: batch.source.map(read_source),
        ids: batch.ids,
        label_sets: batch.label_sets.iter().map(|set| set.checked_sub(1)).collect(),
        labels: LabelTable::from_parts(
            pairs,
            Lists::from_lengths(batch.sets, &batch.set_lengths)?,
        )?,
        chunks: Lists::from_lengths(chunks, &batch.chunk_counts)?,
        times: Lists::from_lengths(batch.times.to_vec(), &batch.times_lengths)?,
        data: batch.data.to_vec(),
    })
}

fn read_header(bytes: &[u8; HEADER_BYTES], offset: usize) -> Option<ChunkHeader> {
    let mut input = &bytes[..];
    let (min_time, max_time) = (input.get_i64_le(), input.get_i64_le());
    let [kind, count, times, sizes @ ..] = [(); 6].map(|()| input.get_u32_le());
    let kind = *[ChunkKind::Float, ChunkKind::Histogram, ChunkKind::Stream].get(kind as usize)?;
    Some(ChunkHeader { kind, min_time, max_time, count, times, offset, sizes })
}

#[cfg(test)]
mod tests {
    use varve_block::{BatchBuilder, EncodedChunk};
    use varve_model::{FloatSamples, Labels};

    use super::*;

    /// Returns a batch with one new series and one known series.
    fn batch() -> ChunkBatch {
        let mut floats = FloatSamples::default();
        (1..9).for_each(|t| floats.push(t * 1000, t as f64, 500));
        let chunk = EncodedChunk::from_floats(&floats).unwrap();
        let mut builder = BatchBuilder::new(SourceId::new_head(), 0, 0, 0);
        let labels = builder.labels().push_labels(&Labels::from_pairs([("a", "b")]).unwrap());
        for (id, labels) in [(3, Some(labels)), (u64::MAX, None)] {
            builder.push_chunk(chunk.view());
            builder.end_series(id, labels);
        }
        builder.finish()
    }

    #[test]
    fn batch_round_trips_with_one_copy_of_shared_timestamps() {
        let batch = batch();
        let message = write_batch(batch.clone());
        assert_eq!(message.times_lengths.len(), 1);
        assert_eq!(read_batch(message).unwrap(), batch);
    }

    #[test]
    fn inconsistent_columns_are_rejected() {
        let changes: [fn(&mut v1::SeriesBatch); 8] = [
            |m| m.source = None,
            |m| m.ids.push(9),
            |m| m.chunk_counts[0] = 2,
            |m| m.label_sets[0] = 2,
            |m| m.sets[0] = 1,
            |m| m.chunks.truncate(79),
            |m| m.data.truncate(m.data.len() - 1),
            |m| (m.times, m.times_lengths) = Default::default(),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut message = write_batch(batch());
            change(&mut message);
            assert_eq!(read_batch(message).unwrap_err().kind, ErrorKind::Corrupt, "{number}");
        }
    }
}
