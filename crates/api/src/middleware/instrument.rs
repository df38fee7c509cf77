//! Records the count and duration of requests by route, and their trace spans.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::Method;
use varve_runtime::Clock;

use crate::metrics::Metrics;
use crate::middleware::trace::{record_response, start_span};

/// State of the [`instrument`] middleware.
pub(crate) struct Instrumentation {
    pub(crate) metrics: Metrics,
    pub(crate) clock: Arc<dyn Clock>,
}

pub(crate) async fn instrument(
    State(state): State<Arc<Instrumentation>>,
    request: Request,
    next: Next,
) -> Response {
    // Clients can send arbitrary paths and methods. To bound cardinality, all unmatched paths share
    // one label value, and so do all methods other than GET and POST.
    let route = request.extensions().get::<MatchedPath>().map(|p| p.as_str().to_owned());
    let method = match *request.method() {
        Method::GET => "GET",
        Method::POST => "POST",
        _ => "other",
    };
    let started = state.clock.monotonic();
    let span = start_span(&request, method, route.as_deref());
    let response = span.clone().instrument(next.run(request)).await;
    let duration = state.clock.monotonic().saturating_duration_since(started);
    let route = route.as_deref().unwrap_or("none");
    state.metrics.observe_request(route, method, response.status().as_u16(), duration);
    record_response(span, response)
}
