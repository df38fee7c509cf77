//! The span of an HTTP request, and the trace ID in responses.

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::{HeaderName, HeaderValue};
use varve_runtime::trace::{self, Span};

use crate::request::caller::truncated_header;

/// Response header with the ID of the request's trace, if the trace is recorded.
const TRACE_ID: HeaderName = HeaderName::from_static("x-trace-id");

/// Starts the span of a request for `route`. Probes, scrapes and static files are not traced.
pub(crate) fn start_span(request: &Request, method: &'static str, route: Option<&str>) -> Span {
    let is_traced = |route: &&str| {
        trace::is_enabled()
            && *route != "/metrics"
            && !route.contains("/-/")
            && !route.contains("/ui/")
    };
    let Some(route) = route.filter(is_traced) else { return Span::default() };
    // The OpenTelemetry conventions use `HTTP` for methods that are not named.
    let name = || format!("{} {route}", if method == "other" { "HTTP" } else { method });
    let span = Span::for_request(request.headers(), name);
    if span.is_recording() {
        span.set_text("http.request.method", request.method());
        span.set_text("http.route", route);
        for (key, header) in [
            ("user_agent.original", "user-agent"),
            ("grafana.dashboard", "x-dashboard-uid"),
            ("grafana.panel", "x-panel-id"),
        ] {
            let value = truncated_header(request.headers(), header);
            if !value.is_empty() {
                span.set_text(key, value);
            }
        }
    }
    span
}

/// Records a response in the request's span, which continues until the body has been sent.
pub(crate) fn record_response(span: Span, mut response: Response) -> Response {
    let Some(id) = span.trace_id() else { return response };
    span.set_number("http.response.status_code", response.status().as_u16());
    if response.status().is_server_error() {
        span.fail(response.status());
    }
    span.fail_on_grpc_error(response.headers());
    response.headers_mut().extend(HeaderValue::try_from(id).ok().map(|id| (TRACE_ID, id)));
    response.map(|body| Body::new(span.instrument(body)))
}
