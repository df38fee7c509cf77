//! Builds a column batch, one series at a time.

use varve_model::{LabelTable, ListInterner, Lists};

use super::{BatchColumns, ChunkBatch, ChunkHeader, SourceId};
use crate::ChunkRef;

/// Target size of a batch, in bytes. A series is never split, so a batch can exceed the target by
/// the size of one series.
const BATCH_BYTES: usize = 1 << 20;

/// Maximum number of timestamp vectors for which a new builder has space.
const MAX_EXPECTED_VECTORS: usize = 1500;

/// A builder for one [`ChunkBatch`].
#[derive(Debug, Default)]
pub struct BatchBuilder {
    columns: BatchColumns,
    times: ListInterner<u8>,
    /// The index of the empty vector, which all chunks of open samples use.
    no_times: Option<u32>,
}

impl BatchBuilder {
    /// Creates a builder with space for the given numbers of series, chunks and value bytes.
    pub fn new(source: SourceId, series: usize, chunks: usize, bytes: usize) -> Self {
        let columns = BatchColumns {
            source: Some(source),
            ids: Vec::with_capacity(series),
            label_sets: Vec::with_capacity(series),
            chunks: Lists::with_capacity(series, chunks),
            data: Vec::with_capacity(bytes.min(BATCH_BYTES)),
            ..BatchColumns::default()
        };
        Self {
            columns,
            times: ListInterner::with_capacity(series.min(MAX_EXPECTED_VECTORS)),
            no_times: None,
        }
    }

    /// Copies a chunk of the current series.
    #[inline]
    pub fn push_chunk(&mut self, chunk: ChunkRef<'_>) {
        let ChunkRef { kind, min_time, max_time, count, values, starts, time_mask, .. } = chunk;
        let times = match chunk.times {
            [] => *self.no_times.get_or_insert_with(|| self.times.intern(&[])),
            times => self.times.intern(times),
        };
        let (offset, columns) = (self.columns.data.len(), [values, starts, time_mask]);
        for column in columns.into_iter().filter(|column| !column.is_empty()) {
            self.columns.data.extend_from_slice(column);
        }
        let sizes = columns.map(|column| column.len() as u32);
        let header = ChunkHeader { kind, min_time, max_time, count, times, offset, sizes };
        self.columns.chunks.push_item(header);
    }

    /// Returns the table to which the labels of the current series can be added.
    pub fn labels(&mut self) -> &mut LabelTable {
        &mut self.columns.labels
    }

    /// Completes the current series. `label_set` is an index into [`Self::labels`].
    #[inline]
    pub fn end_series(&mut self, id: u64, label_set: Option<u32>) {
        self.columns.ids.push(id);
        self.columns.label_sets.push(label_set);
        self.columns.chunks.end_list();
    }

    /// Returns whether the batch has reached its target size of 1 MiB.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.columns.memory() + self.times.lists().memory() >= BATCH_BYTES
    }

    /// Returns the batch.
    pub fn finish(self) -> ChunkBatch {
        let mut columns = BatchColumns { times: self.times.into_lists(), ..self.columns };
        columns.ids.shrink_to_fit();
        columns.label_sets.shrink_to_fit();
        columns.labels.shrink_to_fit();
        columns.chunks.shrink_to_fit();
        columns.times.shrink_to_fit();
        columns.data.shrink_to_fit();
        ChunkBatch(columns)
    }
}
