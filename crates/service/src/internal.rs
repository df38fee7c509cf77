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
        clusters: ClusterOptions { partial_response: Some(partial_response), ..Default::default() },
        limits: querier.query_limits(tenant),
        stats: Stats::None,
        analyze: false,
    };
    Ok(InstantQuery { query, time: time_ms })
}

/// Decoded size at which the samples of [`write_samples`] are divided, in bytes. A distributor admits
/// only one very large request at a time, and neither rules nor pushes retry.
const REQUEST_BYTES: usize = 512 << 10;
/// Approximate memory of a decoded series without its labels, in bytes.
const SERIES_BYTES: usize = 256;

/// Writes samples with the timestamp `time_ms`, without attributing them to a sender.
///
/// Returns the number of refused samples and describes the first of them. All other samples are
/// durable and visible to the next query.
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
    let mut refused = RefusalSummary::default();
    for message in encode(samples, time_ms) {
        let admission = writer.admit(tenant);
        admission.memory.charge(message.len())?;
        let request = RawRequest::new(Protocol::V2, message, admission.max_decompressed)
            .with_memory(admission.memory);
        let result = writer.write_results(tenant.clone(), request, producer).await;
        if let Some(failure) = result.failure {
            return Err(failure.error);
        }
        refused.samples += result.refused.samples;
        refused.duplicates += result.refused.duplicates;
        if refused.message.is_empty() {
            refused.message = result.refused.message;
        }
    }
    Ok(refused)
}

/// Encodes samples as remote write 2.0 messages that decode to about [`REQUEST_BYTES`] each.
fn encode(samples: impl IntoIterator<Item = OutputSample>, time_ms: i64) -> Vec<Vec<u8>> {
    let (mut samples, mut messages) = (samples.into_iter().peekable(), Vec::new());
    while samples.peek().is_some() {
        let (mut request, mut bytes) = (RequestV2::new(), 0);
        while bytes < REQUEST_BYTES
            && let Some(OutputSample { labels, value, metadata }) = samples.next()
        {
            bytes += SERIES_BYTES + labels.memory();
            let mut series = Series { labels, ..Series::default() };
            match value {
                None => series.floats.push(time_ms, stale_nan(), 0),
                Some(Value::Float(value)) => series.floats.push(time_ms, value, 0),
                Some(Value::Histogram(histogram)) => {
                    bytes += histogram.memory();
                    series.histograms.push(time_ms, histogram, 0);
                }
            }
            request.push(&series, &[], metadata.as_ref());
        }
        messages.push(request.finish().encode_to_vec());
    }
    messages
}
