//! Determines the tenant of a request.
//!
//! A tenant header or the path prefix `/tenant/{tenant}` specifies the tenant. The tenant headers
//! are `server.tenant_header`, `X-Scope-OrgID` and `THANOS-TENANT`. All of these that are present
//! must agree, so a client cannot override the tenant that a proxy has set. If none is present and
//! `server.tenant_from_basic_auth` is enabled, the basic auth user name is the tenant. The default
//! is `anonymous`.
//!
//! As in Mimir, queries can list several tenants in the header: `a|b`. So can the requests for rules,
//! alerts and senders.
//!
//! If authentication is enabled, the user must have access to the tenant. If it is disabled, Varve
//! assumes that a proxy has checked the credentials, and ignores the password.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, HeaderName, StatusCode};
use serde::{Deserialize, Serialize};
use varve_auth::Right;
use varve_model::TenantId;
use varve_runtime::trace::Span;
use varve_service::{MAX_TENANTS_PER_QUERY, TenantRegistry};

use crate::permission::Permission;
use crate::request::audit_record::AuditRecord;
use crate::request::identity::identity;
use crate::request::scope::RequestScope;
use crate::response::envelope::ApiError;

/// The tenant header of Mimir and Cortex, which the web UI and federated clusters also send.
const MIMIR_HEADER: &str = "X-Scope-OrgID";
/// The tenant header of Thanos.
const THANOS_HEADER: &str = "THANOS-TENANT";

/// Base64 decoder that accepts missing padding, which some senders omit.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The name of an HTTP header that specifies the tenant. The default is `X-Scope-OrgID`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct TenantHeader(String);

impl TenantHeader {
    /// Returns the name of the header.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for TenantHeader {
    fn default() -> Self {
        Self(MIMIR_HEADER.to_owned())
    }
}

impl TryFrom<String> for TenantHeader {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        match HeaderName::try_from(&name) {
            Ok(_) => Ok(Self(name)),
            Err(_) => Err(format!("{name:?} is not a valid HTTP header name")),
        }
    }
}

/// Request extension with the parts of a request that can specify the tenant, in addition to the
/// path.
#[derive(Clone, Debug)]
pub(crate) struct TenantSources {
    pub(crate) headers: Arc<[String]>,
    basic_auth: bool,
}

impl TenantSources {
    pub(crate) fn new(TenantHeader(configured): TenantHeader, basic_auth: bool) -> Self {
        let mut headers = vec![MIMIR_HEADER.to_owned(), THANOS_HEADER.to_owned()];
        if !headers.iter().any(|name| name.eq_ignore_ascii_case(&configured)) {
            headers.insert(0, configured);
        }
        Self { headers: headers.into(), basic_auth }
    }
}

/// Request extension with the first tenant of an authorized tenant list.
#[derive(Clone, Debug)]
struct FirstListedTenant(TenantId);

/// Request extension that marks a request as never applying to all tenants, even if it specifies no
/// tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SingleTenant;

/// Request extension that rejects the requests of deleted tenants.
#[derive(Clone, Debug)]
pub(crate) struct DeletionCheck {
    registry: Arc<TenantRegistry>,
    is_read: bool,
}

impl DeletionCheck {
    /// Returns the check for routes that require `permission`. Administrative routes have none.
    pub(crate) fn new(permission: Permission, registry: &Arc<TenantRegistry>) -> Option<Self> {
        let is_read = match permission {
            Permission::Tenant(Right::Read) | Permission::AllSeries(Right::Read) => true,
            Permission::Tenant(Right::Write) | Permission::RuleConfig => false,
            _ => return None,
        };
        Some(Self { registry: Arc::clone(registry), is_read })
    }

    fn apply(parts: &Parts, tenant: &TenantId) -> Result<(), ApiError> {
        match parts.extensions.get() {
            Some(Self { registry, is_read: true }) => Ok(registry.deleted.check_read(tenant)?),
            Some(Self { registry, is_read: false }) => Ok(registry.deleted.check_write(tenant)?),
            None => Ok(()),
        }
    }
}

/// Extractor for the tenant of a request, which defaults to `anonymous`.
#[derive(Clone, Debug)]
pub(crate) struct Tenant(pub(crate) TenantId);

impl<S: Send + Sync> FromRequestParts<S> for Tenant {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let OptionalTenant(named) = OptionalTenant::from_request_parts(parts, state).await?;
        let tenant = named.unwrap_or_else(TenantId::anonymous);
        Span::current().set_text("varve.tenant", &tenant);
        AuditRecord::set_tenant(&parts.extensions, &tenant);
        RequestScope::set_tenant(&parts.extensions, &tenant);
        DeletionCheck::apply(parts, &tenant)?;
        Ok(Self(tenant))
    }
}

/// Extractor for routes that accept several tenants. The tenants are authorized, sorted and
/// distinct, and there is at least one.
#[derive(Clone, Debug)]
pub(crate) struct Tenants(pub(crate) Vec<TenantId>);

impl Tenants {
    pub(crate) fn has_several(&self) -> bool {
        self.0.len() > 1
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Tenants {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let listed = take_tenant_list(parts).await?;
        let Tenant(first) = Tenant::from_request_parts(parts, state).await?;
        Ok(Self(listed.unwrap_or_else(|| vec![first])))
    }
}

/// Extractor that reports whether the tenant header is a list. It does not validate the list.
pub(crate) struct HasTenantList(pub(crate) bool);

impl<S: Send + Sync> FromRequestParts<S> for HasTenantList {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(requested(parts).await.ok().flatten().is_some_and(|named| named.is_list())))
    }
}

