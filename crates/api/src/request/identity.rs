//! The authenticated identity of a request, and the series that it may read.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use varve_auth::Identity;
use varve_model::AccessMatchers;

/// Returns the identity that the authorization middleware attached to the request, or `None` if
/// authentication is disabled.
pub(crate) fn identity(parts: &Parts) -> Option<&Arc<Identity>> {
    parts.extensions.get()
}

/// Returns the matchers that restrict which series the authenticated user may read.
pub(crate) fn access_matchers(parts: &Parts) -> AccessMatchers {
    identity(parts).map(|user| user.matchers.clone()).unwrap_or_default()
}

/// Extractor for the [`access_matchers`] of a request.
pub(crate) struct Access(pub(crate) AccessMatchers);

impl<S: Sync> FromRequestParts<S> for Access {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(access_matchers(parts)))
    }
}
