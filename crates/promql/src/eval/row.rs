//! Rows and batches, the data passed between operators. A row is one series with one cell per
//! evaluation step. Each cell holds a float, a histogram or no sample.
//!
//! An empty cell holds Prometheus' stale marker, which is a special NaN. The marker can never be a
//! real value, because selectors remove stale samples and arithmetic only produces quiet NaNs.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use fearless_simd::{Level, dispatch};
use smallvec::SmallVec;
use varve_model::{Error, Histogram, Labels, Series, is_stale, stale_nan};

use super::context::MemoryGuard;
use crate::codec::{Codec, decode_steps, encode_steps, malformed};
use crate::plan::Grid;
use crate::source::SeriesLabels;

/// Number of empty cells that are skipped at once, with SIMD instructions.
const SKIPPED_CELLS: usize = 32;
/// Number of cells from which choosing SIMD instructions at run time pays.
const MIN_VECTORIZED_CELLS: usize = 8;

/// The float values of a series, one per step.
pub(crate) type Floats = SmallVec<f64, 4>;

/// The histogram values of a series, one per step.
pub(crate) type Histograms = Box<[Option<Arc<Histogram>>]>;

/// Returns the special NaN that marks a step without a float sample.
pub(crate) fn absent() -> f64 {
    stale_nan()
}

/// Returns whether `v` is the marker for a step without a float sample.
pub(crate) fn is_absent(v: f64) -> bool {
    is_stale(v)
}

/// Runs a loop over `cells` cells with the widest SIMD instructions of the CPU. `work` must be
/// `#[inline(always)]`.
#[inline(always)]
pub(crate) fn vectorized<R>(cells: usize, work: impl FnOnce() -> R) -> R {
    static LEVEL: LazyLock<Level> = LazyLock::new(Level::new);
    if cells < MIN_VECTORIZED_CELLS { work() } else { dispatch!(*LEVEL, _ => work()) }
}

/// The samples of one series at all evaluation steps.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) labels: SeriesLabels,
    /// The labels of the stored series that the row was derived from. Only set in shards.
    pub(crate) origin: Option<SeriesLabels>,
    /// Whether the metric name is to be dropped at the end of the query.
    pub(crate) drop_name: bool,
    /// The float at each step. A step with a histogram or without a sample holds the `absent`
    /// marker.
    pub(crate) floats: Floats,
    /// The histogram at each step, if any. Only allocated once the row has a histogram.
    pub(crate) histograms: Option<Histograms>,
}

/// The sample of one series at one step, if any.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cell<'a> {
    Absent,
    Float(f64),
    Histogram(&'a Arc<Histogram>),
}

impl Row {
    /// Creates a row without samples.
    #[inline]
    pub(crate) fn empty(labels: impl Into<SeriesLabels>, steps: usize) -> Self {
        let floats = smallvec::from_elem(absent(), steps);
        Self { labels: labels.into(), origin: None, drop_name: false, floats, histograms: None }
    }

    /// Creates a row from the samples of a series that are at the steps of `grid`.
    pub(crate) fn of_series(grid: &Grid, series: Series) -> Self {
        let Series { labels, floats, histograms } = series;
        let mut row = Self::empty(labels, grid.steps);
        let step = |time: i64| {
            let step = usize::try_from(time.saturating_sub(grid.start) / grid.step).ok()?;
            (step < grid.steps && grid.time(step) == time).then_some(step)
        };
        for (time, value) in floats.times.iter().zip(&floats.values) {
            if let Some(step) = step(*time) {
                row.floats[step] = *value;
            }
        }
        for (time, value) in histograms.times.iter().zip(histograms.values) {
            if let Some(step) = step(*time) {
                row.set_histogram(step, value);
            }
        }
        row
    }

    /// Returns the labels of the stored series if they are known, or else the row's own labels.
    pub(crate) fn origin(&self) -> &SeriesLabels {
        self.origin.as_ref().unwrap_or(&self.labels)
    }

