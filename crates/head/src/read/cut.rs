//! Reads the series of a cut in order to build a block. Series are returned in the order in which
//! blocks store them (*block order*), each with its chunks merged.
//!
//! The references of the cut's series are collected and sorted once. Chunks are then fetched from
//! the head for a limited number of series at a time, so shipping needs little memory. A cut's
//! contents do not change until the cut is released (dropped from the head), which happens only
//! after it is shipped.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::RwLock;
use varve_model::{Exemplar, FloatSamples, HistogramSamples, Labels, TenantId, TimeRange};

use crate::chunk::Chunk;
use crate::chunk::bulk_read::{self, MAX_PRELOAD_BYTES};
use crate::chunk::kind::Kind;
use crate::chunk::recode::Recoder;
use crate::index::dictionary::{Dictionary, Pairs};
use crate::index::ranks;
use crate::partition::task::Shared;
use crate::series::Series;
use crate::series::exemplars;
use crate::series::map::PAGES_PER_LOCK;
use crate::state::State;
use crate::{Cut, HeadError, Result};

/// Maximum number of series fetched from the head's state at a time.
const SLICE: usize = 1024;

/// One series of a cut, with samples merged, deduplicated and sorted by time.
#[derive(Clone, Debug, PartialEq)]
pub struct CutSeries {
    /// The series' label set.
    pub labels: Labels,
    /// Float samples.
    pub floats: FloatSamples,
    /// Native histogram samples.
    pub histograms: HistogramSamples,
    /// Exemplars, sorted by time.
    pub exemplars: Vec<Exemplar>,
}

/// An iterator over one tenant's series in a cut, in the order in which blocks store them.
/// Iteration performs blocking I/O, because it reads sealed files.
pub struct CutRead {
    shared: Arc<Shared>,
    cut: Cut,
    tenant: TenantId,
    /// References of the series not yet fetched, in block order.
    references: std::vec::IntoIter<u64>,
    /// The fetched series, each with its positions in `chunks`.
    slice: std::vec::IntoIter<(Pairs, Range<usize>)>,
    chunks: Vec<Chunk>,
    /// Resolves the pairs of `slice`. The labels of a whole slice could be very large.
    dictionary: Dictionary,
    recoder: Recoder,
}

/// The window and log index range that identify a cut's chunks.
#[derive(Clone, Copy)]
struct CutBounds {
    window_end: i64,
    /// Log index of the previous cut, or 0 if there is none.
    after: u64,
    /// Log index of this cut.
    before: u64,
}

impl CutBounds {
    fn contains(&self, window: i64, last_index: u64) -> bool {
        let of_cut = self.after <= last_index && last_index < self.before;
        of_cut && window == self.window_end
    }

    fn contains_any(&self, state: &State, series: &Series) -> bool {
        let sealed = series.record.rows().filter_map(|row| state.files.section(&row));
        let of_cut = |c: &Chunk| self.contains(c.window(), c.last_index);
        sealed.into_iter().any(|s| self.contains(s.window, s.index))
            || series.unsealed().iter().any(of_cut)
            || series.buffers_before(self.before).iter().any(of_cut)
    }
}

impl CutRead {
    pub(crate) fn new(shared: Arc<Shared>, cut: Cut, tenant: TenantId) -> Result<Self> {
        let references = cut.references(&shared.state, &tenant)?.into_iter();
        let (slice, chunks, dictionary, recoder) = Default::default();
        Ok(Self { shared, cut, tenant, references, slice, chunks, dictionary, recoder })
    }

    /// Fetches the next series from the head, and reads their sealed chunks.
    fn refill(&mut self) -> Result<()> {
        let state = self.shared.state.read();
        let bounds = state.bounds(&self.cut).ok_or_else(|| self.cut.not_found())?;
        let tenant = state.tenants.get(&self.tenant).ok_or_else(|| self.cut.not_found())?;
        let of_cut = |c: &Chunk| bounds.contains(c.window(), c.last_index);
        let (mut slice, mut bytes) = (Vec::new(), 0);
        self.chunks.clear();
        while slice.len() < SLICE && bytes < MAX_PRELOAD_BYTES {
            let Some(reference) = self.references.next() else { break };
            let Some(series) = tenant.series.get(reference) else { continue };
            let first = self.chunks.len();
            let chunks = series.closed(&state.files).chain(series.buffers_before(bounds.before));
            self.chunks.extend(chunks.filter(of_cut));
            bytes += self.chunks[first..].iter().map(Chunk::sealed_len).sum::<usize>();
            slice.push((series.record.pairs(), first..self.chunks.len()));
        }
        (self.slice, self.dictionary) = (slice.into_iter(), tenant.index.dictionary().clone());
        drop(state);
        bulk_read::preload(&mut self.chunks);
        Ok(())
    }

