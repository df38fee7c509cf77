//! Authenticates requests and enforces the permissions of the route table.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, StatusCode};
use varve_auth::{AccessPolicy, Right};
use varve_service::TenantRegistry;

use crate::permission::{Permission, Permissions, is_control_request};
use crate::request::audit_record::AuditRecord;
use crate::request::body::drain;
use crate::request::peer::is_direct_loopback;
use crate::request::tenant::record_requested_tenant;
use crate::response::envelope::ApiError;

/// Maximum number of bytes drained from the body of a rejected request. Some clients read the
/// response only after sending the whole body.
const MAX_DRAIN_BYTES: usize = 1 << 20;

/// State of the [`authorize`] middleware.
pub(crate) struct Authorizer {
    pub(crate) access: AccessPolicy,
    pub(crate) permissions: Arc<Permissions>,
    pub(crate) tenants: Arc<TenantRegistry>,
}

/// Rejects unauthenticated requests with 401 and unauthorized requests with 403.
///
/// Authorized requests carry the user's [`varve_auth::Identity`] as an extension.
pub(crate) async fn authorize(
    State(authorizer): State<Arc<Authorizer>>,
    mut request: Request,
    next: Next,
) -> Response {
    let permission = authorizer.permissions.required(&request);
    if permission == Permission::Public {
        return next.run(request).await;
    }
    let Some(authenticator) = authorizer.access.users() else {
        if permission.is_admin()
            && is_control_request(&request)
            && let Err(error) = authorizer.access.check_control(is_direct_loopback(&request))
        {
            return reject(request, error.into()).await;
        }
        return next.run(request).await;
    };
    let is_write = permission == Permission::Tenant(Right::Write);
    let identity = match authenticator.identify(request.headers()).await {
        Ok(identity) => identity,
        Err(error) => {
            if is_write && !error.kind.is_retryable() {
                let deleted = &authorizer.tenants.deleted;
                authenticator
                    .record_unauthenticated_write(request.headers(), |id| deleted.contains(id));
            }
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
    AuditRecord::set_user(request.extensions(), &identity);
    let response = match permission.check(&identity) {
        Err(message) => {
            reject(request, ApiError::new(StatusCode::FORBIDDEN, "forbidden", message)).await
        }
        Ok(()) => {
            request.extensions_mut().insert(Arc::clone(&identity));
            next.run(request).await
        }
    };
    // The handler authorizes the tenant.
    if is_write && response.status() == StatusCode::FORBIDDEN {
        authenticator.record_forbidden_write(&identity);
    }
    response
}

/// Returns the response for `error`, after draining the request body.
pub(super) async fn reject(request: Request, error: ApiError) -> Response {
    let (mut parts, body) = request.into_parts();
    record_requested_tenant(&mut parts).await;
    drain(body, MAX_DRAIN_BYTES).await;
    error.into_response()
}
