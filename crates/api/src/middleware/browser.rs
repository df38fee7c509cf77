//! Protects the API from web pages of other origins.
//!
//! A browser sends such a page's requests with the user's network access and credentials. Allowed
//! origins may use the query routes (CORS). All other cross-origin requests are rejected.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use varve_auth::AccessPolicy;
use varve_service::Caller;

use super::authorize::reject;
use crate::permission::{Permission, Permissions};
use crate::request::peer::{Peer, authority, host_name};
use crate::request::tenant::TenantSources;
use crate::response::envelope::ApiError;
use crate::services::{AllowedHost, AllowedOrigin};

/// The top-level domains that are not in the public DNS (RFC 6761, ICANN resolution 2024.07.29.06).
const PRIVATE_DOMAINS: [&str; 2] = ["localhost", "internal"];

/// State of the [`guard`] middleware.
pub(crate) struct BrowserGuard {
    pub(crate) permissions: Arc<Permissions>,
    pub(crate) access: AccessPolicy,
    pub(crate) tenant_sources: TenantSources,
    pub(crate) origins: Vec<AllowedOrigin>,
    pub(crate) hosts: Vec<AllowedHost>,
}

/// Rejects foreign requests with 403, responds to preflights, and adds the CORS headers.
pub(crate) async fn guard(
    State(guard): State<Arc<BrowserGuard>>,
    request: Request,
    next: Next,
) -> Response {
    let permission = guard.permissions.required(&request);
    let origin = request.headers().get(ORIGIN);
    let allowed = guard.allowed_origin(origin).filter(|_| permission.is_query());
    let has_origin = origin.is_some();
    let checked = match permission {
        Permission::Public => Ok(()),
        _ if allowed.is_some() => guard.check_host(&request),
        _ => guard.check_host(&request).and_then(|()| check_origin(&request, permission)),
    };
    let mut response = match checked {
        Err(message) => {
            reject(request, ApiError::new(StatusCode::FORBIDDEN, "forbidden", message)).await
        }
        Ok(()) if request.method() == Method::OPTIONS => StatusCode::NO_CONTENT.into_response(),
        Ok(()) => next.run(request).await,
    };
    response.headers_mut().append(VARY, HeaderValue::from_static("Origin"));
    if let Some(origin) = allowed.filter(|_| has_origin) {
        guard.add_cors_headers(response.headers_mut(), origin);
    }
    response
}

impl BrowserGuard {
    /// Returns the value of `Access-Control-Allow-Origin`, if `origin` may use the query routes.
    fn allowed_origin(&self, origin: Option<&HeaderValue>) -> Option<HeaderValue> {
        self.origins.iter().find_map(|allowed| match allowed.as_str() {
            "*" => Some(HeaderValue::from_static("*")),
            allowed => origin.filter(|origin| *origin == allowed).cloned(),
        })
    }

    fn add_cors_headers(&self, headers: &mut HeaderMap, origin: HeaderValue) {
        let tenant_headers = self.tenant_sources.headers.join(", ");
        let allowed = format!("Accept, Authorization, Content-Type, Origin, {tenant_headers}");
        let allowed = HeaderValue::try_from(allowed).expect("header names are valid in a value");
        headers.extend([
            (ACCESS_CONTROL_ALLOW_ORIGIN, origin),
            (ACCESS_CONTROL_ALLOW_HEADERS, allowed),
            (ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, OPTIONS")),
            (ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Date, X-Varve-Coverage")),
        ]);
    }

    /// Checks the host name of a request to an unauthenticated loopback listener. A page whose own
    /// name resolves to the loopback address would otherwise count as the same origin.
    fn check_host(&self, request: &Request) -> Result<(), String> {
        let is_loopback =
            request.extensions().get::<Peer>().is_some_and(|peer| peer.is_loopback_listener);
        if !is_loopback || self.access.users().is_some() {
            return Ok(());
        }
        let name = host_name(request);
        let is_private = name.parse::<IpAddr>().is_ok()
            || name.rsplit_once('.').is_none_or(|(_, domain)| PRIVATE_DOMAINS.contains(&domain));
        if is_private || self.hosts.iter().any(|host| ["*", &name].contains(&host.as_str())) {
            return Ok(());
        }
        Err(format!(
            "host {name:?} is not allowed on a loopback address without authentication; add it to \
             server.allowed_hosts"
        ))
    }
}

/// Checks that a request is not from a page of another origin, or only follows a link.
fn check_origin(request: &Request, permission: Permission) -> Result<(), String> {
    let header = |name: &str| request.headers().get(name).map(|v| v.to_str().unwrap_or_default());
    let is_link = !permission.is_admin()
        && request.method().is_safe()
        && header("sec-fetch-dest") == Some("document");
    let is_own = match (header("sec-fetch-site"), header(ORIGIN.as_str())) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        // Over plain HTTP, browsers send only `Origin`. A proxy may have replaced `Host`.
        (None, Some(origin)) => {
            let host = origin.split_once("://").map(|(_, host)| host);
            header(Caller::UI_HEADER).is_some()
                || host.is_some()
                    && [Some(authority(request)), header("x-forwarded-host")].contains(&host)
        }
        (None, None) => true,
    };
    match (is_own || is_link, permission.is_query()) {
        (true, _) => Ok(()),
        (false, true) => Err("the origin of this request is not in server.cors_origins".to_owned()),
        (false, false) => {
            Err("this route does not accept requests from pages of other origins".to_owned())
        }
    }
}
