//! Handler of `/execute`, which evaluates a subexpression of another cluster's query on local
//! series.
//!
//! The request contains the original query text, so that annotations have the right positions. It
//! also contains the byte range of the subexpression and the label that the requesting cluster adds
//! to this cluster's series. If the two engines differ in PromQL version or features, the request
//! is rejected and the requesting cluster reads raw samples instead.

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use prost::Message;
use varve_model::{Error, ErrorKind, FloatSamples, HistogramSamples, Labels};
use varve_promql::ast::{AggregateOp, Span};
use varve_promql::source::Subexpr;
use varve_promql::value::{QueryValue, Value};
use varve_service::SubexprQuery;
use varve_tsdb::StartTimestamps;
use varve_wire::v1::{ExecuteResponse, ExecutedChunk, ExecutedSeries};

use super::params::QueryParams;
use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, with_coverage};
use crate::state::QueryState;

pub(crate) async fn execute(
    state: QueryState,
    Tenant(tenant): Tenant,
    headers: HeaderMap,
    form: Form,
) -> Result<Response, ApiError> {
    if form.get("language") != state.querier.engine_options().language_fingerprint() {
        let text = "this cluster's PromQL version or features differ from those of the requesting \
             cluster";
        return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, "language", text));
    }
    let params = QueryParams { state: &state, tenant: &tenant, headers: &headers, form: &form };
    let query = if form.get("step").is_empty() { params.instant()? } else { params.range()? };
    let span = form
        .get("part")
        .split_once('-')
        .and_then(|(start, end)| Some(Span { start: start.parse().ok()?, end: end.parse().ok()? }));
    let span = span
        .ok_or_else(|| ApiError::parameter("part", "must be a byte range in the form START-END"))?;
    let aggregation = match form.get("aggregation") {
        "" => None,
        name => {
            let op = AggregateOp::ALL.into_iter().find(|op| op.as_str() == name);
            Some(op.ok_or_else(|| {
                ApiError::parameter("aggregation", "must be the name of an aggregation operator")
            })?)
        }
    };
    let part = Subexpr { span, aggregation };
    let label = (form.get("label").to_owned(), form.get("value").to_owned());
    let mut result = state.querier.execute(tenant, SubexprQuery { query, part, label }).await?;
    let (warnings, infos) =
        (std::mem::take(&mut result.warnings), std::mem::take(&mut result.infos));
    let coverage = result.coverage.take();
    let series: Vec<Result<ExecutedSeries, Error>> = match result.value {
        QueryValue::Matrix(all) => {
            all.iter().map(|one| series(&one.labels, &one.floats, &one.histograms)).collect()
        }
        QueryValue::Vector(all) => {
            let sample = |one: &varve_promql::value::InstantSample| {
                let mut floats = FloatSamples::default();
                let mut histograms = HistogramSamples::default();
                match &one.value {
                    Value::Float(value) => floats.push(one.time_ms, *value, 0),
                    Value::Histogram(value) => histograms.push(one.time_ms, value.clone(), 0),
                }
                series(&one.labels, &floats, &histograms)
            };
            all.iter().map(sample).collect()
        }
        QueryValue::Scalar { .. } | QueryValue::String { .. } => {
            return Err(ApiError::parameter("part", "must be a vector"));
        }
    };
    let series = series.into_iter().collect::<Result<Vec<_>, Error>>()?;
    let body = ExecuteResponse { warnings, infos, series }.encode_to_vec();
    let response = ([(CONTENT_TYPE, "application/x-protobuf")], body).into_response();
    Ok(with_coverage(response, coverage))
}

fn series(
    labels: &Labels,
    floats: &FloatSamples,
    histograms: &HistogramSamples,
) -> Result<ExecutedSeries, Error> {
    let chunks = varve_tsdb::chunks(floats, histograms, StartTimestamps::Dropped).map(|chunk| {
        let chunk = chunk.map_err(|e| {
            Error::new(ErrorKind::Internal, format!("failed to encode series {labels}: {e}"))
        })?;
        Ok(ExecutedChunk {
            encoding: chunk.encoding as i32,
            min_time: chunk.min_time,
            max_time: chunk.max_time,
            data: chunk.data.into(),
        })
    });
    let chunks = chunks.collect::<Result<_, Error>>()?;
    Ok(ExecutedSeries { labels: labels.as_bytes().to_vec().into(), chunks })
}
