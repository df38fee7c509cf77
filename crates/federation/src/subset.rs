//! A source that is restricted to some of its series.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Error, Labels, Matcher, TimeRange};
use varve_promql::source::{
    Estimate, MemoryBudget, SelectRequest, Selection, SeriesBatch, SeriesSource,
};

use crate::lists::{Exemplars, FamilyMetadata, ListFuture, ListQuery, ListSource};
use crate::selector::narrow;

/// The series of a source that match one of several selectors.
pub(crate) struct Subset<S: ?Sized> {
    source: Arc<S>,
    parts: Arc<[Vec<Matcher>]>,
}

impl<S: ?Sized> Subset<S> {
    /// Restricts `source` to `parts`. No series may match more than one of these selectors.
    pub(crate) fn new(source: &Arc<S>, parts: &Arc<[Vec<Matcher>]>) -> Arc<Self> {
        Arc::new(Self { source: Arc::clone(source), parts: Arc::clone(parts) })
    }

    fn selections(&self, selection: &Selection) -> Vec<Selection> {
        self.parts.iter().map(|part| narrowed(selection, part)).collect()
    }

    fn selectors(&self, selectors: &[Vec<Matcher>]) -> Vec<Vec<Matcher>> {
        self.parts.iter().flat_map(|part| narrow(selectors, part)).collect()
    }
}

fn narrowed(selection: &Selection, part: &[Matcher]) -> Selection {
    let matchers = selection.matchers.iter().chain(part).cloned().collect();
    Selection { matchers, ..selection.clone() }
}

impl SeriesSource for Subset<dyn SeriesSource> {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let select = |part: &Vec<Matcher>| {
            let selection = narrowed(&request.selection, part);
            self.source.select(request.rewritten(selection, |other| [narrowed(other, part)]))
        };
        stream::select_all(self.parts.iter().map(select)).boxed()
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let parts = self.selections(&selection).into_iter();
        let all = try_join_all(parts.map(|part| self.source.count(part)).collect::<Vec<_>>());
        async move { Ok(all.await?.into_iter().sum()) }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        let parts = self.selections(&selection).into_iter();
        let all = try_join_all(parts.map(|part| self.source.estimate(part)).collect::<Vec<_>>());
        async move { Ok(all.await?.into_iter().fold(Estimate::default(), Estimate::and)) }.boxed()
    }
}

impl ListSource for Subset<dyn ListSource> {
    fn series(&self, query: ListQuery, budget: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        let selectors = self.selectors(&query.selectors);
        self.source.series(ListQuery { selectors, ..query }, budget)
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        let selectors = self.selectors(&query.selectors);
        self.source.strings(of, ListQuery { selectors, ..query }, budget)
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        self.source.exemplars(self.selectors(&selectors), range)
    }

    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        self.source.metadata(metric)
    }
}
