//! Reads the series of a cut in order to build a block. Series are returned in the order in which
//! blocks store them (*block order*), each with its chunks merged.
//!
//! The references of the cut's series are collected and sorted once. Chunks are then fetched from
//! the head for a limited number of series at a time, so shipping needs little memory. A cut's
//! contents do not change until the cut is released (dropped from the head), which happens only
//! after it is shipped.

use std::sync::Arc;

use varve_block::{BlockError, merge};
use varve_model::{Exemplar, FloatSamples, HistogramSamples, Labels, TenantId, TimeRange};

use crate::chunk::Chunk;
use crate::kind::Kind;
use crate::series::Series;
use crate::state::State;
use crate::task::Shared;
use crate::tenant::Tenant;
use crate::{Cut, HeadError, Result, exemplars};

/// Number of series fetched from the head's state at a time.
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
/// Iteration performs blocking I/O, because it reads sealed files one series at a time.
pub struct CutRead {
    shared: Arc<Shared>,
    cut: Cut,
    tenant: TenantId,
    /// References of the series not yet fetched, in block order.
    references: std::vec::IntoIter<u64>,
    slice: std::vec::IntoIter<(Labels, Vec<Chunk>)>,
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
        let sealed = series.sealed.iter().filter_map(|row| state.files.section(row));
        sealed.into_iter().any(|s| self.contains(s.window, s.index))
            || series.unsealed().iter().any(|c| self.contains(c.window(), c.last_index))
    }
}

impl CutRead {
    pub(crate) fn new(shared: Arc<Shared>, cut: Cut, tenant: TenantId) -> Result<Self> {
        let references = shared.state.read().cut_references(&cut, &tenant)?.into_iter();
        Ok(Self { shared, cut, tenant, references, slice: Vec::new().into_iter() })
    }

    fn refill(&mut self) -> Result<()> {
        let references: Vec<u64> = self.references.by_ref().take(SLICE).collect();
        let state = self.shared.state.read();
        let bounds = state.bounds(&self.cut).ok_or_else(|| self.cut.not_found())?;
        let Some(tenant) = state.tenants.get(&self.tenant) else {
            return Err(self.cut.not_found());
        };
        let of_cut = |c: &Chunk| bounds.contains(c.window(), c.last_index);
        let series = references.into_iter().filter_map(|r| tenant.series.get(r));
        let fetched = series.map(|s| {
            let labels = tenant.index.dictionary().labels(&s.pairs);
            (labels, s.closed(&state.files).filter(of_cut).collect())
        });
        self.slice = fetched.collect::<Vec<_>>().into_iter();
        Ok(())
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
        let (labels, chunks) = self.slice.next()?;
        Some(merge_cut(labels, &chunks, self.cut.window_end))
    }
}

fn merge_cut(labels: Labels, chunks: &[Chunk], window_end: i64) -> Result<CutSeries> {
    let mut encoded = Vec::new();
    let mut exemplars = Vec::new();
    for chunk in chunks {
        match chunk.kind {
            Kind::Exemplar => exemplars.extend(chunk.decode_exemplars(|| labels.clone())?),
            Kind::Float | Kind::Histogram => encoded.push(chunk.clone().into_encoded()?),
        }
    }
    let samples = |source: BlockError| HeadError::Samples { labels: labels.clone(), source };
    let (floats, histograms) =
        merge::merge_chunks(&encoded, TimeRange::window(window_end)).map_err(samples)?;
    exemplars::sort(&mut exemplars);
    Ok(CutSeries { labels, floats, histograms, exemplars })
}

impl Cut {
    /// Returns the error for a cut that does not exist.
    fn not_found(&self) -> HeadError {
        HeadError::NoCut { window_end: self.window_end, number: self.number }
    }
}

impl State {
    pub(crate) fn cut_tenants(&self, cut: &Cut) -> Vec<TenantId> {
        let Some(bounds) = self.bounds(cut) else { return Vec::new() };
        let holds = |t: &Tenant| t.series.values().any(|s| bounds.contains_any(self, s));
        self.tenants.iter().filter(|(_, t)| holds(t)).map(|(id, _)| id.clone()).collect()
    }

    /// Returns the references of a tenant's series in a cut, in block order.
    fn cut_references(&self, cut: &Cut, tenant: &TenantId) -> Result<Vec<u64>> {
        let bounds = self.bounds(cut).ok_or_else(|| cut.not_found())?;
        let Some(tenant) = self.tenants.get(tenant) else { return Ok(Vec::new()) };
        let ranks = tenant.index.ranks();
        let series = tenant.series.values().filter(|s| bounds.contains_any(self, s));
        let mut keys: Vec<(Box<[u32]>, u64)> =
            series.map(|s| (ranks.key(&s.pairs), s.reference)).collect();
        keys.sort_unstable();
        Ok(keys.into_iter().map(|(_, reference)| reference).collect())
    }

    /// Returns the bounds of a cut, or `None` if it does not exist or has been released.
    fn bounds(&self, cut: &Cut) -> Option<CutBounds> {
        let cuts = &self.windows.by_end.get(&cut.window_end)?.cuts;
        let at = cuts.iter().position(|c| c.number == cut.number && !c.released)?;
        let after = at.checked_sub(1).map_or(0, |before| cuts[before].index);
        Some(CutBounds { window_end: cut.window_end, after, before: cuts[at].index })
    }
}
