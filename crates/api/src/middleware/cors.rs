//! Cross-origin resource sharing (CORS).

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ORIGIN, VARY,
};
use http::{HeaderValue, Method, StatusCode};

use crate::request::tenant::TenantSources;

/// Allows requests from any origin, as Prometheus does by default.
pub(crate) async fn cors(
    State(tenant): State<TenantSources>,
    request: Request,
    next: Next,
) -> Response {
    let has_origin = request.headers().contains_key(ORIGIN);
    let mut response = if request.method() == Method::OPTIONS {
        StatusCode::NO_CONTENT.into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    headers.append(VARY, HeaderValue::from_static("Origin"));
    if has_origin {
        let allowed =
            format!("Accept, Authorization, Content-Type, Origin, {}", tenant.headers.join(", "));
        let allowed = HeaderValue::try_from(allowed).expect("header names are valid in a value");
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, allowed);
        for (name, value) in [
            (ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
            (ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, OPTIONS"),
            (ACCESS_CONTROL_EXPOSE_HEADERS, "Date, X-Varve-Coverage"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
    response
}