    fn decode(&mut self, pairs: &Pairs, chunks: Range<usize>) -> Result<CutSeries> {
        let (labels, chunks) = (self.dictionary.labels(pairs), &mut self.chunks[chunks]);
        let mut exemplars = Vec::new();
        for chunk in chunks.iter().filter(|chunk| chunk.kind == Kind::Exemplar) {
            exemplars.extend(chunk.decode_exemplars(|| labels.clone())?);
        }
        exemplars::sort(&mut exemplars);
        let window = TimeRange::window(self.cut.window_end);
        let (floats, histograms) = self.recoder.decode(chunks, window, || labels.clone())?;
        Ok(CutSeries { labels, floats, histograms, exemplars })
    }
}

impl Iterator for CutRead {
    type Item = Result<CutSeries>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.slice.len() == 0 {
            if self.references.len() == 0 {
                return None;
            }
            if let Err(error) = self.refill() {
                self.references = Vec::new().into_iter();
                return Some(Err(error));
            }
        }
        let (pairs, chunks) = self.slice.next()?;
        Some(self.decode(&pairs, chunks))
    }
}

impl Cut {
    /// Returns the error for a cut that does not exist.
    fn not_found(&self) -> HeadError {
        HeadError::NoCut { window_end: self.window_end, number: self.number }
    }

    /// Returns the sorted tenants that have samples or exemplars in the cut.
    pub(crate) fn tenants(&self, state: &RwLock<State>) -> Vec<TenantId> {
        let mut tenants: Vec<TenantId> = state.read().tenants.keys().cloned().collect();
        tenants.retain(|id| self.scan(state, id).map_while(Result::ok).any(|s| !s.is_empty()));
        tenants
    }

    /// Returns the references of a tenant's series in the cut, in block order.
    fn references(&self, state: &RwLock<State>, tenant: &TenantId) -> Result<Vec<u64>> {
        // The ranks stay valid without the lock, because the cut's series keep their pairs.
        let (ranks, count) = {
            let state = state.read();
            state.bounds(self).ok_or_else(|| self.not_found())?;
            let Some(tenant) = state.tenants.get(tenant) else { return Ok(Vec::new()) };
            (tenant.index.ranks(), tenant.series.len())
        };
        let mut series = Vec::with_capacity(count);
        for slice in self.scan(state, tenant) {
            series.extend(
                slice?.iter().map(|(reference, pairs)| (ranks.first_key(pairs), *reference)),
            );
        }
        ranks::sort(&mut series, |run, position| {
            for slice in run.chunks_mut(SLICE) {
                let state = state.read();
                let stored = state.tenants.get(tenant).map(|tenant| &tenant.series);
                for (key, reference) in slice {
                    let pairs =
                        stored.and_then(|all| all.get(*reference)).map(|s| s.record.pairs());
                    *key = ranks.key_at(&pairs.unwrap_or_default(), position);
                }
            }
        });
        Ok(series.iter().map(|(_, reference)| *reference).collect())
    }

    /// Returns the references and labels of a tenant's series in the cut. Each item takes the lock
    /// briefly.
    fn scan<'a>(
        &'a self,
        state: &'a RwLock<State>,
        tenant: &'a TenantId,
    ) -> impl Iterator<Item = Result<Vec<(u64, Pairs)>>> + 'a {
        let pages = state.read().tenants.get(tenant).map(|t| t.series.pages()).unwrap_or_default();
        (0..pages.len()).step_by(PAGES_PER_LOCK).map(move |first| {
            let pages = &pages[first..pages.len().min(first + PAGES_PER_LOCK)];
            let state = state.read();
            let bounds = state.bounds(self).ok_or_else(|| self.not_found())?;
            let series =
                state.tenants.get(tenant).into_iter().flat_map(|t| t.series.in_pages(pages));
            let series = series.filter(|series| bounds.contains_any(&state, series));
            Ok(series.map(|series| (series.reference, series.record.pairs())).collect())
        })
    }
}

impl State {
    /// Returns the bounds of a cut, or `None` if it does not exist or has been released.
    fn bounds(&self, cut: &Cut) -> Option<CutBounds> {
        let cuts = &self.windows.by_end.get(&cut.window_end)?.cuts;
        let at = cuts.iter().position(|c| c.number == cut.number && !c.released)?;
        let after = at.checked_sub(1).map_or(0, |before| cuts[before].index);
        Some(CutBounds { window_end: cut.window_end, after, before: cuts[at].index })
    }
}
