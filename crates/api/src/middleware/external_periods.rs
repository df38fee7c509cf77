//! Reports to a federating cluster which periods this cluster reads from its own federated sources.
//! The requests of that cluster read only local samples.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use varve_wire::federation::{EXTERNAL_PERIODS_HEADER, OWN_DATA_HEADER};

/// Adds `periods` as a header to the response if the request comes from another cluster.
pub(crate) async fn report_external_periods(
    State(periods): State<Arc<str>>,
    request: Request,
    next: Next,
) -> Response {
    let is_federated = request.headers().contains_key(OWN_DATA_HEADER);
    let mut response = next.run(request).await;
    if is_federated && let Ok(value) = periods.parse() {
        response.headers_mut().insert(EXTERNAL_PERIODS_HEADER, value);
    }
    response
}
