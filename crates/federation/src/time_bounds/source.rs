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
        let read = |(range, stores): (TimeRange, &[usize])| {
            let mut stores: Vec<_> =
                stores.iter().map(|at| Arc::clone(&self.stores[*at])).collect();
            let source: Arc<dyn SeriesSource> = match stores.len() {
                0 | 1 => stores.pop()?,
                _ => Arc::new(OverlappingSources {
                    request: Arc::clone(&self.request),
                    sources: stores,
                }),
            };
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
            Some((source, Selection { range, rollups, ..selection.clone() }))
        };
        self.timeline.periods(selection.range).filter_map(read).collect()
    }
}

impl SeriesSource for BoundedSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let (reads, whole) = (self.reads(&request.selection), request.selection.range);
        if let [(source, selection)] = &reads[..]
            && selection.range == whole
        {
            return source.select(request);
        }
        let read = |(source, selection): (Arc<dyn SeriesSource>, Selection)| {
            // Rollup windows may extend beyond the selection, but not beyond a bound.
            let TimeRange { start, end } = selection.range;
            let start = if start == whole.start { i64::MIN } else { start };
            let period = TimeRange::new(start, if end == whole.end { i64::MAX } else { end });
            let batches = source.select(SelectRequest { selection, ..request.clone() });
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
        for (source, selection) in self.reads(&request.selection) {
            source.prefetch(SelectRequest { selection, ..request.clone() });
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
