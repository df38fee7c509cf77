//! The authenticated identity of a request, and the series that it may read.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use varve_auth::Identity;
use varve_model::Matcher;

/// Returns the identity that the authorization middleware attached to the request, or `None` if
/// authentication is disabled.
pub(crate) fn identity(parts: &Parts) -> Option<&Arc<Identity>> {
    parts.extensions.get()
}

/// The label matchers that restrict which series the authenticated user may read.
pub(crate) struct AccessMatchers(pub(crate) Arc<[Matcher]>);

impl AccessMatchers {
    /// Returns whether the user may read all series of the tenant.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the labels in `names` alone determine which series the user may read.
    pub(crate) fn depends_only_on(&self, names: &[&str]) -> bool {
        self.0.iter().all(|m| names.contains(&m.name()))
    }

    /// Returns whether the user's matchers for label `name` reject `value`.
    pub(crate) fn rejects(&self, name: &str, value: &str) -> bool {
        self.0.iter().any(|m| m.name() == name && !m.matches(value))
    }

    /// Returns whether the user may read a label set. `label` looks up a value by label name.
    pub(crate) fn allows<'a>(&self, label: impl Fn(&str) -> Option<&'a String>) -> bool {
        self.0.iter().all(|m| m.matches(label(m.name()).map_or("", String::as_str)))
    }
}

impl<S: Sync> FromRequestParts<S> for AccessMatchers {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(identity(parts).map(|user| Arc::clone(&user.matchers)).unwrap_or_default()))
    }
}
