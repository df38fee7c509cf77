//! Converts a slice to column batches after the lock is released.

use hashbrown::HashMap;
use varve_block::{BatchBuilder, ChunkBatch, ChunkRef};

use super::slice::{PREFETCH_SERIES, Slice, SliceChunk};
use crate::Result;
use crate::chunk::ChunkPayload;
use crate::sealed::Row;

/// Maximum distance between two chunks that one read call fetches, in bytes. Copying a larger gap
/// costs more than another system call.
const MAX_READ_GAP: u64 = 4 << 10;
/// Maximum number of chunks that one read call fetches.
const MAX_READ_CHUNKS: usize = 256;

impl Slice {
    /// Returns a batch of consecutive series that starts at index `first`.
    pub(super) fn batch(&mut self, first: usize) -> Result<ChunkBatch> {
        self.read_sealed()?;
        for (chunk, index) in std::mem::take(&mut self.shared) {
            let ChunkPayload { bytes, times, values } = chunk.encode()?;
            self.fill(index, &bytes, times, values);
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
                if (set as usize).is_multiple_of(PREFETCH_SERIES) {
                    let sets = (set as usize..self.pairs.len()).take(PREFETCH_SERIES);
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
    ///
    /// A file stores series in groups of a few thousand, and each group is sorted by metric name. One
    /// read call therefore often fetches dozens of chunks.
    fn read_sealed(&mut self) -> Result<()> {
        let (mut rows, files) = (std::mem::take(&mut self.sealed), std::mem::take(&mut self.files));
        self.data.reserve(rows.iter().map(|(row, _)| row.len() as usize).sum());
        // Within one file, the rows are nearly sorted already.
        rows.sort_by_key(|(row, _)| row.at().0);
        rows.sort_by_key(|(row, _)| row.at());
        let end = |row: &Row| row.at().1 + u64::from(row.len());
        let is_near = |(a, _): &(Row, usize), (b, _): &(Row, usize)| {
            a.at().0 == b.at().0 && b.at().1 <= end(a) + MAX_READ_GAP
        };
        let mut buffer = Vec::new();
        for run in rows.chunk_by(is_near).flat_map(|run| run.chunks(MAX_READ_CHUNKS)) {
            let Some(file) = files.file(&run[0].0) else { continue };
            let start = run[0].0.at().1;
            let len = run.iter().map(|(row, _)| end(row) - start).max().unwrap_or(0);
            buffer = file.read_to(start, len as usize, buffer)?;
            for (row, index) in run {
                let frame = &buffer[(row.at().1 - start) as usize..][..row.len() as usize];
                let corrupt = |detail| file.corrupt(row.at().1, detail);
                let (content, times, values) =
                    ChunkPayload::verify_frame(frame).map_err(corrupt)?;
                self.fill(*index, &frame[content..], times, values);
            }
        }
        Ok(())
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