/// Extractor for routes that apply to all tenants if the request specifies none.
#[derive(Clone, Debug)]
pub(crate) struct OptionalTenant(pub(crate) Option<TenantId>);

impl<S: Send + Sync> FromRequestParts<S> for OptionalTenant {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        if let Some(FirstListedTenant(tenant)) = parts.extensions.get() {
            return Ok(Self(Some(tenant.clone())));
        }
        let named = requested(parts).await?.map(|named| named.single()).transpose()?;
        named.iter().for_each(|tenant| AuditRecord::set_tenant(&parts.extensions, tenant));
        let tenant = match identity(parts) {
            Some(caller) => caller.tenant(named)?,
            None => named,
        };
        let default = || parts.extensions.get().map(|SingleTenant| TenantId::anonymous());
        let tenant = tenant.or_else(default);
        tenant.iter().for_each(|tenant| AuditRecord::set_tenant(&parts.extensions, tenant));
        Ok(Self(tenant))
    }
}

/// Records the tenant that a request specifies for the audit log, without authorizing it.
pub(crate) async fn record_requested_tenant(parts: &mut Parts) {
    let named = requested(parts).await.ok().flatten();
    if let Some(tenant) = named.and_then(|named| named.single().ok()) {
        AuditRecord::set_tenant(&parts.extensions, &tenant);
    }
}

/// The unparsed tenant in one part of a request.
struct RequestedTenant {
    /// The part of the request, for error messages.
    source: String,
    text: String,
    /// Whether the text may list several tenants.
    allows_list: bool,
}

impl RequestedTenant {
    fn is_list(&self) -> bool {
        self.allows_list && self.text.contains('|')
    }

    /// Parses the text for a route that does not accept a list.
    fn single(&self) -> Result<TenantId, ApiError> {
        if self.is_list() {
            return Err(ApiError::bad_data(format!(
                "this endpoint supports only one tenant, but {} lists several; send one request \
                 for each tenant",
                self.source
            )));
        }
        self.parse(&self.text)
    }

    fn parse(&self, id: &str) -> Result<TenantId, ApiError> {
        TenantId::new(id)
            .map_err(|e| ApiError::bad_data(format!("invalid tenant in {}: {e}", self.source)))
    }
}

/// Returns the tenant that a request specifies, if any.
///
/// # Errors
/// Fails if two parts of the request specify different tenants.
async fn requested(parts: &mut Parts) -> Result<Option<RequestedTenant>, ApiError> {
    let params = RawPathParams::from_request_parts(parts, &()).await;
    let params = params.map_err(|e| ApiError::bad_data(format!("invalid path: {e}")))?;
    let sources: &TenantSources = parts.extensions.get().expect("the router adds this extension");
    let mut all = Vec::new();
    for name in sources.headers.iter() {
        for value in parts.headers.get_all(name).iter().filter(|value| !value.is_empty()) {
            let source = format!("the {name} header");
            let Ok(text) = value.to_str() else {
                return Err(ApiError::bad_data(format!("{source} must be printable ASCII")));
            };
            all.push(RequestedTenant { source, text: text.to_owned(), allows_list: true });
        }
    }
    let single = |source: &str, text| RequestedTenant {
        source: source.to_owned(),
        text,
        allows_list: false,
    };
    let path = params.iter().find(|(name, _)| *name == "tenant");
    all.extend(path.map(|(_, id)| single("the path", id.to_owned())));
    if all.is_empty() && sources.basic_auth {
        all.extend(user(&parts.headers)?.map(|id| single("the basic authentication user", id)));
    }
    if let Some([a, b]) = all.windows(2).find(|pair| pair[0].text != pair[1].text) {
        return Err(ApiError::bad_data(format!(
            "conflicting tenants: {:?} in {}, but {:?} in {}",
            a.text, a.source, b.text, b.source
        )));
    }
    // The path comes last, so a list is not allowed if the path also specifies the tenant.
    Ok(all.pop())
}

/// Handles a tenant header that lists several tenants, such as `a|b`. Checks that the user may
/// access them, makes the first one the request's [`Tenant`], and returns the list. Returns `None`
/// if the request does not list several tenants.
pub(crate) async fn take_tenant_list(parts: &mut Parts) -> Result<Option<Vec<TenantId>>, ApiError> {
    // The `Tenant` extractor reports these errors, after the handler has validated its path.
    let named = requested(parts).await.ok().flatten();
    let Some(named) = named.filter(RequestedTenant::is_list) else {
        return Ok(None);
    };
    if named.text.split('|').nth(MAX_TENANTS_PER_QUERY).is_some() {
        let message = format!("{} lists more than {MAX_TENANTS_PER_QUERY} tenants", named.source);
        return Err(ApiError::bad_data(message));
    }
    let tenants: BTreeSet<_> =
        named.text.split('|').map(|id| named.parse(id)).collect::<Result<_, _>>()?;
    if let Some(caller) = identity(parts) {
        tenants.iter().try_for_each(|id| caller.tenant(Some(id.clone())).map(drop))?;
    }
    tenants.iter().try_for_each(|id| DeletionCheck::apply(parts, id))?;
    if let Some(first) = tenants.first() {
        parts.extensions.insert(FirstListedTenant(first.clone()));
    }
    Ok((tenants.len() > 1).then(|| tenants.into_iter().collect()))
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
