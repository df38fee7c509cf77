//! The protocol-independent interface to the PromQL engine of a remote cluster.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use varve_model::{Matcher, Series, TimeRange};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, Reservation};
use varve_promql::value::{InstantSample, QueryStats, QueryValue, Value};

use super::Dialect;
use crate::Origin;
use crate::client::Failure;

/// A standard query and the context in which it is sent.
#[derive(Clone, Copy)]
pub(crate) struct QueryCall<'a> {
    pub(crate) origin: &'a Origin,
    /// A query that returns an instant vector, and has no part.
    pub(crate) query: &'a Query,
    pub(crate) timeout: Duration,
    pub(crate) budget: &'a Arc<dyn MemoryBudget>,
}

/// The result of a standard query, which has only floats.
pub(crate) struct RemoteOutput {
    pub(crate) value: QueryValue,
    /// The rendered warnings and infos. Any that is not a PromQL annotation reports missing data.
    pub(crate) annotations: Vec<String>,
    /// The statistics, if they include the series and samples that were read.
    pub(crate) stats: Option<QueryStats>,
    pub(crate) reserved: Reservation,
}

/// The properties of the stored series on which a rewritten query relies.
pub(crate) struct Assumptions<'a> {
    /// The matchers and the time range of each selector. The engine must see all of their samples.
    pub(crate) reads: Vec<(Vec<Matcher>, TimeRange)>,
    /// The labels that no selected series may store.
    pub(crate) absent_labels: Vec<&'a str>,
}

impl Assumptions<'_> {
    /// Returns the time range that covers all reads.
    pub(crate) fn range(&self) -> Option<TimeRange> {
        let ranges = self.reads.iter().map(|(_, range)| *range);
        ranges.reduce(TimeRange::hull)
    }
}

/// The PromQL engine of a cluster. Calls fail with [`Failure::Unavailable`] only if the samples of
/// the cluster are unavailable too.
#[async_trait]
pub(crate) trait RemoteEngine: Send + Sync {
    /// Returns the properties of the dialect that no query reveals.
    async fn describe(&self, origin: &Origin) -> Result<Dialect, Failure>;

    /// Evaluates a query over raw samples, or over the resolutions that the query allows.
    async fn query(&self, call: QueryCall<'_>) -> Result<RemoteOutput, Failure>;

    /// Fails unless the assumptions of `call` hold.
    async fn check(
        &self,
        call: QueryCall<'_>,
        assumptions: &Assumptions<'_>,
    ) -> Result<(), Failure>;
}

/// Returns the failure after which a part is evaluated from samples.
pub(crate) fn declined(cause: impl ToString) -> Failure {
    Failure::Unsupported(cause.to_string())
}

/// Converts the series that a cluster returned for `query` to its result. Fails if a sample is not
/// at a step of the query.
pub(crate) fn result_value(query: &Query, mut series: Vec<Series>) -> Result<QueryValue, Failure> {
    let is_step = |time: &i64| {
        (query.start_ms..=query.end_ms).contains(time)
            && (time - query.start_ms) % query.step_ms.max(1) == 0
    };
    for one in &mut series {
        let times = &one.floats.times;
        if times.is_empty() || !times.iter().all(is_step) || !times.is_sorted_by(|a, b| a < b) {
            return Err(declined(format!("the samples of {} do not match the steps", one.labels)));
        }
        // The engine gives some NaN payloads a special meaning.
        one.floats.values.iter_mut().filter(|v| v.is_nan()).for_each(|v| *v = f64::NAN);
    }
    if query.step_ms > 0 {
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        return Ok(QueryValue::Matrix(series));
    }
    let sample = |Series { labels, floats, .. }| InstantSample {
        labels,
        time_ms: query.start_ms,
        value: Value::Float(floats.values[0]),
    };
    Ok(QueryValue::Vector(series.into_iter().map(sample).collect()))
}
