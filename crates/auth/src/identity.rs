//! An authenticated user with permissions, tenants and series restrictions.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::{AccessMatchers, Error, ErrorKind, Labels, Matcher, TENANT_LABEL, TenantId};
use varve_promql::parse::{Options, parse_metric_selector};

use crate::UserConfig;

/// A class of operations that a user may be allowed to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Query series and view rules and alerts.
    Read,
    /// Write and push series.
    Write,
    /// Upload and delete rules, which can read and write all series of their tenant.
    Rules,
    /// Delete data, view the configuration and change the cluster. Includes `rules`.
    Admin,
}

/// An authenticated user and the access that the user has been granted.
#[derive(Clone, Debug, PartialEq)]
pub struct Identity {
    /// User name, as it appears in logs.
    pub name: String,
    rights: BTreeSet<Right>,
    /// Accessible tenants. `None` means all tenants.
    tenants: Option<BTreeSet<TenantId>>,
    /// Matchers that restrict the series that the user may read.
    pub matchers: AccessMatchers,
    /// Labels set on every series that the user writes, overriding existing values.
    pub labels: Arc<[(String, String)]>,
}

/// Extends the matchers on the tenant label to the name that a stored tenant label gets in a request for
/// several tenants. Rule results can store that label.
fn with_renamed_tenant_label(matchers: Vec<Matcher>) -> AccessMatchers {
    let name = format!("original_{TENANT_LABEL}");
    let renamed = |matcher: &Matcher| {
        let same = Matcher::new(matcher.op(), &name, matcher.value()).ok();
        same.filter(Matcher::matches_empty).unwrap_or_else(|| Matcher::equal(&name, ""))
    };
    let of_tenant = matchers.iter().filter(|matcher| matcher.name() == TENANT_LABEL);
    matchers.iter().cloned().chain(of_tenant.map(renamed)).collect()
}

impl Identity {
    /// Returns the names of the user's tenants, or none if the user has access to all tenants.
    pub(crate) fn tenant_names(&self) -> Vec<String> {
        self.tenants.iter().flatten().map(ToString::to_string).collect()
    }

    /// Returns the identity of a basic auth user when no user entries are configured: all rights
    /// except `admin`, for all tenants.
    pub(crate) fn with_default_rights(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            rights: [Right::Read, Right::Write, Right::Rules].into(),
            tenants: None,
            matchers: AccessMatchers::default(),
            labels: Arc::default(),
        }
    }

    /// Builds an identity from a user entry.
    ///
    /// # Errors
    /// Fails, naming the user and the key, if the entry is invalid.
    pub(crate) fn new(config: &UserConfig) -> Result<Self, String> {
        let UserConfig { name, group, allow, tenants, matchers, labels, .. } = config;
        let name = if name.is_empty() { group } else { name };
        let invalid =
            |key: &str, why: &dyn std::fmt::Display| format!("user {name:?}: invalid {key}: {why}");
        if tenants.is_empty() {
            return Err(invalid("tenants", &"list at least one tenant, or * for all"));
        }
        let all = tenants.iter().any(|tenant| tenant == "*");
        let tenants = tenants.iter().filter(|tenant| *tenant != "*");
        if let Some(pattern) = tenants.clone().find(|tenant| tenant.contains('*')) {
            let why = format!("{pattern:?} is a pattern; list each tenant, or * alone for all");
            return Err(invalid("tenants", &why));
        }
        let tenants = tenants.map(|id| TenantId::new(id)).collect::<Result<BTreeSet<_>, _>>();
        let tenants = tenants.map_err(|e| invalid("tenants", &e))?;
        let matchers = match matchers.as_str() {
            "" => Vec::new(),
            text => match parse_metric_selector(text, &Options::default()) {
                Ok(matchers) if matchers.is_empty() => {
                    let why = "the selector is empty; remove the key to allow all series";
                    return Err(invalid("matchers", &why));
                }
                parsed => parsed.map_err(|e| invalid("matchers", &e))?,
            },
        };
        Labels::from_pairs(labels).map_err(|e| invalid("labels", &e))?;
        if let Some(reserved) = labels.keys().find(|label| label.starts_with("__")) {
            return Err(invalid("labels", &format!("{reserved} is reserved and cannot be set")));
        }
        Ok(Self {
            name: name.clone(),
            rights: allow.iter().copied().collect(),
            tenants: (!all).then_some(tenants),
            matchers: with_renamed_tenant_label(matchers),
            labels: labels.clone().into_iter().collect(),
        })
    }

    /// Returns a copy of a group's identity for its member `name`.
    pub(crate) fn with_name(&self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self.clone() }
    }

    /// Returns whether the user has `right`.
    pub fn has_right(&self, right: Right) -> bool {
        self.rights.contains(&right) || (right == Right::Rules && self.has_right(Right::Admin))
    }

    /// Returns whether the user may access all series of a tenant, which requires that `matchers`
    /// and `labels` are both empty.
    pub fn is_unrestricted(&self) -> bool {
        self.matchers.is_unrestricted() && self.labels.is_empty()
    }

    /// Returns whether the user has access to all tenants.
    pub fn has_all_tenants(&self) -> bool {
        self.tenants.is_none()
    }

    /// Returns whether the user's list of tenants contains the name of `tenant`.
    pub(crate) fn lists_tenant(&self, tenant: &TenantId) -> bool {
        self.tenants.as_ref().is_some_and(|tenants| tenants.contains(tenant))
    }

    /// Resolves and authorizes the tenant of a request. If the request specifies no tenant, a user
    /// with exactly one tenant gets that tenant.
    ///
    /// # Errors
    /// Returns `Forbidden` if the user may not access the tenant.
    pub fn tenant(&self, requested: Option<TenantId>) -> Result<Option<TenantId>, Error> {
        let Some(allowed) = &self.tenants else { return Ok(requested) };
        let requested = match requested {
            None if allowed.len() == 1 => return Ok(allowed.first().cloned()),
            None => TenantId::anonymous(),
            Some(requested) => requested,
        };
        if allowed.contains(&requested) {
            return Ok(Some(requested));
        }
        let text = format!(
            "user {} is not authorized to access tenant {requested}; select a tenant with the \
             X-Scope-OrgID header",
            self.name
        );
        Err(Error::new(ErrorKind::Forbidden, text))
    }
}
