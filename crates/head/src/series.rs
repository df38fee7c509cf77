//! The in-memory state of one series: two sample buffers, unsealed chunks and sealed chunks.
//!
//! In-order samples go to the `open` buffer, which covers one window. Out-of-order samples go to
//! the `late` buffer, which may span several windows. A buffer is closed (converted into chunks)
//! when it is full, at a window boundary, at a cut and at a seal.
//!
//! A head can hold millions of series, so the struct is kept small: an unused field takes only the
//! space of a pointer.

use std::sync::Arc;

use varve_model::{Exemplar, HashRange, window_end};

use crate::Result;
use crate::buffer::{Buffer, Value};
use crate::chunk::{Chunk, Data};
use crate::dictionary::Pairs;
use crate::exemplars::ExemplarBuffer;
use crate::ha_dedup::Writer;
use crate::kind::Kind;
use crate::sealed::{Files, Row};

/// Number of samples at which a buffer is closed and encoded.
const CHUNK_SAMPLES: usize = 120;

// The hash prefix decides membership in every possible hash range.
const _: () = assert!(HashRange::MAX_BITS <= u16::BITS);

/// A series in the head.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) reference: u64,
    /// Hash of the labels, used as the key in the tenant's lookup table.
    pub(crate) hash: u64,
    /// The labels, as IDs in the tenant's dictionary.
    pub(crate) pairs: Pairs,
    /// Timestamp of the newest sample, or `i64::MIN` if there has never been one.
    pub(crate) newest: i64,
    pub(crate) open: Option<Arc<Buffer>>,
    pub(crate) late: Option<Arc<Buffer>>,
    pub(crate) exemplars: Option<Arc<ExemplarBuffer>>,
    /// Closed but unsealed chunks, oldest first. Shared with readers to make snapshots cheap.
    pub(crate) chunks: Option<Arc<Vec<Chunk>>>,
    /// Chunks in sealed files.
    pub(crate) sealed: Arc<[Row]>,
    /// Whether a durable seal has written the series' labels to a series file.
    pub(crate) labels_sealed: bool,
    pub(crate) writer: Writer,
    /// The leading bits of [`varve_model::Labels::hash64`].
    pub(crate) hash_prefix: u16,
}

impl Series {
    /// Creates a series without labels or samples.
    pub(crate) fn new(reference: u64) -> Self {
        Self {
            reference,
            hash: 0,
            pairs: Pairs::default(),
            newest: i64::MIN,
            open: None,
            late: None,
            exemplars: None,
            chunks: None,
            sealed: Arc::default(),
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
        self.open.is_none()
            && self.late.is_none()
            && self.exemplars.is_none()
            && self.unsealed().is_empty()
            && self.sealed.is_empty()
    }

    /// Returns the closed chunks that are not sealed yet.
    pub(crate) fn unsealed(&self) -> &[Chunk] {
        self.chunks.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns all closed chunks, sealed ones first.
    pub(crate) fn closed<'a>(&'a self, files: &'a Files) -> impl Iterator<Item = Chunk> + 'a {
        files.chunks(&self.sealed).chain(self.unsealed().iter().cloned())
    }

    /// Returns the kind and the first and last timestamps of each closed chunk.
    pub(crate) fn spans<'a>(
        &'a self,
        files: &'a Files,
    ) -> impl Iterator<Item = (Kind, i64, i64)> + 'a {
        let unsealed = self.unsealed().iter().map(|c| (c.kind, c.min, c.max));
        self.sealed.iter().filter_map(|row| files.span(row)).chain(unsealed)
    }

    /// Returns the timestamp of the oldest sample, or `None` if the series has no samples.
    pub(crate) fn oldest(&self, files: &Files) -> Option<i64> {
        let closed = self.spans(files).filter(|(kind, ..)| *kind != Kind::Exemplar);
        let buffered = self.open.iter().chain(&self.late).filter_map(|buffer| buffer.span());
        closed.map(|(_, min, _)| min).chain(buffered.map(|(min, _)| min)).min()
    }

    /// Adds a sample that is newer than all existing ones.
    pub(crate) fn push(&mut self, time: i64, value: Value, start: i64, index: u64) -> Result<()> {
        let buffer_window = |b: &Arc<Buffer>| b.span().map(|(_, max)| window_end(max));
        if self.open.as_ref().is_some_and(|b| buffer_window(b) != Some(window_end(time))) {
            self.close_open(true)?;
        }
        let open = self.open.get_or_insert_default();
        Arc::make_mut(open).insert(time, value, start, index);
        self.newest = time;
        if open.len() >= CHUNK_SAMPLES {
            self.close_open(true)?;
        }
        Ok(())
    }

    /// Adds an out-of-order sample. The caller must have checked that it is not a duplicate.
    pub(crate) fn push_late(
        &mut self,
        time: i64,
        value: Value,
        start: i64,
        index: u64,
    ) -> Result<()> {
        let late = self.late.get_or_insert_default();
        Arc::make_mut(late).insert(time, value, start, index);
        if late.len() >= CHUNK_SAMPLES {
            self.close_late(true)?;
        }
        Ok(())
    }

