//! Handler of `/execute`, which evaluates a subexpression of another cluster's query on local
//! series.
//!
//! The request contains the original query text, so that annotations have the right positions. It
//! also contains the byte range of the subexpression and the label that the requesting cluster adds
//! to this cluster's series. If the two engines differ in PromQL version or features, the request
//! is rejected and the requesting cluster reads raw samples instead.

use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use prost::Message;
use varve_model::{Error, ErrorKind, FloatSamples, HistogramSamples, Labels};
use varve_promql::ast::{AggregateOp, Span};
use varve_promql::source::Subexpr;
use varve_promql::value::{InstantSample, QueryValue, Value};
use varve_service::{QueryResponse, SubexprQuery};
use varve_tsdb::StartTimestamps;
use varve_wire::v1::{ExecuteResponse, ExecutedChunk, ExecutedSeries};

use super::params::QueryParams;
use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, with_coverage};
use crate::response::streaming::holding_memory;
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
    let query =
        if form.get("step").is_empty() { params.instant().await? } else { params.range().await? };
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
    let result = state.querier.execute(tenant, SubexprQuery { query, part, label }).await?;
    let QueryResponse { value, warnings, infos, coverage, reservation, .. } = result;
    let series = match value {
        QueryValue::Matrix(all) => {
            stream::iter(all).map(|one| series(&one.labels, &one.floats, &one.histograms)).boxed()
        }
        QueryValue::Vector(all) => stream::iter(all).map(sample).boxed(),
        QueryValue::Scalar { .. } | QueryValue::String { .. } => {
            return Err(ApiError::parameter("part", "must be a vector"));
        }
    };
    let budget = reservation.as_ref().map(|reserved| Arc::clone(reserved.budget()));
    // Concatenated protobuf messages decode as one message, so each series is encoded separately.
    let annotations = ExecuteResponse { warnings, infos, series: Vec::new() };
    let messages = stream::iter([Ok(annotations)])
        .chain(series.map_ok(|one| ExecuteResponse { series: vec![one], ..Default::default() }));
    let body = messages.map_ok(move |message| {
        let _held = &reservation;
        message.encode_to_vec()
    });
    let body = Body::from_stream(body.fuse());
    let response = ([(CONTENT_TYPE, "application/x-protobuf")], body).into_response();
    Ok(with_coverage(budget.into_iter().fold(response, holding_memory), coverage))
}

fn sample(sample: InstantSample) -> Result<ExecutedSeries, Error> {
    let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
    match sample.value {
        Value::Float(value) => floats.push(sample.time_ms, value, 0),
        Value::Histogram(value) => histograms.push(sample.time_ms, value, 0),
    }
    series(&sample.labels, &floats, &histograms)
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
