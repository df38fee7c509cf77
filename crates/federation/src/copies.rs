//! Merges the copies of each series that several stores have returned, including their rollup windows.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::rollup::{Copies, Rollup, RollupNeeds};
use varve_model::{Column, Error, Labels, Series, TimeRange, TimeRanges};
use varve_promql::source::{
    DecodedBatch, MemoryBudget, Reservation, Rollups, Selection, SeriesBatch,
};

use crate::Request;
use crate::ha_dedup::{deduplicate, range_to_read};

/// Returns the selection with which to read stores that may have the same samples. Deduplication needs
/// raw samples, so rollups are read only where raw samples have expired.
pub(crate) fn replicated_selection(selection: &Selection) -> Selection {
    let needs = RollupNeeds { samples: true, ..selection.rollups.needs };
    let rollups = Rollups { needs, ..Rollups::default() };
    Selection::new(Arc::clone(&selection.matchers), range_to_read(selection.range), rollups)
}

/// Keeps only the raw samples in `range`, and the whole windows that overlap `range`.
pub(crate) fn trim(series: &mut Rollup, range: TimeRange) {
    let windows = || series.windows.ranges.iter().copied();
    let raw = TimeRanges::from(range).without(&windows().collect());
    series.keep(&raw.union(&windows().filter(|window| window.overlaps(&range)).collect()));
}

/// The copies of each series, in the order of their stores. A window must have its kept samples.
pub(crate) struct SeriesCopies {
    pub(crate) all: BTreeMap<Labels, Vec<Rollup>>,
    reserved: Reservation,
}

impl SeriesCopies {
    pub(crate) fn new(budget: &Arc<dyn MemoryBudget>) -> Result<Self, Error> {
        Ok(Self { all: BTreeMap::new(), reserved: Reservation::new(budget, 0)? })
    }

    /// Decodes the series of one store, and calls `prepare` with each of them.
    pub(crate) fn add(
        &mut self,
        batches: Vec<SeriesBatch>,
        mut prepare: impl FnMut(&mut Rollup),
    ) -> Result<(), Error> {
        for batch in batches {
            let DecodedBatch { series, windows, reserved: _batch_guard } = batch.decode()?;
            let mut windows = windows.into_iter();
            for one in series {
                let windows = windows.next().unwrap_or_default();
                self.reserved.grow(one.memory() + windows.memory())?;
                let mut copy = Rollup { floats: one.floats, histograms: one.histograms, windows };
                prepare(&mut copy);
                self.all.entry(one.labels).or_default().push(copy);
            }
        }
        Ok(())
    }

    /// Returns the merged series that have data in `range`. Replicated copies must have been read with
    /// [`replicated_selection`].
    pub(crate) fn merge(self, request: &Request, range: TimeRange, copies: Copies) -> DecodedBatch {
        let (mut series, mut windows) = (Vec::new(), Vec::new());
        for (labels, mut parts) in self.all {
            let mut merged = match parts.len() {
                1 => parts.remove(0),
                _ => merge(request, parts, range, copies),
            };
            if !merged.windows.is_empty() {
                trim(&mut merged, range);
            }
            if !merged.is_empty() {
                series.push(Series {
                    labels,
                    floats: merged.floats,
                    histograms: merged.histograms,
                });
                windows.push(merged.windows);
            }
        }
        DecodedBatch { series, windows, reserved: self.reserved }
    }
}

fn merge(request: &Request, mut parts: Vec<Rollup>, range: TimeRange, copies: Copies) -> Rollup {
    let raw = parts.iter_mut().map(Rollup::take_raw);
    let raw = raw.map(|Rollup { floats, histograms, .. }| Series {
        floats,
        histograms,
        ..Series::default()
    });
    let Series { floats, histograms, .. } = match copies {
        Copies::Replicated => deduplicate(Labels::default(), (1..).zip(raw).collect(), range),
        Copies::Distinct => raw.fold(Series::default(), |all, more| Series {
            floats: all.floats.merge(more.floats),
            histograms: all.histograms.merge(more.histograms),
            ..all
        }),
    };
    let mut merged = Rollup { floats, histograms, ..Rollup::default() };
    parts.retain(|part| !part.windows.is_empty());
    parts.sort_by_key(|part| (part.windows.is_imported, part.windows.resolution()));
    for mut part in parts {
        trim(&mut part, range);
        if !merged.overlay(part, copies) {
            request.record_divided_window();
        }
    }
    merged
}
