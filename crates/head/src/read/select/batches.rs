//! Converts a slice to column batches after the lock is released.

use hashbrown::HashMap;
use varve_block::{BatchBuilder, ChunkBatch, ChunkRef};

use super::slice::{Slice, SliceChunk};
use crate::Result;
use crate::chunk::PayloadRef;
use crate::chunk::bulk_read::{FrameRequest, read_frames};
use crate::chunk::recode::Recoder;
use crate::chunk::sealed::Row;
use crate::series::prefetch::GROUP_SERIES;

impl Slice {
    /// Returns a batch of consecutive series that starts at index `first`.
    pub(super) fn batch(&mut self, first: usize) -> Result<ChunkBatch> {
        self.read_sealed()?;
        let mut recoder = Recoder::default();
        for (mut chunk, index) in std::mem::take(&mut self.shared) {
            let PayloadRef { bytes, times, values } = recoder.encode(&mut chunk)?;
            self.fill(index, bytes, times, values);
        }
        let count = self.references.len();
        let mut builder = BatchBuilder::new(
            self.source,
            count - first,
            self.chunks.items().len(),
            self.data.len(),
        );
        let mut copied = HashMap::with_capacity(self.pairs.len());
        for series in first..count {
            self.chunks.get(series).iter().for_each(|chunk| builder.push_chunk(self.view(chunk)));
            let labels = self.label_sets[series].map(|set| {
                if (set as usize).is_multiple_of(GROUP_SERIES) {
                    let sets = (set as usize..self.pairs.len()).take(GROUP_SERIES);
                    self.dictionary.prefetch(sets.flat_map(|set| self.pairs.get(set)).copied());
                }
                builder.labels().push_set(self.pairs.get(set as usize), |table, id| {
                    let copy = || {
                        self.dictionary
                            .get(*id)
                            .map(|pair| table.push_pair(&pair.name, &pair.value))
                    };
                    *copied.entry(*id).or_insert_with(copy)
                })
            });
            builder.end_series(self.references[series], labels);
            if builder.is_full() {
                break;
            }
        }
        Ok(builder.finish())
    }

    /// Copies the sealed chunks from their files.
    fn read_sealed(&mut self) -> Result<()> {
        let (rows, files) = (std::mem::take(&mut self.sealed), std::mem::take(&mut self.files));
        self.data.reserve(rows.iter().map(|(row, _)| row.len() as usize).sum());
        let request = |&(row, index): &(Row, usize)| {
            Some(FrameRequest {
                file: files.file(&row)?,
                offset: row.offset(),
                len: row.len(),
                index,
            })
        };
        let mut requests = Vec::with_capacity(rows.len());
        requests.extend(rows.iter().filter_map(request));
        read_frames(requests, |index, contents, times, values| {
            self.fill(index, contents, times, values);
        })
    }

    /// Sets the contents of a chunk, which start with `times` bytes of timestamps and `values` bytes of values.
    fn fill(&mut self, index: usize, contents: &[u8], times: u32, values: u32) {
        let chunk = &mut self.chunks.items_mut()[index];
        chunk.offset = self.data.len();
        chunk.sizes = [times, values, contents.len() as u32 - times - values];
        self.data.extend_from_slice(contents);
    }

    #[inline]
    fn view(&self, chunk: &SliceChunk) -> ChunkRef<'_> {
        let SliceChunk { kind, span: (min_time, max_time), count, offset, sizes } = *chunk;
        let (times, rest) = self.data[offset..].split_at(sizes[0] as usize);
        let (values, rest) = rest.split_at(sizes[1] as usize);
        let starts = &rest[..sizes[2] as usize];
        ChunkRef { kind, min_time, max_time, count, times, time_mask: &[], values, starts }
    }
}
