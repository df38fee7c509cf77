//! Delegates parts of a query to another Varve cluster, which evaluates them over its own series.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use varve_model::{Error, Labels, Series, TimeRange};
use varve_promql::engine::{Engine, Query};
use varve_promql::source::{Delegate, DelegateResult, Selection, Subexpr};
use varve_tsdb::{Chunk, Encoding};
use varve_wire::v1::{ExecuteResponse, ExecutedSeries};

use crate::Request;
use crate::batches::{EncodedSeries, decoded};
use crate::client::Failure;
use crate::http::seconds;

/// The parameters of a query, in the form sent to remote clusters.
#[derive(Clone, Debug)]
pub struct Execution {
    /// The form fields of the request.
    pub(crate) form: Vec<(&'static str, String)>,
    pub(crate) start_timestamps: bool,
    /// The series that the query reads.
    pub(crate) selections: Vec<Selection>,
    range: TimeRange,
}

impl Execution {
    /// Captures the parameters of `query`, using the options of `engine` for defaults.
    pub fn new(query: &Query, engine: &Engine) -> Self {
        let options = engine.options();
        let lookback = query.lookback_ms.unwrap_or(options.lookback_ms);
        let mut form = vec![
            ("query", query.text.clone()),
            ("language", options.language_fingerprint()),
            ("lookback_delta", seconds(lookback)),
        ];
        match query.step_ms {
            0 => form.push(("time", seconds(query.start_ms))),
            step => form.extend([
                ("start", seconds(query.start_ms)),
                ("end", seconds(query.end_ms)),
                ("step", seconds(step)),
            ]),
        }
        let coarsest = query.max_source_resolution;
        form.extend(coarsest.map(|r| ("max_source_resolution", seconds(r.ms()))));
        let start_timestamps = query.start_timestamps.unwrap_or(options.start_timestamps);
        let range = TimeRange::new(query.start_ms, query.end_ms);
        Self { form, start_timestamps, selections: engine.selections(query), range }
    }
}

/// A remote cluster that evaluates parts of one query.
pub(crate) struct RemoteDelegate {
    pub(crate) request: Arc<Request>,
    /// Index of the cluster in the configuration.
    pub(crate) cluster: usize,
    pub(crate) execution: Arc<Execution>,
}

impl Delegate for RemoteDelegate {
    fn evaluate(&self, part: Subexpr) -> BoxFuture<'static, Result<Option<DelegateResult>, Error>> {
        let (request, cluster) = (Arc::clone(&self.request), self.cluster);
        let execution = Arc::clone(&self.execution);
        async move {
            let label = &request.federation.config.label;
            let response = request.call(cluster, execution.range, |cluster| async {
                let label = (label.as_str(), cluster.config.label_value.as_str());
                let deadline = cluster.config.timeout.0;
                let response =
                    cluster.client.execute(&request.tenant, &execution, part, label, deadline);
                match response.await {
                    Err(Failure::Unsupported(_)) => Ok(None),
                    Err(failure) => Err(failure),
                    Ok(result) => {
                        if !result.is_complete {
                            request.mark_incomplete();
                        }
                        evaluated(result.response).map(Some)
                    }
                }
            });
            // A cluster that is unavailable and was skipped contributes no series.
            Ok(response.await?.unwrap_or_else(|| Some(DelegateResult::default())))
        }
        .boxed()
    }
}

fn evaluated(response: ExecuteResponse) -> Result<DelegateResult, Failure> {
    let ExecuteResponse { warnings, infos, series } = response;
    let series = series.into_iter().map(series_of).collect::<Result<_, _>>()?;
    Ok(DelegateResult { series, warnings, infos })
}

fn series_of(series: ExecutedSeries) -> Result<Series, Failure> {
    let corrupt = |detail: String| Failure::Unavailable(format!("corrupt response: {detail}"));
    let labels = Labels::from_bytes(&series.labels).map_err(|e| corrupt(e.to_string()))?;
    let chunk = |chunk: varve_wire::v1::ExecutedChunk| {
        let encoding = Encoding::from_number(chunk.encoding);
        let encoding = encoding
            .ok_or_else(|| corrupt(format!("unknown chunk encoding {}", chunk.encoding)))?;
        let (min_time, max_time, data) = (chunk.min_time, chunk.max_time, chunk.data.to_vec());
        Ok(Chunk { encoding, min_time, max_time, data })
    };
    let chunks = series.chunks.into_iter().map(chunk).collect::<Result<_, Failure>>()?;
    decoded(&EncodedSeries { labels, chunks }, TimeRange::ALL).map_err(|e| corrupt(e.to_string()))
}
