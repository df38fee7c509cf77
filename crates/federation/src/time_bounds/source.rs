//! The samples of a member, read from the stores that serve each period.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::{Copies, Rollup};
use varve_model::{Error, TimeRange, TimeRanges};
use varve_promql::source::{Estimate, Ranges, SelectRequest, Selection, SeriesBatch, SeriesSource};

use super::Timeline;
use crate::Request;
use crate::copies::SeriesCopies;
use crate::overlapping::OverlappingSources;

/// The series of several stores, with the samples of each store in its own periods.
pub(crate) struct BoundedSource {
    pub(crate) request: Arc<Request>,
    pub(crate) timeline: Arc<Timeline>,
    /// One entry for each store of `timeline`.
    pub(crate) stores: Vec<Arc<dyn SeriesSource>>,
}

impl BoundedSource {
    /// Returns the source and the selection for each period that `selection` overlaps.
    fn reads(&self, selection: &Selection) -> Vec<(Arc<dyn SeriesSource>, Selection)> {
        let read = |(stores, selection)| Some((self.source(stores)?, selection));
        self.periods(selection).into_iter().filter_map(read).collect()
    }

    /// Returns the source and the request for each period that `request` overlaps.
    fn requests(&self, request: &SelectRequest) -> Vec<(Arc<dyn SeriesSource>, SelectRequest)> {
        let inner = |(stores, selection): (&[usize], Selection)| {
            let in_stores = |other: &Selection| {
                let periods = self.periods(other).into_iter();
                periods.filter_map(|(own, selection)| (own == stores).then_some(selection))
            };
            Some((self.source(stores)?, request.rewritten(selection, in_stores)))
        };
        self.periods(&request.selection).into_iter().filter_map(inner).collect()
    }

    /// Returns the source for the stores with the given indexes, if there are any.
    fn source(&self, stores: &[usize]) -> Option<Arc<dyn SeriesSource>> {
        let mut sources: Vec<_> = stores.iter().map(|at| Arc::clone(&self.stores[*at])).collect();
        match sources.len() {
            0 | 1 => sources.pop(),
            _ => Some(Arc::new(OverlappingSources { request: Arc::clone(&self.request), sources })),
        }
    }

    /// Returns the stores and the selection for each period that `selection` overlaps.
    fn periods(&self, selection: &Selection) -> Vec<(&[usize], Selection)> {
        let read = |range: TimeRange| {
            // A rollup window that contains a bound would include the samples of both periods.
            let mut rollups = selection.rollups.clone();
            let edges = [(range.start, selection.range.start), (range.end, selection.range.end)];
            let bounds = edges.into_iter().filter(|(own, whole)| own != whole);
            rollups.ranges.extend(bounds.map(|(end, _)| Ranges {
                end,
                count: 1,
                ..Ranges::default()
            }));
            // The kept samples show whether a window has samples beyond the bound.
            rollups.needs.samples |= range != selection.range;
            Selection { range, rollups, ..selection.clone() }
        };
        self.timeline
            .periods(selection.range)
            .map(|(range, stores)| (stores, read(range)))
            .collect()
    }
}

impl SeriesSource for BoundedSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let (reads, whole) = (self.requests(&request), request.selection.range);
        if let [(source, inner)] = &reads[..]
            && inner.selection.range == whole
        {
            return source.select(inner.clone());
        }
        let read = |(source, inner): (Arc<dyn SeriesSource>, SelectRequest)| {
            // Rollup windows may extend beyond the selection, but not beyond a bound.
            let TimeRange { start, end } = inner.selection.range;
            let start = if start == whole.start { i64::MIN } else { start };
            let period = TimeRange::new(start, if end == whole.end { i64::MAX } else { end });
            let batches = source.select(inner);
            async move { Ok::<_, Error>((period, batches.try_collect().await?)) }
        };
        let all = try_join_all(reads.into_iter().map(read).collect::<Vec<_>>());
        let (own, budget) = (Arc::clone(&self.request), request.budget);
        let batch = async move {
            let all = all.await?;
            Ok(SeriesBatch::lazy(move || {
                let mut copies = SeriesCopies::new(&budget)?;
                for (period, batches) in all {
                    copies.add(batches, |series| limit_to(series, period, &own))?;
                }
                Ok(copies.merge(&own, whole, Copies::Distinct))
            }))
        };
        stream::once(batch).boxed()
    }

    fn prefetch(&self, request: SelectRequest) {
        for (source, inner) in self.requests(&request) {
            source.prefetch(inner);
        }
    }

    /// Returns an upper bound, because a series is counted once for each period.
    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let all = self.reads(&selection).into_iter().map(|(source, one)| source.count(one));
        let all = try_join_all(all.collect::<Vec<_>>());
        async move { Ok(all.await?.into_iter().sum()) }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        let all = self.reads(&selection).into_iter().map(|(source, one)| source.estimate(one));
        let all = try_join_all(all.collect::<Vec<_>>());
        async move { Ok(all.await?.into_iter().fold(Estimate::default(), Estimate::and)) }.boxed()
    }
}

/// Removes the samples outside `period`. A window that omits samples and has samples on both sides of a
/// bound stays whole, which makes the result an estimate.
fn limit_to(series: &mut Rollup, period: TimeRange, request: &Request) {
    let mut times = TimeRanges::from(period);
    for edge in [period.start, period.end] {
        let Some(window) = series.windows.containing(edge).filter(|at| at.end > edge) else {
            continue;
        };
        let extent = series.extent(window).filter(|extent| extent.overlaps(&period));
        let is_divided = extent.is_some_and(|at| at.start < edge && edge < at.end);
        times = match extent {
            None => times.without(&window.into()),
            Some(_) if is_divided && series.expand(window) => times,
            Some(_) => {
                if is_divided {
                    request.record_divided_window();
                }
                times.union(&window.into())
            }
        };
    }
    series.keep(&times);
}
