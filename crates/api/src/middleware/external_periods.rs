//! Reports to a federating cluster which periods this cluster reads from its own federated sources.
//! The requests of that cluster read only local samples.

use axum::extract::{FromRequestParts, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use varve_wire::federation::{self, EXTERNAL_PERIODS_HEADER, OWN_DATA_HEADER};

use crate::request::tenant::OptionalTenant;
use crate::services::ExternalPeriods;

/// Adds the tenant's periods as a header to the response if the request comes from another cluster.
pub(crate) async fn report_external_periods(
    State(periods): State<ExternalPeriods>,
    request: Request,
    next: Next,
) -> Response {
    if !request.headers().contains_key(OWN_DATA_HEADER) {
        return next.run(request).await;
    }
    let (mut parts, body) = request.into_parts();
    // A list of tenants is an error here, and gets the periods of all tenants.
    let tenant = OptionalTenant::from_request_parts(&mut parts, &()).await.ok();
    let periods = periods(tenant.and_then(|OptionalTenant(tenant)| tenant).as_ref());
    let mut response = next.run(Request::from_parts(parts, body)).await;
    if let Ok(value) = federation::periods(&periods).parse() {
        response.headers_mut().insert(EXTERNAL_PERIODS_HEADER, value);
    }
    response
}
