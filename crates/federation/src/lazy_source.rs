//! A series source that is built when it is first read.

use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use varve_model::Error;
use varve_promql::source::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};

/// The source that a function returns. Most queries are pushed down and never read their source.
pub(crate) struct LazySource<F>(LazyLock<Arc<dyn SeriesSource>, F>);

impl<F: FnOnce() -> Arc<dyn SeriesSource>> LazySource<F> {
    pub(crate) fn new(build: F) -> Self {
        Self(LazyLock::new(build))
    }
}

impl<F: FnOnce() -> Arc<dyn SeriesSource> + Send + 'static> SeriesSource for LazySource<F> {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        self.0.select(request)
    }

    fn prefetch(&self, request: SelectRequest) {
        self.0.prefetch(request);
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        self.0.count(selection)
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.0.estimate(selection)
    }
}
