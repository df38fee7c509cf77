//! The answer to a select: a snapshot of the matching series, coded lazily.
//!
//! It is taken in slices, each under one short lock, so that a select of a
//! million series holds up nobody; `released_at` is that of the last one. What
//! a snapshot holds stays readable whatever is written, sealed or dropped
//! meanwhile.

use std::sync::Arc;

use parking_lot::RwLock;
use varve_block::{EncodedChunk, EncodedSeries, Estimate};
use varve_model::{Labels, Matcher, TenantId, TimeRange};

use crate::Result;
use crate::buffer::Buffer;
use crate::chunk::Chunk;
use crate::dictionary::{Dictionary, Pairs};
use crate::kind::Kind;
use crate::read::buffer_overlaps;
use crate::runs::Runs;
use crate::sealed::{Files, Row};
use crate::series::Series;
use crate::state::State;
use crate::tenant::Tenant;
use crate::windows::InBlocks;

/// Series that are taken under one lock. (Tests have few.)
const SLICE: usize = if cfg!(test) { 2 } else { 2048 };

/// The answer to a select. Iterating codes open buffers and reads sealed files
/// (it blocks), one series at a time, so that memory stays bounded.
pub struct HeadRead {
    /// The highest catalog version whose commit let this head drop samples of
    /// the tenant; a reader that pinned an older one must pin anew. 0 = none.
    pub released_at: u64,
    slices: std::vec::IntoIter<Slice>,
    slice: Option<Slice>,
    left: usize,
    runs: Runs,
    newest_only: bool,
}

/// Some series as they were at one moment.
struct Slice {
    context: Arc<Context>,
    series: std::vec::IntoIter<Snapshot>,
}

/// What all series of a slice share.
struct Context {
    range: TimeRange,
    in_blocks: InBlocks,
    dictionary: Dictionary,
    files: Files,
}

/// One series as it was at a moment. Everything is shared: taking it is quick.
struct Snapshot {
    pairs: Pairs,
    sealed: Arc<[Row]>,
    chunks: Option<Arc<Vec<Chunk>>>,
    open: Option<Arc<Buffer>>,
    late: Option<Arc<Buffer>>,
}

impl HeadRead {
    /// How many series are still to come.
    pub fn len(&self) -> usize {
        self.left
    }

    /// What is still to come, without coding or reading any of it.
    pub fn estimate(&self) -> Estimate {
        let mut estimate = Estimate::default();
        for Slice { context, series } in self.slice.iter().chain(self.slices.as_slice()) {
            series.as_slice().iter().for_each(|one| one.estimate(context, &mut estimate));
        }
        estimate
    }

    /// What is still to come as above, series by series.
    pub fn usage(&self) -> impl Iterator<Item = (Labels, Estimate)> {
        self.slice.iter().chain(self.slices.as_slice()).flat_map(|Slice { context, series }| {
            series.as_slice().iter().map(|one| {
                let mut estimate = Estimate::default();
                one.estimate(context, &mut estimate);
                (context.dictionary.labels(&one.pairs), estimate)
            })
        })
    }

    /// Whether none is to come.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The same in reads of at most `series` each, for as many threads.
    pub fn split(self, series: usize) -> impl Iterator<Item = Self> {
        let released_at = self.released_at;
        let share = move |slice: Slice| {
            let Slice { context, series: mut left } = slice;
            std::iter::from_fn(move || {
                let some: Vec<Snapshot> = left.by_ref().take(series.max(1)).collect();
                let slice = Slice { context: Arc::clone(&context), series: some.into_iter() };
                (slice.series.len() > 0).then(|| Self::new(released_at, vec![slice]))
            })
        };
        self.slice.into_iter().chain(self.slices).flat_map(share)
    }

    /// Whether samples before the newest one of a series in the range may be left out.
    #[must_use]
    pub fn newest_only(self, newest_only: bool) -> Self {
        Self { newest_only, ..self }
    }

    fn new(released_at: u64, slices: Vec<Slice>) -> Self {
        let left = slices.iter().map(|slice| slice.series.len()).sum();
        let slices = slices.into_iter();
        Self { released_at, slices, slice: None, left, runs: Runs::default(), newest_only: false }
    }
}

impl Slice {
    /// Puts series in the order in which files hold them.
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
                    None => snapshot.chunks(context, &mut self.runs),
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
    /// Whether the reader is to be given a chunk.
    fn takes_chunk(&self, chunk: &Chunk) -> bool {
        let wanted = chunk.kind != Kind::Exemplar && chunk.overlaps(&self.range);
        wanted && !self.in_blocks.has(chunk.window(), chunk.last_index)
    }

