//! Tenant IDs.

use std::fmt;
use std::sync::Arc;

/// The label that identifies the tenant in a result for several tenants, as in Mimir.
pub const TENANT_LABEL: &str = "__tenant_id__";

/// A validated tenant ID, which is safe to use as one path segment in object storage.
///
/// An ID has 1 to 150 bytes from `[a-zA-Z0-9!_.*'()-]` and is not `.` or `..`. Mimir and Cortex use
/// the same rules, so their IDs work unchanged. IDs that begin with `__` are reserved for Varve.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TenantId(Arc<str>);

/// The maximum length of a tenant ID in bytes.
const MAX_LEN: usize = 150;

/// A tenant ID validation error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TenantError {
    /// The ID is empty.
    #[error("tenant ID is empty")]
    Empty,
    /// The ID is longer than 150 bytes.
    #[error("tenant ID is {0} bytes long, the limit is {MAX_LEN}")]
    TooLong(usize),
    /// The ID contains an unsupported character.
    #[error("tenant ID {0:?} has unsupported character {1:?}")]
    Character(String, char),
    /// The ID has an uppercase letter on macOS, where it could share files with another tenant.
    #[error("tenant ID {0:?} must be lowercase on macOS, whose file names ignore case")]
    Uppercase(String),
    /// The ID is `.` or `..`, or begins with `__`.
    #[error("tenant ID {0:?} is reserved")]
    Reserved(String),
}

impl TenantId {
    /// The tenant ID used for requests that do not specify one.
    pub const ANONYMOUS: &'static str = "anonymous";

    /// Validates `id` and creates a tenant ID from it.
    pub fn new(id: &str) -> Result<Self, TenantError> {
        if id.is_empty() {
            return Err(TenantError::Empty);
        }
        if id.len() > MAX_LEN {
            return Err(TenantError::TooLong(id.len()));
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || "!-_.*'()".contains(c);
        if let Some(c) = id.chars().find(|c| !allowed(*c)) {
            return Err(TenantError::Character(id.to_owned(), c));
        }
        if cfg!(target_os = "macos") && id.contains(|c: char| c.is_ascii_uppercase()) {
            return Err(TenantError::Uppercase(id.to_owned()));
        }
        if id == "." || id == ".." || id.starts_with("__") {
            return Err(TenantError::Reserved(id.to_owned()));
        }
        Ok(Self(id.into()))
    }

    /// Returns the tenant used for requests that do not specify one.
    pub fn anonymous() -> Self {
        Self(Self::ANONYMOUS.into())
    }

    /// Returns the ID as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_id_accepts_only_valid_names() {
        assert_eq!(TenantId::new("Team").is_ok(), !cfg!(target_os = "macos"));
        let ok = ["a", "team-1", "a.b_c!*'()", "anonymous"];
        for id in ok {
            assert_eq!(TenantId::new(id).map(|t| t.to_string()), Ok(id.to_owned()));
        }
        let long = "x".repeat(151);
        let bad = ["", ".", "..", "a/b", "a|b", "ä", "__varve", "a b", long.as_str()];
        for id in bad {
            assert!(TenantId::new(id).is_err(), "{id:?} was accepted");
        }
    }
}
