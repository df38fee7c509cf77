//! Queries and writes that Varve issues itself, for example during rule evaluation.

use prost::Message;
use varve_model::{Error, Labels, Metadata, Series, TenantId, stale_nan};
use varve_promql::parse::parse_expr;
use varve_promql::value::Value;
use varve_wire::prompb::RequestV2;
use varve_wire::remote_write::{Protocol, RawRequest};

use crate::{
    ClusterOptions, InstantQuery, Producer, Querier, Query, RefusalSummary, Stats, Writer,
};

/// A sample for [`write_samples`].
#[derive(Clone, Debug)]
pub struct OutputSample {
    /// The labels of the series.
    pub labels: Labels,
    /// The value, or `None` for a staleness marker.
    pub value: Option<Value>,
    /// The metadata to store for the metric.
    pub metadata: Option<Metadata>,
}

impl OutputSample {
    /// Creates a sample without metadata. A value of `None` is a staleness marker.
    pub fn new(labels: Labels, value: Option<Value>) -> Self {
        Self { labels, value, metadata: None }
    }
}

/// Builds an instant query at `time_ms` with the tenant's limits and default options.
///
/// `partial_response` allows a result that lacks unreachable federated clusters.
///
/// # Errors
/// Fails if `text` is not valid PromQL.
pub fn internal_query(
    querier: &dyn Querier,
    tenant: &TenantId,
    text: &str,
    time_ms: i64,
    partial_response: bool,
) -> Result<InstantQuery, Error> {
    let expr =
        parse_expr(text, &querier.parse_options()).map_err(|e| Error::invalid(e.to_string()))?;
    let query = Query {
        text: text.to_owned(),
        expr,
        timeout: None,
        lookback: None,
        start_timestamps: None,
        max_source_resolution: None,
        clusters: ClusterOptions { partial_response: Some(partial_response), replica_labels: None },
        limits: querier.query_limits(tenant),
        stats: Stats::None,
        analyze: false,
    };
    Ok(InstantQuery { query, time: time_ms })
}

/// Writes samples with the timestamp `time_ms`, without attributing them to a sender.
///
/// Returns the refused samples. All other samples are durable and visible to the next query.
///
/// # Errors
/// Fails if the write fails. Some samples may have been written.
pub async fn write_samples(
    writer: &dyn Writer,
    producer: Producer,
    tenant: &TenantId,
    samples: impl IntoIterator<Item = OutputSample>,
    time_ms: i64,
) -> Result<RefusalSummary, Error> {
    let mut request = RequestV2::new();
    let mut is_empty = true;
    for OutputSample { labels, value, metadata } in samples {
        let mut series = Series { labels, ..Series::default() };
        match value {
            None => series.floats.push(time_ms, stale_nan(), 0),
            Some(Value::Float(value)) => series.floats.push(time_ms, value, 0),
            Some(Value::Histogram(histogram)) => series.histograms.push(time_ms, histogram, 0),
        }
        request.push(&series, &[], metadata.as_ref());
        is_empty = false;
    }
    if is_empty {
        return Ok(RefusalSummary::default());
    }
    let message = request.finish().encode_to_vec();
    let mut admission = writer.admit(tenant);
    admission.memory.grow(2 * message.len() as u64).map_err(|failure| failure.error)?;
    let request = RawRequest::new(Protocol::V2, message, admission.max_decompressed);
    let result = writer.write_results(tenant.clone(), request, producer).await;
    result.failure.map_or(Ok(result.refused), |failure| Err(failure.error))
}
