//! The permissions that routes require, with and without authentication.

use std::collections::HashMap;

use axum::extract::{MatchedPath, Request};
use http::Method;
use varve_auth::{Identity, Right};

/// The access that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// No authentication. For health checks and static files, which expose no data.
    Public,
    /// Any authenticated user.
    Authenticated,
    /// Requires the given right for the request's tenant. Handlers apply the user's label matchers.
    Tenant(Right),
    /// Requires the given right for the request's tenant. The user must not be restricted by label
    /// matchers or by labels that are forced onto written series.
    AllSeries(Right),
    /// Requires the same as `AllSeries`, and also access to all tenants.
    AllTenants(Right),
    /// Requires `AllSeries(Read)` for GET and `AllSeries(Rules)` for other methods, because
    /// uploaded rules can read and write any series of their tenant.
    RuleConfig,
}

impl Permission {
    /// Resolves a permission that depends on the request method.
    pub(crate) fn for_method(self, method: &Method) -> Self {
        match self {
            Self::RuleConfig if method == Method::GET => Self::AllSeries(Right::Read),
            Self::RuleConfig => Self::AllSeries(Right::Rules),
            _ => self,
        }
    }

    /// Returns whether the route only reads a tenant's series, rules or alerts, or static information.
    pub(crate) fn is_query(self) -> bool {
        matches!(self, Self::Public | Self::Authenticated | Self::Tenant(Right::Read))
    }

    /// Returns whether the permission requires the `admin` right.
    pub(crate) fn is_admin(self) -> bool {
        matches!(
            self,
            Self::Tenant(Right::Admin)
                | Self::AllSeries(Right::Admin)
                | Self::AllTenants(Right::Admin)
        )
    }

    /// Checks that `identity` has this permission. Call [`Permission::for_method`] first.
    ///
    /// # Errors
    /// Returns the message for the 403 response.
    pub(crate) fn check(self, identity: &Identity) -> Result<(), String> {
        let (right, all_series, all_tenants) = match self {
            Self::Public | Self::Authenticated => return Ok(()),
            Self::Tenant(right) => (right, false, false),
            Self::AllSeries(right) => (right, true, false),
            Self::RuleConfig => (Right::Rules, true, false),
            Self::AllTenants(right) => (right, true, true),
        };
        let (requirement, field) = if !identity.has_right(right) {
            (format!("the {right:?} right").to_lowercase(), "`allow`")
        } else if all_series && !identity.is_unrestricted() {
            ("access to all series of the tenant".to_owned(), "`matchers` and `labels`")
        } else if all_tenants && !identity.has_all_tenants() {
            ("access to all tenants".to_owned(), "`tenants`")
        } else {
            return Ok(());
        };
        Err(format!(
            "user {} is not authorized: this endpoint requires {requirement} (see the user's \
             {field} in auth.file or auth.inline.users)",
            identity.name
        ))
    }
}

/// The required permissions by route path, without the tenant and `/prometheus` prefixes.
#[derive(Default)]
pub(crate) struct Permissions(pub(crate) HashMap<&'static str, Permission>);

impl Permissions {
    /// Returns the permission that a routed request requires.
    pub(crate) fn required(&self, request: &Request) -> Permission {
        // A request that matches no route only reaches the 404 handler.
        let Some(route) = request.extensions().get::<MatchedPath>() else {
            return Permission::Public;
        };
        // Fail closed: a route that is missing from the table requires the highest permission.
        let permission = self.0.get(strip_prefixes(route.as_str())).copied();
        permission.unwrap_or(Permission::AllTenants(Right::Admin)).for_method(request.method())
    }
}

/// Returns whether an `admin` route changes the cluster, or reveals its configuration or a profile.
/// Without authentication, these routes are closed to remote clients. A new route is closed unless it
/// is a status page under `/api/v1/admin`.
pub(crate) fn is_control(path: &str, method: &Method) -> bool {
    match path.strip_prefix("/api/v1/admin/") {
        Some("ship" | "queries/cancel") => false,
        Some(_) => !method.is_safe(),
        None => true,
    }
}

/// Applies [`is_control`] to a routed request.
pub(crate) fn is_control_request(request: &Request) -> bool {
    let route = request.extensions().get::<MatchedPath>();
    route.is_some_and(|route| is_control(strip_prefixes(route.as_str()), request.method()))
}

/// Returns the path of a matched route as it appears in the route table.
fn strip_prefixes(route: &str) -> &str {
    let route = route.strip_prefix("/tenant/{tenant}").unwrap_or(route);
    let route = route.strip_prefix("/prometheus").unwrap_or(route);
    if route.is_empty() { "/" } else { route }
}
