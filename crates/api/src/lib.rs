//! Varve's public HTTP API: the Prometheus API, remote write and read, OTLP, administration and
//! the web UI.
//!
//! [`router()`] builds the API from the traits in `varve-service`, and [`serve`] runs it on a
//! listener. This is the only crate that depends on axum. A request passes through these modules:
//!
//! 1. `server` accepts connections and applies connection limits and timeouts.
//! 2. `middleware` normalizes the path, records metrics and the audit log, and checks the origin
//!    and the permissions.
//! 3. `routes` is the table that maps the method and path to a permission and a handler.
//! 4. `handlers` parse the request (`request`), call a service and encode the result (`response`).
//! 5. `middleware::deliver` encodes large responses on blocking threads while the client reads them.
//!    [`Delivery`] does the same for the Thanos StoreAPI.

mod handlers;
mod metrics;
mod middleware;
mod permission;
mod readable_values;
mod request;
mod response;
mod restricted;
mod router;
mod routes;
mod server;
mod services;
mod state;

#[cfg(test)]
mod tests;

pub use middleware::deliver::Delivery;
pub use request::peer::Network;
pub use request::tenant::TenantHeader;
pub use request::time::parse_admin_time;
pub use router::router;
pub use server::request_line::RequestRewriter;
pub use server::serve;
pub use services::{AllowedHost, AllowedOrigin, BuildInfo, ExternalPeriods, ProcessInfo, Services};
