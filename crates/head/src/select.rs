//! Selects series from the head. The result is a snapshot whose samples are encoded only when they
//! are read.
//!
//! The snapshot is taken for a small group of series (a slice) at a time, each under a short lock.
//! Selecting a million series therefore does not block writers. The head may drop shipped samples
//! between two slices, so the result's `released_at` is the value at the time of the last slice.
//!
//! A snapshot stays readable regardless of later appends and seals, even if they drop its samples
//! from the head.

use std::sync::Arc;

use parking_lot::RwLock;
use varve_block::{EncodedChunk, EncodedSeries, Estimate};
use varve_model::{HashRange, Labels, Matcher, TenantId, TimeRange, window_end};

use crate::Result;
use crate::buffer::Buffer;
use crate::chunk::Chunk;
use crate::dictionary::{Dictionary, Pairs};
use crate::kind::Kind;
use crate::read_ahead::ReadAhead;
use crate::sealed::{Files, Row};
use crate::series::Series;
use crate::state::State;
use crate::tenant::Tenant;
use crate::windows::CutVisibility;

/// Number of series captured per lock acquisition. Tests use a smaller value.
const SLICE: usize = if cfg!(test) { 2 } else { 2048 };
/// The peak memory usage of a read per series, in bytes. Measured values range from 67 to 91.
const SNAPSHOT_BYTES: u64 = 96;

/// An iterator over the series that a select returned.
///
/// Iteration performs blocking work: it encodes open buffers and reads sealed files. It processes
/// one series at a time, which bounds memory usage.
pub struct HeadRead {
    /// The highest catalog version that contains samples of the tenant that this head has released
    /// (dropped after shipping), or 0 if there is none.
    ///
    /// A reader that uses an older catalog version would find these samples neither in the head nor
    /// in its blocks. Such a reader must switch to a newer version.
    pub released_at: u64,
    slices: std::vec::IntoIter<Slice>,
    slice: Option<Slice>,
    left: usize,
    read_ahead: ReadAhead,
    newest_only: bool,
}

/// A group of series captured under one lock.
struct Slice {
    context: Arc<Context>,
    series: std::vec::IntoIter<Snapshot>,
}

/// State shared by all series of a slice.
struct Context {
    range: TimeRange,
    in_blocks: CutVisibility,
    dictionary: Dictionary,
    files: Files,
}

/// A snapshot of one series. All data is shared, so taking it is cheap.
struct Snapshot {
    pairs: Pairs,
    sealed: Arc<[Row]>,
    chunks: Option<Arc<Vec<Chunk>>>,
    open: Option<Arc<Buffer>>,
    late: Option<Arc<Buffer>>,
}

impl HeadRead {
    /// Returns the number of remaining series.
    pub fn len(&self) -> usize {
        self.left
    }

    /// Estimates the size of the remaining series without encoding or reading them.
    pub fn estimate(&self) -> Estimate {
        let mut estimate = Estimate::default();
        for Slice { context, series } in self.slice.iter().chain(self.slices.as_slice()) {
            series.as_slice().iter().for_each(|one| one.estimate(context, &mut estimate));
        }
        estimate
    }

    /// Like [`Self::estimate`], but returns one estimate per series, with the series' value of label
    /// `by`. With `with_hashes`, also returns each series' [`Labels::hash64`], which is slower.
    pub fn usage<'a>(
        &'a self,
        by: &'a str,
        with_hashes: bool,
    ) -> impl Iterator<Item = (&'a str, Option<u64>, Estimate)> {
        let slices = self.slice.iter().chain(self.slices.as_slice());
        slices.flat_map(move |Slice { context, series }| {
            series.as_slice().iter().map(move |one| {
                let mut estimate = Estimate::default();
                one.estimate(context, &mut estimate);
                let hash = with_hashes.then(|| context.dictionary.labels(&one.pairs).hash64());
                (context.dictionary.value(&one.pairs, by), hash, estimate)
            })
        })
    }

    /// Returns whether no series remain.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Splits the remaining series into several reads that can be processed in parallel. `series`
    /// is the maximum number of series per read.
    pub fn split(self, series: usize) -> impl Iterator<Item = Self> {
        let released_at = self.released_at;
        let share = move |slice: Slice| {
            let Slice { context, series: mut left } = slice;
            std::iter::from_fn(move || {
                let group: Vec<Snapshot> = left.by_ref().take(series.max(1)).collect();
                let slice = Slice { context: Arc::clone(&context), series: group.into_iter() };
                (slice.series.len() > 0).then(|| Self::new(released_at, vec![slice]))
            })
        };
        self.slice.into_iter().chain(self.slices).flat_map(share)
    }

    /// Sets whether the caller needs only the newest sample of each series in the range. If so, the
    /// read may omit older samples.
    #[must_use]
    pub fn newest_only(self, newest_only: bool) -> Self {
        Self { newest_only, ..self }
    }

    fn new(released_at: u64, slices: Vec<Slice>) -> Self {
        let left = slices.iter().map(|slice| slice.series.len()).sum();
        let slices = slices.into_iter();
        Self {
            released_at,
            slices,
            slice: None,
            left,
            read_ahead: ReadAhead::default(),
            newest_only: false,
        }
    }
}

