//! Authenticates requests and enforces the permissions of the route table.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, StatusCode};
use varve_auth::{Authenticator, Right};

use crate::permission::Permission;
use crate::request::body::drain;
use crate::response::envelope::ApiError;

/// Maximum number of bytes drained from the body of a rejected request. Some clients read the
/// response only after sending the whole body.
const MAX_DRAIN_BYTES: usize = 1 << 20;

/// State of the [`authorize`] middleware.
pub(crate) struct Authorizer {
    pub(crate) authenticator: Arc<Authenticator>,
    /// Required permissions by route path, without the tenant and `/prometheus` prefixes.
    pub(crate) permissions: HashMap<&'static str, Permission>,
}

impl Authorizer {
    fn required_permission(&self, request: &Request) -> Permission {
        // A request that matches no route only reaches the 404 handler.
        let Some(route) = request.extensions().get::<MatchedPath>() else {
            return Permission::Public;
        };
        // Fail closed: a route that is missing from the table requires the highest permission.
        let permission = self.permissions.get(strip_prefixes(route.as_str())).copied();
        permission.unwrap_or(Permission::AllTenants(Right::Admin)).for_method(request.method())
    }
}

/// Returns the path of a matched route as it appears in the route table.
fn strip_prefixes(route: &str) -> &str {
    let route = route.strip_prefix("/tenant/{tenant}").unwrap_or(route);
    let route = route.strip_prefix("/prometheus").unwrap_or(route);
    if route.is_empty() { "/" } else { route }
}

/// Rejects unauthenticated requests with 401 and unauthorized requests with 403.
///
/// Authorized requests carry the user's [`varve_auth::Identity`] as an extension. Administrative
/// requests are logged with the user and the response status.
pub(crate) async fn authorize(
    State(authorizer): State<Arc<Authorizer>>,
    mut request: Request,
    next: Next,
) -> Response {
    let permission = authorizer.required_permission(&request);
    let authenticator = &authorizer.authenticator;
    if permission == Permission::Public || !authenticator.is_enabled() {
        return next.run(request).await;
    }
    let identity = match authenticator.identify(request.headers()).await {
        Ok(identity) => identity,
        Err(error) => {
            let mut response = reject(request, error.into()).await;
            if response.status() == StatusCode::UNAUTHORIZED {
                let scheme = match authenticator.has_passwords() {
                    true => "Basic realm=\"Varve\"",
                    false => "Bearer",
                };
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
            }
            return response;
        }
    };
    let audited_uri = permission.is_admin().then(|| request.uri().clone());
    let response = match permission.check(&identity) {
        Err(message) => {
            reject(request, ApiError::new(StatusCode::FORBIDDEN, "forbidden", message)).await
        }
        Ok(()) => {
            request.extensions_mut().insert(Arc::clone(&identity));
            next.run(request).await
        }
    };
    if let Some(uri) = audited_uri {
        let status = response.status().as_u16();
        tracing::info!(user = identity.name, %uri, status, "admin request");
    }
    response
}

async fn reject(request: Request, error: ApiError) -> Response {
    drain(request.into_body(), MAX_DRAIN_BYTES).await;
    error.into_response()
}