    /// Appends the encoding of the row to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        Codec::encode(&*self.labels, out);
        self.origin.as_deref().cloned().encode(out);
        self.drop_name.encode(out);
        encode_steps(&self.floats, out);
        let histograms = self.histograms.as_deref().unwrap_or_default();
        histograms.iter().flatten().count().encode(out);
        for (step, h) in histograms.iter().enumerate() {
            if let Some(h) = h {
                step.encode(out);
                Histogram::encode(h, out);
            }
        }
    }

    /// Decodes a row with the given number of steps.
    pub(crate) fn decode(input: &mut &[u8], steps: usize) -> Result<Self, Error> {
        let mut row = Self::empty(Labels::decode(input)?, steps);
        let (origin, drop_name) = <(Option<Labels>, bool)>::decode(input)?;
        (row.origin, row.drop_name) = (origin.map(SeriesLabels::from), drop_name);
        decode_steps(input, &mut row.floats)?;
        for _ in 0..usize::decode(input)? {
            let (step, h) = <(usize, Histogram)>::decode(input)?;
            if step >= steps {
                return Err(malformed());
            }
            row.set_histogram(step, Arc::new(h));
        }
        Ok(row)
    }

    /// Returns the sample at a step.
    pub(crate) fn cell(&self, step: usize) -> Cell<'_> {
        let v = self.floats[step];
        if !is_absent(v) {
            return Cell::Float(v);
        }
        match self.histograms.as_ref().and_then(|h| h[step].as_ref()) {
            Some(h) => Cell::Histogram(h),
            None => Cell::Absent,
        }
    }

    /// Returns whether there is a sample at a step.
    pub(crate) fn has(&self, step: usize) -> bool {
        !is_absent(self.floats[step]) || self.has_histogram(step)
    }

    /// Returns whether there is a histogram at a step.
    pub(crate) fn has_histogram(&self, step: usize) -> bool {
        self.histograms.as_ref().is_some_and(|h| h[step].is_some())
    }

    /// Returns whether there is a histogram at any step.
    pub(crate) fn has_histograms(&self) -> bool {
        self.histograms.as_ref().is_some_and(|h| h.iter().any(Option::is_some))
    }

    /// Sets the histogram at a step. The float cell of that step must be empty.
    pub(crate) fn set_histogram(&mut self, step: usize, h: Arc<Histogram>) {
        let steps = self.floats.len();
        self.histograms.get_or_insert_with(|| vec![None; steps].into_boxed_slice())[step] = Some(h);
    }

    /// Sets the sample at a step. Does nothing for [`Cell::Absent`].
    pub(crate) fn set(&mut self, step: usize, cell: Cell<'_>) {
        match cell {
            Cell::Absent => {}
            Cell::Float(v) => self.floats[step] = v,
            Cell::Histogram(h) => self.set_histogram(step, Arc::clone(h)),
        }
    }

    /// Removes the sample at a step.
    pub(crate) fn clear(&mut self, step: usize) {
        self.floats[step] = absent();
        if let Some(h) = &mut self.histograms {
            h[step] = None;
        }
    }

    /// Returns the steps from the first float to the last float.
    #[inline]
    pub(crate) fn float_steps(&self) -> Range<usize> {
        match self.floats.first().zip(self.floats.last()) {
            Some((first, last)) if !is_absent(*first) && !is_absent(*last) => 0..self.floats.len(),
            _ => self.search_float_steps(),
        }
    }

    fn search_float_steps(&self) -> Range<usize> {
        // The first comparison ends the search in a row that has a float at this end.
        let is_empty = |cells: &&[f64; SKIPPED_CELLS]| {
            let differences = cells.iter().map(|v| v.to_bits() ^ absent().to_bits());
            is_absent(cells[0]) && differences.fold(0, |all, bits| all | bits) == 0
        };
        let cells = &self.floats[..];
        let start = SKIPPED_CELLS * cells.as_chunks().0.iter().take_while(is_empty).count();
        let Some(first) = cells[start..].iter().position(|v| !is_absent(*v)) else { return 0..0 };
        let end = cells.len()
            - SKIPPED_CELLS * cells.as_rchunks().1.iter().rev().take_while(is_empty).count();
        start + first..cells[..end].iter().rposition(|v| !is_absent(*v)).map_or(0, |last| last + 1)
    }

    /// Returns whether the row has no samples.
    pub(crate) fn is_empty(&self) -> bool {
        self.float_steps().is_empty()
            && self.histograms.as_ref().is_none_or(|h| h.iter().all(Option::is_none))
    }

    /// Returns the number of samples. A histogram counts as several, depending on its size.
    pub(crate) fn samples(&self) -> u64 {
        let cells = &self.floats[..];
        let floats = vectorized(
            cells.len(),
            #[inline(always)]
            || {
                let mut count = 0;
                for v in cells {
                    count += usize::from(!is_absent(*v));
                }
                count
            },
        );
        let histograms: usize =
            self.histograms.iter().flat_map(|h| h.iter().flatten()).map(|h| h.memory() / 16).sum();
        (floats + histograms) as u64
    }

    /// Returns the memory used by the row, in bytes.
    ///
    /// Labels are included even though they are often shared. A histogram shared by consecutive
    /// steps is counted once.
    pub(crate) fn memory(&self) -> usize {
        let floats = if self.floats.spilled() { self.floats.capacity() * 8 } else { 0 };
        let mut histograms = 0;
        let mut before: Option<&Arc<Histogram>> = None;
        for h in self.histograms.iter().flat_map(|h| h.iter()) {
            histograms += 8;
            if let Some(h) = h.as_ref().filter(|h| !before.is_some_and(|b| Arc::ptr_eq(b, h))) {
                histograms += h.memory();
                before = Some(h);
            }
        }
        let origin = self.origin.as_ref().map_or(0, SeriesLabels::memory);
        size_of::<Self>() + self.labels.memory() + origin + floats + histograms
    }
}

/// A batch of rows and the guard that accounts for its memory.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) rows: Vec<Row>,
    pub(crate) guard: MemoryGuard,
}
