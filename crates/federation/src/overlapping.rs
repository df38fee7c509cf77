//! Merges clusters that have the same label value and may therefore contain the same series.
//!
//! Examples are a Prometheus server and the Varve cluster that it writes to, or the two servers of
//! an HA pair.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::Error;
use varve_model::rollup::Copies;
use varve_promql::source::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};

use crate::Request;
use crate::copies::{SeriesCopies, replicated_selection};

/// The union of overlapping sources. Series are deduplicated as for HA pairs, because the sources
/// may have scraped them at different times.
pub(crate) struct OverlappingSources {
    pub(crate) request: Arc<Request>,
    pub(crate) sources: Vec<Arc<dyn SeriesSource>>,
}

impl SeriesSource for OverlappingSources {
    fn select(&self, select: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let (range, selection) = (select.selection.range, replicated_selection(&select.selection));
        let read = |source: &Arc<dyn SeriesSource>| {
            let select = select.rewritten(selection.clone(), |other| [replicated_selection(other)]);
            source.select(select).try_collect::<Vec<SeriesBatch>>()
        };
        let all = try_join_all(self.sources.iter().map(read));
        let (request, budget) = (Arc::clone(&self.request), select.budget);
        let merged = async move {
            let all = all.await?;
            Ok(SeriesBatch::lazy(move || {
                let mut copies = SeriesCopies::new(&budget)?;
                all.into_iter().try_for_each(|batches| copies.add(batches, |_| {}))?;
                Ok(copies.merge(&request, range, Copies::Replicated))
            }))
        };
        stream::once(merged).boxed()
    }

    /// Returns an upper bound for the number of series. A series in several sources is counted once
    /// per source.
    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let all: Vec<_> =
            self.sources.iter().map(|source| source.count(selection.clone())).collect();
        async move { Ok(try_join_all(all).await?.into_iter().sum()) }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        let all: Vec<_> =
            self.sources.iter().map(|source| source.estimate(selection.clone())).collect();
        async move {
            Ok(try_join_all(all).await?.into_iter().fold(Estimate::default(), Estimate::and))
        }
        .boxed()
    }
}
