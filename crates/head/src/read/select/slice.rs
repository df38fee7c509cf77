//! Copies a slice of series while the head is locked. This step neither reads files nor encodes samples.

use std::sync::Arc;

use varve_block::{ChunkKind, IdCursor, SourceId};
use varve_model::{Lists, TimeRange, window_end};

use crate::chunk::kind::Kind;
use crate::chunk::sealed::{Files, Row};
use crate::chunk::{Chunk, Data};
use crate::index::dictionary::{Dictionary, PairId};
use crate::series::Series;
use crate::series::buffer::Buffer;
use crate::series::prefetch::{self, GROUP_SERIES, SeriesGroup};
use crate::state::tenant::Tenant;
use crate::state::windows::CutVisibility;

/// Maximum number of series in a slice. Tests use a smaller value.
pub(super) const MAX_SLICE_SERIES: usize = if cfg!(test) { 2 } else { 2048 };
/// Size of the chunks at which a slice ends early, in bytes.
const MAX_SLICE_BYTES: usize = 512 << 10;

/// The data that a slice includes.
pub(super) struct SliceRequest<'a> {
    pub(super) range: TimeRange,
    pub(super) in_blocks: CutVisibility,
    /// The sorted references whose labels are omitted.
    pub(super) known: &'a [u64],
    pub(super) newest_only: bool,
}

/// The series that were captured under one lock. Each has at least one chunk.
pub(super) struct Slice {
    pub(super) source: SourceId,
    pub(super) released_at: u64,
    pub(super) range: TimeRange,
    pub(super) references: Vec<u64>,
    /// For each series, the index of its list in `pairs`, unless its labels are omitted.
    pub(super) label_sets: Vec<Option<u32>>,
    pub(super) pairs: Lists<PairId>,
    pub(super) dictionary: Dictionary,
    pub(super) chunks: Lists<SliceChunk>,
    /// The contents of the copied chunks.
    pub(super) data: Vec<u8>,
    pub(super) files: Files,
    /// The chunks that are still in files, each with its index among all chunks.
    pub(super) sealed: Vec<(Row, usize)>,
    /// The chunks that are still shared with the head, each with its index among all chunks.
    pub(super) shared: Vec<(Chunk, usize)>,
    /// The size of all chunks in bytes.
    bytes: usize,
}

/// A chunk of a slice.
pub(super) struct SliceChunk {
    pub(super) kind: ChunkKind,
    pub(super) span: (i64, i64),
    pub(super) count: u32,
    /// The position in [`Slice::data`].
    pub(super) offset: usize,
    /// The sizes of the timestamps, values and start timestamps in bytes. Until the chunk is copied, only
    /// their sum is meaningful.
    pub(super) sizes: [u32; 3],
}

impl SliceRequest<'_> {
    /// Returns whether the slice includes samples of one window that log entry `index` completed.
    #[inline]
    fn includes(&self, (min, max): (i64, i64), index: u64) -> bool {
        self.range.start < max
            && min <= self.range.end
            && !self.in_blocks.has(window_end(max), index)
    }

    #[inline]
    fn includes_buffer(&self, buffer: &Buffer) -> bool {
        buffer.span().is_some_and(|span| self.includes(span, buffer.last_index))
    }
}

