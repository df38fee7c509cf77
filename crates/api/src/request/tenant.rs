//! Determines the tenant of a request.
//!
//! The `X-Scope-OrgID` header or the path prefix `/tenant/{tenant}` specifies the tenant. If both
//! are present, they must agree. If neither is present and `server.tenant_from_basic_auth` is
//! enabled, the basic auth user name is the tenant. The default is `anonymous`.
//!
//! As in Mimir, queries can list several tenants in the header: `a|b`.
//!
//! If authentication is enabled, the user must have access to the tenant. If it is disabled, Varve
//! assumes that a proxy has checked the credentials, and ignores the password.

use std::collections::BTreeSet;

use axum::extract::{FromRequestParts, RawPathParams};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use varve_model::TenantId;

use crate::request::identity::identity;
use crate::response::envelope::ApiError;

const HEADER: &str = "x-scope-orgid";

/// Base64 decoder that accepts missing padding, which some senders omit.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Request extension with the value of `server.tenant_from_basic_auth`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TenantFromBasicAuth(pub(crate) bool);

/// Request extension that marks a request as never applying to all tenants, even if it specifies no
/// tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SingleTenant;

/// Extractor for the tenant of a request, which defaults to `anonymous`.
#[derive(Clone, Debug)]
pub(crate) struct Tenant(pub(crate) TenantId);

impl<S: Send + Sync> FromRequestParts<S> for Tenant {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let OptionalTenant(named) = OptionalTenant::from_request_parts(parts, state).await?;
        Ok(Self(named.unwrap_or_else(TenantId::anonymous)))
    }
}

/// Extractor for routes that apply to all tenants if the request specifies none.
#[derive(Clone, Debug)]
pub(crate) struct OptionalTenant(pub(crate) Option<TenantId>);

impl<S: Send + Sync> FromRequestParts<S> for OptionalTenant {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let path = match RawPathParams::from_request_parts(parts, state).await {
            Ok(params) => {
                params.iter().find(|(name, _)| *name == "tenant").map(|(_, v)| v.to_owned())
            }
            Err(e) => return Err(ApiError::bad_data(format!("invalid path: {e}"))),
        };
        let by_user = parts.extensions.get().is_some_and(|TenantFromBasicAuth(on)| *on);
        let named = resolve(&parts.headers, path, by_user)?;
        let tenant = match identity(parts) {
            Some(caller) => caller.tenant(named)?,
            None => named,
        };
        let default = || parts.extensions.get().map(|SingleTenant| TenantId::anonymous());
        Ok(Self(tenant.or_else(default)))
    }
}

fn resolve(
    headers: &HeaderMap,
    path: Option<String>,
    by_user: bool,
) -> Result<Option<TenantId>, ApiError> {
    let mut named: Vec<(&str, String)> = Vec::new();
    for value in headers.get_all(HEADER) {
        let text = value
            .to_str()
            .map_err(|_| ApiError::bad_data("the X-Scope-OrgID header must be printable ASCII"))?;
        if !text.is_empty() {
            named.push(("the X-Scope-OrgID header", text.to_owned()));
        }
    }
    named.extend(path.map(|path| ("the path", path)));
    if named.is_empty() && by_user {
        named.extend(user(headers)?.map(|user| ("the basic authentication user", user)));
    }
    let Some(((source, id), others)) = named.split_first() else {
        return Ok(None);
    };
    if let Some((other_source, other)) = others.iter().find(|(_, other)| other != id) {
        return Err(ApiError::bad_data(format!(
            "conflicting tenants: {id:?} in {source}, but {other:?} in {other_source}"
        )));
    }
    TenantId::new(id)
        .map(Some)
        .map_err(|e| ApiError::bad_data(format!("invalid tenant in {source}: {e}")))
}

/// Handles a tenant header that lists several tenants, such as `a|b`. Checks that the user may
/// access them, replaces the header's value with the first tenant, and returns the list. Returns
/// `None` if the request does not list several tenants.
pub(crate) fn take_tenant_list(parts: &mut Parts) -> Result<Option<Vec<TenantId>>, ApiError> {
    let named = parts.headers.get(HEADER).and_then(|value| value.to_str().ok());
    let Some(named) = named.filter(|named| named.contains('|')) else { return Ok(None) };
    let tenants = named.split('|').map(TenantId::new).collect::<Result<BTreeSet<_>, _>>();
    let tenants = tenants.map_err(|e| {
        ApiError::bad_data(format!("invalid tenant in the X-Scope-OrgID header: {e}"))
    })?;
    if let Some(caller) = identity(parts) {
        tenants.iter().try_for_each(|id| caller.tenant(Some(id.clone())).map(drop))?;
    }
    let first = tenants.first().and_then(|first| HeaderValue::from_str(first.as_str()).ok());
    first.into_iter().for_each(|first| drop(parts.headers.insert(HEADER, first)));
    Ok(Some(tenants.into_iter().collect()).filter(|tenants: &Vec<_>| tenants.len() > 1))
}

/// Returns the basic auth user name, or `None` for other authorization schemes.
///
/// # Errors
/// Fails if the credentials are malformed, because ignoring them would send samples to the wrong
/// tenant.
fn user(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let header = headers.get(AUTHORIZATION).map_or(&b""[..], |v| v.as_bytes());
    let Some((scheme, credentials)) = header.split_at_checked(6) else { return Ok(None) };
    if !scheme.eq_ignore_ascii_case(b"basic ") {
        return Ok(None);
    }
    let decoded = BASE64.decode(credentials.trim_ascii()).ok();
    let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
    let Some((user, _)) = text.as_deref().and_then(|text| text.split_once(':')) else {
        let message = "cannot determine the tenant: the Authorization header is not valid basic \
             authentication (server.tenant_from_basic_auth is enabled)";
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", message));
    };
    Ok((!user.is_empty()).then(|| user.to_owned()))
}