    /// Whether the reader is to be given the chunk of a row.
    fn takes_row(&self, row: &Row) -> bool {
        let (Some(section), Some((kind, min, max))) =
            (self.files.section(row), self.files.span(row))
        else {
            return false;
        };
        let wanted = kind != Kind::Exemplar && self.range.start < max && min <= self.range.end;
        wanted && !self.in_blocks.has(section.window, section.index)
    }

    /// Whether the reader is to be given anything of a series.
    fn takes(&self, series: &Series) -> bool {
        buffer_overlaps(&series.open, &self.range)
            || buffer_overlaps(&series.late, &self.range)
            || series.sealed.iter().any(|row| self.takes_row(row))
            || series.unsealed().iter().any(|chunk| self.takes_chunk(chunk))
    }
}

impl Snapshot {
    fn estimate(&self, context: &Context, to: &mut Estimate) {
        to.series += 1;
        let mut add = |span: (i64, i64), samples: u32, bytes: usize| {
            to.add_spread(span, u64::from(samples), bytes as u64, context.range);
        };
        for row in self.sealed.iter().filter(|row| context.takes_row(row)) {
            if let Some((_, min, max)) = context.files.span(row) {
                add((min, max), row.count(), row.len() as usize);
            }
        }
        let chunks = self.chunks.iter().flat_map(|chunks| &**chunks);
        for chunk in chunks.filter(|chunk| context.takes_chunk(chunk)) {
            add((chunk.min, chunk.max), chunk.count, chunk.memory());
        }
        for buffer in [&self.open, &self.late].into_iter().flatten() {
            if let Some(span) = buffer.span() {
                let samples = u32::try_from(buffer.len()).unwrap_or(u32::MAX);
                add(span, samples, buffer.memory());
            }
        }
    }

    /// The newest sample of all, if it is an open float within the range.
    fn newest(&self, context: &Context) -> Option<EncodedChunk> {
        let open = self.open.as_ref().filter(|open| open.histograms().is_none())?;
        let is_newest = self.late.is_none() && open.span()?.1 <= context.range.end;
        is_newest.then(|| open.floats().last().into_chunk())?
    }

    fn chunks(&self, context: &Context, runs: &mut Runs) -> Result<Vec<EncodedChunk>> {
        let sealed = self.sealed.iter().filter(|row| context.takes_row(row));
        let unsealed = self.chunks.iter().flat_map(|chunks| &**chunks);
        let unsealed = unsealed.filter(|chunk| context.takes_chunk(chunk));
        let mut out = Vec::with_capacity(sealed.clone().count() + unsealed.clone().count() + 1);
        for chunk in sealed.filter_map(|row| context.files.chunk(row)).chain(unsealed.cloned()) {
            out.push(chunk.loaded(runs)?.into_encoded()?);
        }
        for buffer in [&self.open, &self.late].into_iter().flatten().flat_map(|b| b.split_windows())
        {
            out.extend(buffer.floats().clone().into_chunk());
            out.extend(buffer.histograms().and_then(EncodedChunk::from_histograms));
        }
        Ok(out)
    }
}

/// Takes a snapshot of the series that match, less what is in blocks of a
/// catalog version.
pub(crate) fn select(
    state: &RwLock<State>,
    tenant: &TenantId,
    matchers: &[Matcher],
    (range, version): (TimeRange, u64),
) -> HeadRead {
    let (references, mut released_at) = {
        let state = state.read();
        let tenant = state.tenants.get(tenant);
        let references = tenant.map(|t| t.index.select(matchers, |r| t.pairs(r)));
        (references.unwrap_or_default(), tenant.map_or(0, |t| t.released_at))
    };
    let mut slices = Vec::with_capacity(references.len().div_ceil(SLICE));
    for references in references.chunks(SLICE) {
        let state = state.read();
        // What left since is in a version that the new value tells of.
        let Some(of) = state.tenants.get(tenant) else { continue };
        released_at = released_at.max(of.released_at);
        let context = Context {
            range,
            in_blocks: state.windows.in_blocks(tenant, version),
            dictionary: of.index.dictionary().clone(),
            files: state.files.clone(),
        };
        let series = snapshots(of, references, &context);
        drop(state);
        slices.push(Slice::new(context, series));
    }
    HeadRead::new(released_at, slices)
}

fn snapshots(tenant: &Tenant, references: &[u64], context: &Context) -> Vec<Snapshot> {
    let shared = |buffer: &Option<Arc<Buffer>>| {
        buffer.clone().filter(|_| buffer_overlaps(buffer, &context.range))
    };
    let snapshot = |series: &Series| Snapshot {
        pairs: Arc::clone(&series.pairs),
        sealed: Arc::clone(&series.sealed),
        chunks: series.chunks.clone(),
        open: shared(&series.open),
        late: shared(&series.late),
    };
    let series = references.iter().filter_map(|reference| tenant.series.get(*reference));
    series.filter(|one| context.takes(one)).map(snapshot).collect()
}
