//! The in-memory state of one series: two sample buffers, unsealed chunks and sealed chunks.
//!
//! In-order samples go to the `open` buffer, which covers one window. Out-of-order samples go to
//! the `late` buffer, which may span several windows. A buffer is converted into chunks when it is
//! full and at a window boundary. A cut or a seal also closes a buffer, but leaves the conversion
//! to the next append ([`Series::convert_closed`]).
//!
//! A head can hold millions of series, so the struct is kept small: it fills one cache line. A series
//! without unsealed data has one further allocation, its [`Record`].

pub(crate) mod buffer;
pub(crate) mod end;
pub(crate) mod exemplars;
pub(crate) mod map;
pub(crate) mod prefetch;
pub(crate) mod record;
pub(crate) mod writer;

use std::sync::Arc;

use smallvec::SmallVec;
use varve_model::{Exemplar, HashRange, window_end};
use varve_wire::batch::Sample;

use crate::Result;
use crate::chunk::Chunk;
use crate::chunk::kind::Kind;
use crate::chunk::sealed::{Files, Row};

use crate::series::buffer::{Buffer, Value};
use crate::series::exemplars::ExemplarBuffer;
use crate::series::record::Record;
use crate::series::writer::Writer;
use crate::state::windows::Windows;

/// Number of samples at which a buffer is closed and encoded.
const CHUNK_SAMPLES: usize = 120;
/// Average size of a series' entry in the lookup table, in bytes.
const LOOKUP_BYTES: usize = 20;

// The hash prefix decides membership in every possible hash range.
const _: () = assert!(HashRange::MAX_BITS <= u16::BITS);

/// A series in the head.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) reference: u64,
    /// Hash of the labels, used as the key in the tenant's lookup table.
    pub(crate) hash: u64,
    pub(crate) record: Record,
    /// Timestamp of the newest sample, or `i64::MIN` if there has never been one.
    pub(crate) newest: i64,
    pub(crate) open: Option<Arc<Buffer>>,
    extra: Option<Box<ExtraData>>,
    /// Whether a durable seal has written the series' labels to a series file.
    pub(crate) labels_sealed: bool,
    pub(crate) writer: Writer,
    /// The leading bits of [`varve_model::Labels::hash64`].
    pub(crate) hash_prefix: u16,
}

/// The unsealed data that most series do not have.
#[derive(Debug, Default)]
struct ExtraData {
    late: Option<Arc<Buffer>>,
    exemplars: Option<Arc<ExemplarBuffer>>,
    /// Closed but unsealed chunks, oldest first.
    chunks: Vec<Chunk>,
}

impl Series {
    /// Creates a series without labels or samples.
    pub(crate) fn new(reference: u64) -> Self {
        Self {
            reference,
            hash: 0,
            record: Record::default(),
            newest: i64::MIN,
            open: None,
            extra: None,
            labels_sealed: false,
            writer: Writer::default(),
            hash_prefix: 0,
        }
    }

    /// Returns the lowest hash that has the series' hash prefix. A hash range contains this hash if
    /// and only if it contains the series.
    pub(crate) fn first_hash(&self) -> u64 {
        u64::from(self.hash_prefix) << (u64::BITS - u16::BITS)
    }

    /// Calls `change`, and adds the resulting change in the series' memory usage to `total`.
    pub(crate) fn update<T>(
        &mut self,
        total: &mut usize,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = self.memory();
        let result = change(self);
        *total = (*total + self.memory()).saturating_sub(before);
        result
    }

