//! Handler of `/federate`, which exposes the latest sample of each selected series for another
//! Prometheus to scrape.
//!
//! ```text
//! read ─▶ latest sample per series ─▶ by_name ─▶ families ─┬─▶ text
//!                                                          └─▶ protobuf
//! ```
//!
//! Modeled on `web/federate.go` in Prometheus. Errors are plain text.

mod by_name;
mod convert;
mod families;
mod format;
mod names;
mod protobuf;
mod text;

use std::sync::Arc;

use axum::response::Response;
use futures::StreamExt;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use varve_model::{Counts, Error, Series, TimeRange, is_stale};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_promql::value::{InstantSample, Value};
use varve_service::{SamplesQuery, SeriesStream};

use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, with_coverage};
use crate::response::streaming::{self, BodySender};
use crate::state::QueryState;
use by_name::ByName;
use families::Families;
use format::Format;

/// Target size of a chunk of the response body, in bytes.
const CHUNK_SIZE: usize = 64 << 10;

pub(crate) async fn federate(
    state: Result<QueryState, ApiError>,
    tenant: Result<Tenant, ApiError>,
    headers: HeaderMap,
    form: Result<Form, ApiError>,
) -> Response {
    match respond(state, tenant, &headers, form).await {
        Ok(response) => response,
        Err(e) => e.into_text(),
    }
}

async fn respond(
    state: Result<QueryState, ApiError>,
    tenant: Result<Tenant, ApiError>,
    headers: &HeaderMap,
    form: Result<Form, ApiError>,
) -> Result<Response, ApiError> {
    let (state, Tenant(tenant), form) = (state?, tenant?, form?);
    form.check_syntax()?;
    let options = state.begin_parsing(&tenant, &form);
    let mut selectors = form.any_selectors(&options).await?.map_err(ApiError::bad_data)?;
    // As in Prometheus, an empty selector `{}` selects nothing.
    selectors.retain(|matchers| !matchers.is_empty());
    let accept = headers.get(ACCEPT).and_then(|v| v.to_str().ok()).unwrap_or_default();
    let format = Format::negotiate(accept);
    // Unlike a selector's lookback window, this range includes its start.
    let (now, lookback) = (state.clock.now_ms(), state.querier.engine_options().lookback_ms);
    let range = TimeRange::new(now.saturating_sub(lookback).saturating_sub(1), now);
    let partial_response = form.clusters()?.partial_response;
    let query = SamplesQuery { partial_response, ..SamplesQuery::any_of(selectors, range) };
    let mut series = state.querier.read(tenant, query).await?;
    let coverage = std::mem::take(&mut series.coverage);
    let mut response = streaming::response(Arc::clone(&series.budget), |sender| {
        expose(series, Families::new(format), sender)
    });
    if let Ok(kind) = HeaderValue::from_str(&format.content_type()) {
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    Ok(with_coverage(response, Some(coverage)))
}

async fn expose(
    mut series: SeriesStream,
    families: Families,
    sender: BodySender,
) -> Result<(), Error> {
    let mut out = Output { reserved: Reservation::new(&series.budget, 0)?, families, sender };
    let mut ordered = ByName::new(&series.budget)?;
    while let Some(batch) = series.batches.next().await {
        for sample in batch?.series.into_iter().filter_map(newest) {
            for sample in ordered.next(sample)? {
                out.add(&sample, &series.budget).await?;
            }
        }
    }
    for sample in ordered.rest() {
        out.add(&sample, &series.budget).await?;
    }
    out.finish().await;
    Ok(())
}

/// Returns the latest sample of a series, or `None` if the series is stale or has no name.
fn newest(series: Series) -> Option<InstantSample> {
    let Series { labels, floats, histograms } = series;
    let float = floats.times.last().copied().zip(floats.values.last().copied());
    let histogram = histograms.times.last().copied().zip(histograms.values.into_iter().next_back());
    let is_float = float.map(|(t, _)| t) > histogram.as_ref().map(|(t, _)| *t);
    let (time_ms, value) = match (float, histogram) {
        (Some((t, v)), _) if is_float => (t, (!is_stale(v)).then_some(Value::Float(v))?),
        (_, Some((t, h))) if !h.is_stale() => match h.counts {
            Counts::Float { .. } => (t, Value::Histogram(h)),
            Counts::Int { .. } => (t, Value::Histogram(Arc::new(h.to_float()))),
        },
        _ => return None,
    };
    (!labels.metric_name().is_empty()).then_some(InstantSample { labels, time_ms, value })
}

/// An encoder that sends samples to the client in chunks.
struct Output {
    families: Families,
    /// Reservation for the memory that `families` uses.
    reserved: Reservation,
    sender: BodySender,
}

impl Output {
    async fn add(
        &mut self,
        sample: &InstantSample,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<(), Error> {
        self.families.add(sample);
        let more = self.families.memory().saturating_sub(self.reserved.bytes());
        if more > 0 {
            self.reserved.grow(more.max(CHUNK_SIZE))?;
        }
        if self.families.written() >= CHUNK_SIZE {
            let bytes = self.families.take();
            let remaining = Reservation::new(budget, self.families.memory())?;
            let reserved = std::mem::replace(&mut self.reserved, remaining);
            self.sender.put(bytes, reserved).await;
        }
        Ok(())
    }

    async fn finish(mut self) {
        self.families.finish();
        let last = self.families.take();
        if !last.is_empty() {
            self.sender.put(last, self.reserved).await;
        }
    }
}
