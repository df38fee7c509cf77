//! A source that verifies that its series lack certain labels.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use varve_model::Error;

use super::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};

/// A source whose selects fail with `RejectedLabel` if a series may have one of `names`.
pub(crate) struct WithoutLabels {
    pub(crate) source: Arc<dyn SeriesSource>,
    pub(crate) names: Arc<[String]>,
}

impl SeriesSource for WithoutLabels {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let names = Arc::clone(&self.names);
        self.source.select(request).map(move |batch| batch?.reject_labels(&names)).boxed()
    }

    fn prefetch(&self, request: SelectRequest) {
        self.source.prefetch(request);
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        self.source.count(selection)
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.source.estimate(selection)
    }
}