impl Slice {
    /// Creates a slice with the series sorted by file position.
    fn new(context: Context, mut series: Vec<Snapshot>) -> Self {
        series.sort_unstable_by_key(|one| one.sealed.first().map(Row::at));
        Self { context: Arc::new(context), series: series.into_iter() }
    }
}

impl Iterator for HeadRead {
    type Item = Result<EncodedSeries>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(Slice { context, series }) = &mut self.slice
                && let Some(snapshot) = series.next()
            {
                self.left -= 1;
                let newest = self.newest_only.then(|| snapshot.newest(context)).flatten();
                let chunks = match newest {
                    Some(newest) => Ok(vec![newest]),
                    None => snapshot.chunks(context, &mut self.read_ahead),
                };
                let labels = context.dictionary.labels(&snapshot.pairs);
                return Some(chunks.map(|chunks| EncodedSeries { labels, chunks }));
            }
            self.slice = Some(self.slices.next()?);
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for HeadRead {}

impl Context {
    /// Returns whether the read includes `chunk`.
    fn includes_chunk(&self, chunk: &Chunk) -> bool {
        let in_range = chunk.kind != Kind::Exemplar && chunk.overlaps(&self.range);
        in_range && !self.in_blocks.has(chunk.window(), chunk.last_index)
    }

    /// Returns whether the read includes the chunk of `row`.
    fn includes_row(&self, row: &Row) -> bool {
        let (Some(section), Some((kind, min, max))) =
            (self.files.section(row), self.files.span(row))
        else {
            return false;
        };
        let in_range = kind != Kind::Exemplar && self.range.start < max && min <= self.range.end;
        in_range && !self.in_blocks.has(section.window, section.index)
    }

    /// Returns whether the read includes a buffer whose samples are in a single window.
    fn includes_buffer(&self, buffer: &Buffer) -> bool {
        buffer.span().is_some_and(|(min, max)| {
            let in_range = self.range.start < max && min <= self.range.end;
            in_range && !self.in_blocks.has(window_end(max), buffer.last_index)
        })
    }

    /// Splits a buffer of out-of-order samples by window, and returns the parts that the read
    /// includes.
    fn late_parts(&self, late: Option<&Arc<Buffer>>) -> Vec<Arc<Buffer>> {
        let mut parts = late.map(Buffer::split_windows).unwrap_or_default();
        parts.retain(|part| self.includes_buffer(part));
        parts
    }

    /// Returns whether the read includes any data of `series`.
    fn includes(&self, series: &Series) -> bool {
        series.open.as_ref().is_some_and(|open| self.includes_buffer(open))
            || series.sealed.iter().any(|row| self.includes_row(row))
            || series.unsealed().iter().any(|chunk| self.includes_chunk(chunk))
            || !self.late_parts(series.late.as_ref()).is_empty()
    }
}

impl Snapshot {
    fn estimate(&self, context: &Context, to: &mut Estimate) {
        to.series += 1;
        let mut add = |span: (i64, i64), samples: u32, bytes: usize| {
            to.add_spread(span, u64::from(samples), bytes as u64, context.range);
        };
        for row in self.sealed.iter().filter(|row| context.includes_row(row)) {
            if let Some((_, min, max)) = context.files.span(row) {
                add((min, max), row.count(), row.len() as usize);
            }
        }
        let chunks = self.chunks.iter().flat_map(|chunks| &**chunks);
        for chunk in chunks.filter(|chunk| context.includes_chunk(chunk)) {
            add((chunk.min, chunk.max), chunk.count, chunk.memory());
        }
        for buffer in self.open.iter().chain(&context.late_parts(self.late.as_ref())) {
            if let Some(span) = buffer.span() {
                let samples = u32::try_from(buffer.len()).unwrap_or(u32::MAX);
                add(span, samples, buffer.memory());
            }
        }
    }

    /// Returns the series' newest sample, if it is a float in the open buffer and within the range.
    fn newest(&self, context: &Context) -> Option<EncodedChunk> {
        let open = self.open.as_ref().filter(|open| open.histograms().is_none())?;
        let is_newest = self.late.is_none() && open.span()?.1 <= context.range.end;
        is_newest.then(|| open.floats().last().into_chunk())?
    }