    /// Adds an exemplar. Returns `false` if it is already in the buffer.
    pub(crate) fn push_exemplar(&mut self, exemplar: Exemplar, index: u64) -> bool {
        let buffer = self.exemplars.get_or_insert_default();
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

    /// Closes the open buffer into chunks, encoding them immediately if `encode` is set.
    fn close_open(&mut self, encode: bool) -> Result<()> {
        match self.open.take() {
            Some(buffer) => self.close(&buffer, encode),
            None => Ok(()),
        }
    }

    fn close_late(&mut self, encode: bool) -> Result<()> {
        match self.late.take() {
            Some(buffer) => {
                buffer.split_windows().iter().try_for_each(|part| self.close(part, encode))
            }
            None => Ok(()),
        }
    }

    fn close_exemplars(&mut self) {
        if let Some(buffer) = self.exemplars.take() {
            Chunk::close_exemplars(&buffer).into_iter().for_each(|chunk| self.add(chunk));
        }
    }

    fn close(&mut self, buffer: &Arc<Buffer>, encode: bool) -> Result<()> {
        for mut chunk in Chunk::close(buffer) {
            if encode {
                chunk.data = Data::Encoded(chunk.encode()?);
            }
            self.add(chunk);
        }
        Ok(())
    }

    fn add(&mut self, chunk: Chunk) {
        let chunks = Arc::make_mut(self.chunks.get_or_insert_default());
        if chunks.len() == chunks.capacity() {
            chunks.reserve_exact(1 + chunks.len() / 2);
        }
        chunks.push(chunk);
    }

    /// Closes all buffers into chunks without encoding them.
    pub(crate) fn close_all(&mut self) -> Result<()> {
        self.close_exemplars();
        self.close_open(false)?;
        self.close_late(false)
    }

    /// Closes the buffers that have data in the window ending at `end`.
    pub(crate) fn close_window(&mut self, end: i64) -> Result<()> {
        let holds = |b: &Option<Arc<Buffer>>| {
            let span = b.as_ref().and_then(|b| b.span());
            span.is_some_and(|(min, max)| window_end(min) <= end && end <= window_end(max))
        };
        if self
            .exemplars
            .as_ref()
            .is_some_and(|b| b.items.iter().any(|e| window_end(e.timestamp) == end))
        {
            self.close_exemplars();
        }
        if holds(&self.open) {
            self.close_open(false)?;
        }
        if holds(&self.late) {
            self.close_late(false)?;
        }
        Ok(())
    }

    /// Drops the chunks for which `should_release(window, last_index)` returns `true`.
    pub(crate) fn release(&mut self, files: &Files, should_release: impl Fn(i64, u64) -> bool) {
        let is_released =
            |row: &Row| files.section(row).is_some_and(|s| should_release(s.window, s.index));
        if self.sealed.iter().any(is_released) {
            self.sealed = self.sealed.iter().filter(|row| !is_released(row)).copied().collect();
        }
        let is_released = |c: &Chunk| should_release(c.window(), c.last_index);
        if self.unsealed().iter().any(is_released) {
            let left: Vec<Chunk> =
                self.unsealed().iter().filter(|c| !is_released(c)).cloned().collect();
            self.chunks = (!left.is_empty()).then(|| Arc::new(left));
        }
    }

    /// Replaces the chunks that a seal has written with their file locations, `rows`.
    ///
    /// The replaced chunks are the first `taken` unsealed chunks and the sealed chunks at the
    /// sorted positions `merged`.
    pub(crate) fn apply_placement(&mut self, taken: usize, merged: &[u32], rows: &[Row]) {
        let retained = (0u32..).zip(self.sealed.iter());
        let retained =
            retained.filter(|(i, _)| merged.binary_search(i).is_err()).map(|(_, row)| row);
        self.sealed = retained.chain(rows).copied().collect();
        let left = self.unsealed().get(taken..).unwrap_or_default().to_vec();
        self.chunks = (!left.is_empty()).then(|| Arc::new(left));
    }

    /// Returns the buffered value at `time`, if any.
    pub(crate) fn buffered(&self, time: i64) -> Option<Value> {
        let get = |b: &Option<Arc<Buffer>>| b.as_ref().and_then(|b| b.get(time));
        get(&self.open).or_else(|| get(&self.late))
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
        let sealed = if self.sealed.is_empty() { 0 } else { 16 + size_of_val(&*self.sealed) };
        // Count the struct, the label pairs and the lookup table entry.
        let fixed = size_of::<Self>() + 16 + size_of_val(&*self.pairs) + 20;
        fixed + sealed + self.memory_after(0)
    }

    /// Returns the memory usage in bytes of the buffers and of the unsealed chunks that follow the
    /// first `chunks` chunks.
    pub(crate) fn memory_after(&self, chunks: usize) -> usize {
        let buffer = |b: &Option<Arc<Buffer>>| b.as_ref().map_or(0, |b| 16 + b.memory());
        self.unsealed().iter().skip(chunks).map(Chunk::memory).sum::<usize>()
            + buffer(&self.open)
            + buffer(&self.late)
            + self.exemplars.as_ref().map_or(0, |b| 16 + b.memory())
    }
}
