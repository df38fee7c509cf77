//! Sources that may have the same series: clusters with one value of the label, such as
//! a Prometheus beside the Varve that it writes to, or the two servers of an HA pair.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::Needs;
use varve_model::{Error, LabelMap, Series, TimeRange};
use varve_promql::source::{
    Decoded, Estimate, MemoryBudget, Reservation, Rollups, SelectRequest, Selection, SeriesBatch,
    SeriesSource,
};

use crate::servers::{of_servers, range_to_read};

/// Their series, of which each comes once: by the rule for HA pairs, as they may have been
/// scraped at different moments.
pub(crate) struct Overlapping(Vec<Arc<dyn SeriesSource>>);

impl Overlapping {
    pub(crate) fn new(sources: Vec<Arc<dyn SeriesSource>>) -> Self {
        Self(sources)
    }
}

impl SeriesSource for Overlapping {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        // Where raw samples have expired, those that rollups keep stand beside others'.
        let needs = Needs { samples: true, ..Needs::default() };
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
            Ok(SeriesBatch::later(move || join(all, range, &budget)))
        };
        stream::once(join).boxed()
    }

    /// At most so many: what several have is counted as often.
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

/// Makes one series of what several sources have of it.
fn join(
    sources: Vec<Vec<SeriesBatch>>,
    range: TimeRange,
    budget: &Arc<dyn MemoryBudget>,
) -> Result<Decoded, Error> {
    let (mut parts, mut charges) = (LabelMap::<Vec<(u16, Series)>>::default(), Vec::new());
    for (number, batches) in (1..).zip(sources) {
        for batch in batches {
            let Decoded { series, reserved, .. } = batch.decode()?;
            charges.push(reserved);
            for one in series {
                parts.entry(one.labels.clone()).or_default().push((number, one));
            }
        }
    }
    // What is joined takes as much again, until the parts are gone.
    let reserved = Reservation::new(budget, charges.iter().map(Reservation::bytes).sum())?;
    let series = parts.into_iter().map(|(labels, parts)| of_servers(labels, parts, range));
    let series = series.filter(|series| !series.is_empty()).collect();
    Ok(Decoded { series, windows: Vec::new(), reserved })
}