    fn chunks(&self, context: &Context, read_ahead: &mut ReadAhead) -> Result<Vec<EncodedChunk>> {
        let sealed = self.sealed.iter().filter(|row| context.includes_row(row));
        let unsealed = self.chunks.iter().flat_map(|chunks| &**chunks);
        let unsealed = unsealed.filter(|chunk| context.includes_chunk(chunk));
        let mut out = Vec::with_capacity(sealed.clone().count() + unsealed.clone().count() + 1);
        for chunk in sealed.filter_map(|row| context.files.chunk(row)).chain(unsealed.cloned()) {
            out.push(chunk.loaded(read_ahead)?.into_encoded()?);
        }
        for buffer in self.open.iter().chain(&context.late_parts(self.late.as_ref())) {
            out.extend(buffer.floats().clone().into_chunk());
            out.extend(buffer.histograms().and_then(EncodedChunk::from_histograms));
        }
        Ok(out)
    }
}

/// The series that match a selector, before their snapshot is taken.
pub struct Selection<'a> {
    state: &'a RwLock<State>,
    tenant: &'a TenantId,
    references: Vec<u64>,
    released_at: u64,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(
        state: &'a RwLock<State>,
        tenant: &'a TenantId,
        matchers: &[Matcher],
        hashes: HashRange,
    ) -> Self {
        let locked = state.read();
        let found = locked.tenants.get(tenant);
        let references = found.map(|t| t.select(matchers, hashes));
        let released_at = found.map_or(0, |t| t.released_at);
        Self { state, tenant, references: references.unwrap_or_default(), released_at }
    }

    /// Selects the series that have exactly one of the given label sets.
    pub(crate) fn of_labels(
        state: &'a RwLock<State>,
        tenant: &'a TenantId,
        series: &[Labels],
    ) -> Self {
        let locked = state.read();
        let found = locked.tenants.get(tenant);
        let references = series.iter().filter_map(|labels| found?.find(labels)).collect();
        Self { state, tenant, references, released_at: found.map_or(0, |t| t.released_at) }
    }

    /// Returns the number of matching series, including series without samples in a given range.
    pub fn len(&self) -> usize {
        self.references.len()
    }

    /// Returns whether no series matches.
    pub fn is_empty(&self) -> bool {
        self.references.is_empty()
    }

    /// Returns an upper bound on the memory that [`Selection::snapshot`] allocates, in bytes.
    pub fn snapshot_bytes(&self) -> u64 {
        self.references.len() as u64 * SNAPSHOT_BYTES
    }

    /// Takes a snapshot of the series that have samples in `range`, and omits samples that the
    /// caller reads from blocks.
    ///
    /// A sample is omitted if it is in a block that the tenant's catalog lists at `version`,
    /// including blocks created by compaction. This prevents reading shipped samples twice while
    /// the head still retains them.
    pub fn snapshot(self, range: TimeRange, version: u64) -> HeadRead {
        self.read(&self.references, range, version)
    }

    /// Like [`Selection::snapshot`], but takes the snapshot of a few series at a time, when the
    /// caller advances the iterator. Returns at least one read.
    pub fn snapshots(self, range: TimeRange, version: u64) -> impl Iterator<Item = HeadRead> {
        (0..self.len().max(1)).step_by(SLICE).map(move |first| {
            self.read(&self.references[first..self.len().min(first + SLICE)], range, version)
        })
    }

    fn read(&self, references: &[u64], range: TimeRange, version: u64) -> HeadRead {
        let mut released_at = self.released_at;
        let mut slices = Vec::with_capacity(references.len().div_ceil(SLICE));
        for references in references.chunks(SLICE) {
            let state = self.state.read();
            // The head may have dropped shipped samples since the last slice. Update `released_at`, so
            // that the reader finds them in blocks.
            let Some(tenant) = state.tenants.get(self.tenant) else { continue };
            released_at = released_at.max(tenant.released_at);
            let context = Context {
                range,
                in_blocks: state.windows.in_blocks(self.tenant, version),
                dictionary: tenant.index.dictionary().clone(),
                files: state.files.clone(),
            };
            let series = snapshots(tenant, references, &context);
            drop(state);
            slices.push(Slice::new(context, series));
        }
        HeadRead::new(released_at, slices)
    }
}

fn snapshots(tenant: &Tenant, references: &[u64], context: &Context) -> Vec<Snapshot> {
    let snapshot = |series: &Series| Snapshot {
        pairs: Arc::clone(&series.pairs),
        sealed: Arc::clone(&series.sealed),
        chunks: series.chunks.clone(),
        open: series.open.as_ref().filter(|open| context.includes_buffer(open)).cloned(),
        late: series.late.clone(),
    };
    let series = references.iter().filter_map(|reference| tenant.series.get(*reference));
    series.filter(|one| context.includes(one)).map(snapshot).collect()
}
