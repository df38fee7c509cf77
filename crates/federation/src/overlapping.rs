//! Merges clusters that have the same label value and may therefore contain the same series.
//!
//! Examples are a Prometheus server and the Varve cluster that it writes to, or the two servers of
//! an HA pair.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::RollupNeeds;
use varve_model::{Error, LabelMap, Series, TimeRange};
use varve_promql::source::{
    DecodedBatch, Estimate, MemoryBudget, Reservation, Rollups, SelectRequest, Selection,
    SeriesBatch, SeriesSource,
};

use crate::ha_dedup::{deduplicate, range_to_read};

/// The union of overlapping sources. Series are deduplicated as for HA pairs, because the sources
/// may have scraped them at different times.
pub(crate) struct OverlappingSources(Vec<Arc<dyn SeriesSource>>);

impl OverlappingSources {
    pub(crate) fn new(sources: Vec<Arc<dyn SeriesSource>>) -> Self {
        Self(sources)
    }
}

impl SeriesSource for OverlappingSources {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        // Request the raw samples that rollups keep. Where the other raw samples have expired, the
        // kept samples are merged with the other sources.
        let needs = RollupNeeds { samples: true, ..RollupNeeds::default() };
        let rollups = Rollups { needs, ..Rollups::default() };
        let range = request.selection.range;
        let selection =
            Selection::new(request.selection.matchers.clone(), range_to_read(range), rollups);
        let read = |source: &Arc<dyn SeriesSource>| {
            let request = SelectRequest { selection: selection.clone(), ..request.clone() };
            source.select(request).try_collect::<Vec<SeriesBatch>>()
        };
        let (all, budget) = (self.0.iter().map(read).collect::<Vec<_>>(), request.budget);
        let join = async move {
            let all = try_join_all(all).await?;
            Ok(SeriesBatch::lazy(move || join(all, range, &budget)))
        };
        stream::once(join).boxed()
    }

    /// Returns an upper bound for the number of series. A series in several sources is counted once
    /// per source.
    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let all: Vec<_> = self.0.iter().map(|source| source.count(selection.clone())).collect();
        async move { Ok(try_join_all(all).await?.into_iter().sum()) }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        let all: Vec<_> = self.0.iter().map(|source| source.estimate(selection.clone())).collect();
        async move {
            Ok(try_join_all(all).await?.into_iter().fold(Estimate::default(), Estimate::and))
        }
        .boxed()
    }
}

/// Merges each series across the sources.
fn join(
    sources: Vec<Vec<SeriesBatch>>,
    range: TimeRange,
    budget: &Arc<dyn MemoryBudget>,
) -> Result<DecodedBatch, Error> {
    let (mut parts, mut charges) = (LabelMap::<Vec<(u16, Series)>>::default(), Vec::new());
    for (number, batches) in (1..).zip(sources) {
        for batch in batches {
            let DecodedBatch { series, reserved, .. } = batch.decode()?;
            charges.push(reserved);
            for one in series {
                parts.entry(one.labels.clone()).or_default().push((number, one));
            }
        }
    }
    // Reserve the same amount of memory again, because the merged series coexist with their parts
    // until the parts are dropped.
    let reserved = Reservation::new(budget, charges.iter().map(Reservation::bytes).sum())?;
    let series = parts.into_iter().map(|(labels, parts)| deduplicate(labels, parts, range));
    let series = series.filter(|series| !series.is_empty()).collect();
    Ok(DecodedBatch { series, windows: Vec::new(), reserved })
}