impl Slice {
    /// Captures the first series of `references`, and removes them from that list.
    pub(super) fn capture(
        tenant: &Tenant,
        files: &Files,
        request: &SliceRequest<'_>,
        references: &mut &[u64],
    ) -> Self {
        let count = references.len().min(MAX_SLICE_SERIES);
        let mut slice = Self {
            source: tenant.source,
            released_at: tenant.released_at,
            range: request.range,
            references: Vec::with_capacity(count),
            label_sets: Vec::with_capacity(count),
            pairs: Lists::default(),
            dictionary: Dictionary::default(),
            chunks: Lists::with_capacity(count, count),
            data: Vec::new(),
            files: Files::default(),
            sealed: Vec::new(),
            shared: Vec::new(),
            bytes: 0,
        };
        let mut known = IdCursor::new(request.known);
        for group in references[..count].chunks(GROUP_SERIES) {
            *references = &references[group.len()..];
            let group: SeriesGroup<'_> = tenant.series.get_all(group).collect();
            prefetch::headers(&group);
            if request.known.is_empty() || !request.newest_only {
                prefetch::records(&group);
            }
            if !request.newest_only {
                prefetch::buffer_starts(&group);
            }
            for series in group {
                let before = slice.chunks.items().len();
                slice.add_chunks(series, files, request);
                if slice.chunks.items().len() > before {
                    slice.chunks.end_list();
                    slice.references.push(series.reference);
                    let is_new = known.find(series.reference).is_none();
                    slice.label_sets.push(is_new.then(|| slice.pairs.push(&series.record.pairs())));
                }
            }
            if slice.bytes >= MAX_SLICE_BYTES {
                break;
            }
        }
        if !slice.pairs.is_empty() {
            slice.dictionary = tenant.index.dictionary().clone();
        }
        if !slice.sealed.is_empty() {
            slice.files = files.clone();
        }
        slice
    }

    fn add_chunks(&mut self, series: &Series, files: &Files, request: &SliceRequest<'_>) {
        let open = series.open.as_ref().filter(|open| request.includes_buffer(open));
        let ends_in_range = request.newest_only && series.newest <= request.range.end;
        if ends_in_range
            && series.late().is_none()
            && open.is_some_and(|open| self.copy_floats(open, true))
        {
            return;
        }
        // A seal closes the open buffer, so all sealed samples precede this buffer.
        let start = series.open.as_ref().and_then(|open| open.span()).map(|(first, _)| first);
        let needs_rows = start.is_none_or(|first| first - 1 > request.range.start);
        for row in series.record.rows().take(if needs_rows { usize::MAX } else { 0 }) {
            if let Some((section, (kind, min, max))) = files.section(&row).zip(files.span(&row))
                && kind != Kind::Exemplar
                && request.includes((min, max), section.index)
            {
                let index = self.push(kind.stored(), (min, max), row.count(), row.len() as usize);
                self.sealed.push((row, index));
            }
        }
        for chunk in series.unsealed() {
            if chunk.kind != Kind::Exemplar
                && request.includes((chunk.min, chunk.max), chunk.last_index)
                && !matches!(&chunk.data, Data::Raw(buffer) if self.copy_floats(buffer, false))
            {
                self.share(chunk.clone());
            }
        }
        if let Some(open) = open {
            self.add_buffer(open);
        }
        if let Some(late) = series.late() {
            let parts = late.split_windows();
            parts
                .iter()
                .filter(|part| request.includes_buffer(part))
                .for_each(|part| self.add_buffer(part));
        }
    }

    fn add_buffer(&mut self, buffer: &Arc<Buffer>) {
        if !self.copy_floats(buffer, false) {
            Chunk::close(buffer).for_each(|chunk| self.share(chunk));
        }
    }

    /// Copies a buffer, or only its last sample. Returns `false` if the buffer needs encoding instead.
    #[inline]
    fn copy_floats(&mut self, buffer: &Buffer, last_only: bool) -> bool {
        let offset = self.data.len();
        if buffer.histograms().is_none()
            && let Some((min, max, count)) = buffer.floats().copy_to(last_only, &mut self.data)
        {
            let index = self.push(ChunkKind::Stream, (min, max), count, self.data.len() - offset);
            self.chunks.items_mut()[index].offset = offset;
            return true;
        }
        false
    }

    fn share(&mut self, chunk: Chunk) {
        let index =
            self.push(chunk.kind.stored(), (chunk.min, chunk.max), chunk.count, chunk.memory());
        self.shared.push((chunk, index));
    }

    /// Adds a chunk to the current series, and returns its index among all chunks.
    #[inline]
    fn push(&mut self, kind: ChunkKind, span: (i64, i64), count: u32, bytes: usize) -> usize {
        self.bytes += bytes;
        self.chunks.push_item(SliceChunk {
            kind,
            span,
            count,
            offset: 0,
            sizes: [0, bytes as u32, 0],
        });
        self.chunks.items().len() - 1
    }
}
