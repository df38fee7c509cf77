//! The samples of a member, read from the stores that serve each period.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::Windows;
use varve_model::{Column, Error, Labels, Series, TimeRange, TimeRanges};
use varve_promql::source::{
    DecodedBatch, Estimate, MemoryBudget, Ranges, Reservation, SelectRequest, Selection,
    SeriesBatch, SeriesSource,
};

use super::Timeline;
use crate::overlapping::OverlappingSources;

/// The series of several stores, with the samples of each store in its own periods.
pub(crate) struct BoundedSource {
    timeline: Arc<Timeline>,
    stores: Vec<Arc<dyn SeriesSource>>,
}

impl BoundedSource {
    /// Creates the source. `stores` has one entry for each store of `timeline`.
    pub(crate) fn new(timeline: &Arc<Timeline>, stores: Vec<Arc<dyn SeriesSource>>) -> Self {
        Self { timeline: Arc::clone(timeline), stores }
    }

    /// Returns the source and the selection for each period that `selection` overlaps.
    fn reads(&self, selection: &Selection) -> Vec<(Arc<dyn SeriesSource>, Selection)> {
        let read = |(range, stores): (TimeRange, &[usize])| {
            let mut stores: Vec<_> =
                stores.iter().map(|at| Arc::clone(&self.stores[*at])).collect();
            let source: Arc<dyn SeriesSource> = match stores.len() {
                0 | 1 => stores.pop()?,
                _ => Arc::new(OverlappingSources::new(stores)),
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
        let (all, budget) = (reads.into_iter().map(read).collect::<Vec<_>>(), request.budget);
        let batch = async move {
            let all = try_join_all(all).await?;
            Ok(SeriesBatch::lazy(move || concatenate(all, &budget)))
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

/// Joins the samples that each series has in consecutive periods.
fn concatenate(
    periods: Vec<(TimeRange, Vec<SeriesBatch>)>,
    budget: &Arc<dyn MemoryBudget>,
) -> Result<DecodedBatch, Error> {
    let mut all: BTreeMap<Labels, (Series, Windows)> = BTreeMap::new();
    let mut reserved = Reservation::new(budget, 0)?;
    for (period, batches) in periods {
        let times = TimeRanges::from(period);
        for batch in batches {
            let DecodedBatch { series, windows, reserved: _batch_guard } = batch.decode()?;
            let mut windows = windows.into_iter();
            for one in series {
                let mut own = windows.next().unwrap_or_default();
                let is_inside =
                    |window: &&TimeRange| period.start <= window.start && window.end <= period.end;
                let inside = own.ranges.iter().filter(is_inside).copied().collect();
                own.keep(&inside);
                reserved.grow(one.memory() + own.memory())?;
                let (series, windows) = all.entry(one.labels).or_default();
                series.floats = std::mem::take(&mut series.floats).merge(one.floats.within(&times));
                series.histograms =
                    std::mem::take(&mut series.histograms).merge(one.histograms.within(&times));
                *windows = Windows::join([std::mem::take(windows), own]);
            }
        }
    }
    let all =
        all.into_iter().filter(|(_, (series, windows))| !series.is_empty() || !windows.is_empty());
    let (series, windows) =
        all.map(|(labels, (one, windows))| (Series { labels, ..one }, windows)).unzip();
    Ok(DecodedBatch { series, windows, reserved })
}