    /// Returns whether the series has no samples or exemplars.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_none() && self.extra.is_none() && !self.record.has_rows()
    }

    /// Returns the buffer of out-of-order samples.
    #[inline]
    pub(crate) fn late(&self) -> Option<&Arc<Buffer>> {
        self.extra.as_ref()?.late.as_ref()
    }

    #[inline]
    pub(crate) fn exemplars(&self) -> Option<&Arc<ExemplarBuffer>> {
        self.extra.as_ref()?.exemplars.as_ref()
    }

    /// Returns the closed chunks that are not sealed yet.
    #[inline]
    pub(crate) fn unsealed(&self) -> &[Chunk] {
        self.extra.as_ref().map_or(&[], |extra| &extra.chunks)
    }

    /// Calls `remove` with the extra data, if there is any, and then frees the data if it is empty.
    fn take_extra<T: Default>(&mut self, remove: impl FnOnce(&mut ExtraData) -> T) -> T {
        let removed = self.extra.as_deref_mut().map(remove).unwrap_or_default();
        self.extra.take_if(|e| e.late.is_none() && e.exemplars.is_none() && e.chunks.is_empty());
        removed
    }

    /// Returns all closed chunks, sealed ones first.
    pub(crate) fn closed<'a>(&'a self, files: &'a Files) -> impl Iterator<Item = Chunk> + 'a {
        self.record
            .rows()
            .filter_map(|row| files.chunk(&row))
            .chain(self.unsealed().iter().cloned())
    }

    /// Returns the kind and the first and last timestamps of each closed chunk.
    pub(crate) fn spans<'a>(
        &'a self,
        files: &'a Files,
    ) -> impl Iterator<Item = (Kind, i64, i64)> + 'a {
        let unsealed = self.unsealed().iter().map(|c| (c.kind, c.min, c.max));
        self.record.rows().filter_map(|row| files.span(&row)).chain(unsealed)
    }

    /// Returns the first and last timestamps of each chunk and buffer that holds samples.
    pub(crate) fn sample_spans<'a>(
        &'a self,
        files: &'a Files,
    ) -> impl Iterator<Item = (i64, i64)> + 'a {
        let closed = self.spans(files).filter(|(kind, ..)| *kind != Kind::Exemplar);
        let buffered = self.open.iter().chain(self.late()).filter_map(|buffer| buffer.span());
        closed.map(|(_, min, max)| (min, max)).chain(buffered)
    }

    /// Returns the timestamp of the oldest sample, or `None` if the series has no samples.
    pub(crate) fn oldest(&self, files: &Files) -> Option<i64> {
        self.sample_spans(files).map(|(min, _)| min).min()
    }

    /// Adds a sample that is newer than all existing ones.
    pub(crate) fn push(&mut self, time: i64, value: Value, start: i64, index: u64) -> Result<()> {
        let buffer_window = |b: &Arc<Buffer>| b.span().map(|(_, max)| window_end(max));
        if self.open.as_ref().is_some_and(|b| buffer_window(b) != Some(window_end(time))) {
            self.close_open()?;
        }
        let open = self.open.get_or_insert_default();
        Arc::make_mut(open).insert(time, value, start, index);
        self.newest = time;
        if open.len() >= CHUNK_SAMPLES {
            self.close_open()?;
        }
        Ok(())
    }

    /// Adds a float that is newer than all existing samples and in the same window as the newest
    /// one. Returns the change of the series' memory usage in bytes.
    ///
    /// Returns `None` and changes nothing if a buffer may have to be closed.
    #[inline]
    pub(crate) fn try_push_float(
        &mut self,
        sample: &Sample<f64>,
        index: u64,
        windows: &Windows,
    ) -> Option<isize> {
        let stays_open = |open: &Buffer| {
            open.last_index >= windows.last_seal.max(windows.last_cut)
                && open.len() + 1 < CHUNK_SAMPLES
        };
        let before = match &self.open {
            _ if self.late().is_some() || self.exemplars().is_some() => return None,
            None => 0,
            Some(open) => stays_open(open).then(|| 16 + open.memory())?,
        };
        let open = Arc::make_mut(self.open.get_or_insert_default());
        open.push_float(sample, index);
        self.newest = sample.time;
        Some((16 + open.memory()).cast_signed() - before.cast_signed())
    }

    /// Adds an out-of-order sample. The caller must have checked that it is not a duplicate.
    pub(crate) fn push_late(
        &mut self,
        time: i64,
        value: Value,
        start: i64,
        index: u64,
    ) -> Result<()> {
        let late = self.extra.get_or_insert_default().late.get_or_insert_default();
        Arc::make_mut(late).insert(time, value, start, index);
        if late.len() >= CHUNK_SAMPLES {
            self.close_late()?;
        }
        Ok(())
    }

    /// Adds an exemplar. Returns `false` if it is already in the buffer.
    pub(crate) fn push_exemplar(&mut self, exemplar: Exemplar, index: u64) -> bool {
        let buffer = self.extra.get_or_insert_default().exemplars.get_or_insert_default();
        if buffer.items.contains(&exemplar) {
            return false;
        }
        let buffer = Arc::make_mut(buffer);
        buffer.items.push(exemplar);
        buffer.last_index = index;
        if buffer.items.len() >= CHUNK_SAMPLES {
            self.close_exemplars();
        }
        true
    }

    fn close_open(&mut self) -> Result<()> {
        match self.open.take() {
            Some(buffer) => self.encode(&buffer),
            None => Ok(()),
        }
    }

    fn close_late(&mut self) -> Result<()> {
        match self.take_extra(|extra| extra.late.take()) {
            Some(buffer) => buffer.split_windows().iter().try_for_each(|part| self.encode(part)),
            None => Ok(()),
        }
    }

    fn close_exemplars(&mut self) {
        if let Some(buffer) = self.take_extra(|extra| extra.exemplars.take()) {
            Chunk::close_exemplars(&buffer).into_iter().for_each(|chunk| self.add(chunk));
        }
    }

    /// Adds the samples of `buffer` as encoded chunks.
    fn encode(&mut self, buffer: &Arc<Buffer>) -> Result<()> {
        for mut chunk in Chunk::close(buffer) {
            chunk.load()?;
            self.add(chunk);
        }
        Ok(())
    }

    fn add(&mut self, chunk: Chunk) {
        let chunks = &mut self.extra.get_or_insert_default().chunks;
        if chunks.len() == chunks.capacity() {
            chunks.reserve_exact(1 + chunks.len() / 2);
        }
        chunks.push(chunk);
    }

    /// Converts the buffers that a cut or a seal has closed into chunks, without encoding them. This
    /// must precede every append to the series.
    pub(crate) fn convert_closed(&mut self, windows: &Windows) {
        let is_closed =
            |b: &mut Arc<Buffer>| windows.has_closed(b.last_index, b.span().into_iter());
        let has_closed_exemplars = |b: &mut Arc<ExemplarBuffer>| {
            windows.has_closed(b.last_index, b.items.iter().map(|e| (e.timestamp, e.timestamp)))
        };
        let open = self.open.take_if(is_closed);
        let (late, exemplars) = self.take_extra(|extra| {
            (extra.late.take_if(is_closed), extra.exemplars.take_if(has_closed_exemplars))
        });
        if open.is_some() || late.is_some() || exemplars.is_some() {
            for chunk in to_chunks(exemplars.as_deref(), open.as_ref(), late.as_ref()) {
                self.add(chunk);
            }
        }
    }

    /// Returns the buffers that last changed before log index `index` as chunks, in the order in
    /// which [`Self::convert_closed`] would add them.
    pub(crate) fn buffers_before(&self, index: u64) -> SmallVec<Chunk, 1> {
        to_chunks(
            self.exemplars().map(Arc::as_ref).filter(|b| b.last_index < index),
            self.open.as_ref().filter(|b| b.last_index < index),
            self.late().filter(|b| b.last_index < index),
        )
    }

    /// Drops the samples and exemplars of released cuts.
    pub(crate) fn release(&mut self, files: &Files, windows: &Windows) {
        let is_released =
            |row: &Row| files.section(row).is_some_and(|s| windows.is_released(s.window, s.index));
        if self.record.rows().any(|row| is_released(&row)) {
            self.record.update(|_, row| !is_released(row), &[]);
        }
        let is_released = |c: &Chunk| windows.is_released(c.window(), c.last_index);
        if self.buffers_before(windows.last_cut).iter().any(is_released) {
            self.convert_closed(windows);
        }
        self.drop_chunks(is_released);
    }

    /// Replaces the data that the seal at log index `index` has written with its file locations,
    /// `rows`. The rows also replace the sealed chunks at the positions `merged`.
    pub(crate) fn apply_placement(&mut self, index: u64, merged: &[u32], rows: &[Row]) {
        self.record.update(|position, _| !merged.contains(&position), rows);
        self.drop_chunks(|chunk| chunk.last_index < index);
        self.open.take_if(|b| b.last_index < index);
        self.take_extra(|extra| {
            extra.late.take_if(|b| b.last_index < index);
            extra.exemplars.take_if(|b| b.last_index < index);
        });
    }

    /// Drops the unsealed chunks for which `should_drop` returns `true`.
    fn drop_chunks(&mut self, should_drop: impl Fn(&Chunk) -> bool) {
        self.take_extra(|extra| {
            extra.chunks.retain(|chunk| !should_drop(chunk));
            extra.chunks.shrink_to_fit();
        });
    }

    /// Returns the buffered value at `time`, if any.
    pub(crate) fn buffered(&self, time: i64) -> Option<Value> {
        self.open.iter().chain(self.late()).find_map(|buffer| buffer.get(time))
    }

    /// Returns the chunks that may contain a sample at `time`.
    pub(crate) fn chunks_at<'a>(
        &'a self,
        files: &'a Files,
        time: i64,
    ) -> impl Iterator<Item = Chunk> + 'a {
        let at = move |c: &Chunk| c.kind != Kind::Exemplar && c.min <= time && time <= c.max;
        self.closed(files).filter(at)
    }

    /// Returns the series' memory usage in bytes, including its lookup table entry.
    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.record.as_bytes().len() + LOOKUP_BYTES + self.memory_after(0)
    }

    /// Returns the memory usage in bytes of the buffers and of the unsealed chunks that follow the
    /// first `chunks` chunks.
    pub(crate) fn memory_after(&self, chunks: usize) -> usize {
        let buffers = self.open.iter().chain(self.late()).map(|b| 16 + b.memory());
        self.unsealed().iter().skip(chunks).map(Chunk::memory).chain(buffers).sum::<usize>()
            + self.exemplars().map_or(0, |b| 16 + b.memory())
            + self.extra.as_deref().map_or(0, size_of_val)
    }
}

/// Wraps the contents of a series' buffers in chunks.
fn to_chunks(
    exemplars: Option<&ExemplarBuffer>,
    open: Option<&Arc<Buffer>>,
    late: Option<&Arc<Buffer>>,
) -> SmallVec<Chunk, 1> {
    let mut chunks = SmallVec::new();
    if let Some(exemplars) = exemplars {
        chunks.extend(Chunk::close_exemplars(exemplars));
    }
    if let Some(open) = open {
        chunks.extend(Chunk::close(open));
    }
    if let Some(late) = late {
        chunks.extend(late.split_windows().iter().flat_map(Chunk::close));
    }
    chunks
}
