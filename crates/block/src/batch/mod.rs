//! Column batches: the form in which heads and blocks return series to a query
//! (docs/design/queries.md).
//!
//! A batch has a few buffers, regardless of its number of series. A series is an integer ID. The batch
//! omits the labels of the series that the querier already knows.

mod builder;
mod source;

use bytes::Bytes;
use varve_model::{LabelTable, Lists};

pub use self::builder::BatchBuilder;
pub use self::source::{IdCursor, SourceId};
use crate::{BlockError, ChunkKind, ChunkRef, EncodedChunk, EncodedSeries, Result, chunk};

/// Some series of one head or block, with their encoded chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChunkBatch(BatchColumns);

/// The columns of a [`ChunkBatch`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchColumns {
    /// The source that assigned `ids`. Without a source, all series have labels.
    pub source: Option<SourceId>,
    /// The ID of each series.
    pub ids: Vec<u64>,
    /// The labels of each series, as an index into `labels`. `None` if the request listed the ID as known.
    pub label_sets: Vec<Option<u32>>,
    /// The label sets that the batch includes.
    pub labels: LabelTable,
    /// The chunks of each series. They may be unordered and may overlap.
    pub chunks: Lists<ChunkHeader>,
    /// The distinct encoded timestamp vectors.
    pub times: Lists<u8>,
    /// The values, start timestamps and time mask of each chunk, in this order.
    pub data: Vec<u8>,
}

/// The description of one chunk of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkHeader {
    /// The encoding of the values.
    pub kind: ChunkKind,
    /// The timestamp of the first sample, in milliseconds since the epoch.
    pub min_time: i64,
    /// The timestamp of the last sample, in milliseconds since the epoch.
    pub max_time: i64,
    /// The number of samples.
    pub count: u32,
    /// The index of the timestamp vector in [`BatchColumns::times`].
    pub times: u32,
    /// The position of the values in [`BatchColumns::data`].
    pub offset: usize,
    /// The sizes of the values, the start timestamps and the time mask, in bytes.
    pub sizes: [u32; 3],
}

impl ChunkHeader {
    /// Returns the position in [`BatchColumns::data`] after the chunk.
    pub fn end(&self) -> usize {
        self.sizes.iter().fold(self.offset, |end, size| end.saturating_add(*size as usize))
    }
}

impl ChunkBatch {
    /// Creates a batch from columns that another process has sent.
    ///
    /// # Errors
    /// Fails if the columns differ in length, or if an index or a sample count is out of range.
    pub fn new(columns: BatchColumns) -> Result<Self> {
        let BatchColumns { source, ids, label_sets, labels, chunks, times, data } = &columns;
        let has_labels = |set: &Option<u32>| {
            set.map_or(source.is_some(), |set| (set as usize) < labels.sets().len())
        };
        let is_valid = |chunk: &ChunkHeader| {
            (chunk.times as usize) < times.len()
                && chunk.end() <= data.len()
                && chunk.count as usize <= chunk::MAX_CHUNK_SAMPLES
        };
        let problem = if ids.len() != label_sets.len() || ids.len() != chunks.len() {
            "columns differ in length"
        } else if !label_sets.iter().all(has_labels) {
            "a series has no labels"
        } else if !chunks.items().iter().all(is_valid) {
            "a chunk is out of range"
        } else {
            return Ok(Self(columns));
        };
        Err(BlockError::corrupt("series batch", problem))
    }

    /// Returns the columns.
    pub fn columns(&self) -> &BatchColumns {
        &self.0
    }

    /// Returns the columns without copying them.
    pub fn into_columns(self) -> BatchColumns {
        self.0
    }

    /// Returns the number of series.
    pub fn len(&self) -> usize {
        self.0.ids.len()
    }

    /// Returns whether the batch has no series.
    pub fn is_empty(&self) -> bool {
        self.0.ids.is_empty()
    }

    /// Returns the chunks of the series at index `series`.
    #[inline]
    pub fn chunks(&self, series: usize) -> impl Iterator<Item = ChunkRef<'_>> + Clone {
        self.0.chunks.get(series).iter().map(|header| {
            let ChunkHeader { kind, min_time, max_time, count, times, offset, sizes } = *header;
            let (values, rest) = self.0.data[offset..].split_at(sizes[0] as usize);
            let (starts, rest) = rest.split_at(sizes[1] as usize);
            let (times, time_mask) = (self.0.times.get(times as usize), &rest[..sizes[2] as usize]);
            ChunkRef { kind, min_time, max_time, count, times, time_mask, values, starts }
        })
    }

    /// Copies the series that have labels. These are all series, unless the request listed known IDs.
    pub fn to_series(&self) -> Vec<EncodedSeries> {
        let vectors: Vec<Bytes> = self.0.times.iter().map(Bytes::copy_from_slice).collect();
        let copy = |(chunk, header): (ChunkRef<'_>, &ChunkHeader)| EncodedChunk {
            times: vectors[header.times as usize].clone(),
            ..ChunkRef { times: &[], ..chunk }.to_chunk()
        };
        let series = |(index, set): (usize, &Option<u32>)| {
            let labels = self.0.labels.labels((*set)?);
            let chunks = self.chunks(index).zip(self.0.chunks.get(index)).map(copy).collect();
            Some(EncodedSeries { labels, chunks })
        };
        self.0.label_sets.iter().enumerate().filter_map(series).collect()
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        self.0.memory()
    }
}

impl BatchColumns {
    #[inline]
    fn memory(&self) -> usize {
        let series = size_of_val(&*self.ids) + size_of_val(&*self.label_sets);
        series + self.labels.memory() + self.chunks.memory() + self.times.memory() + self.data.len()
    }
}

/// Builds a batch without a source.
impl FromIterator<EncodedSeries> for ChunkBatch {
    fn from_iter<I: IntoIterator<Item = EncodedSeries>>(all: I) -> Self {
        let mut builder = BatchBuilder::default();
        for series in all {
            series.chunks.iter().for_each(|chunk| builder.push_chunk(chunk.view()));
            let labels = builder.labels().push_labels(&series.labels);
            builder.end_series(0, Some(labels));
        }
        builder.finish()
    }
}
