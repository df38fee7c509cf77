//! Determines whether a group may read its source tenants (docs/design/rules.md).
//!
//! Every query repeats the check, so a changed limit or a deleted tenant takes effect without a reload.

use std::sync::Arc;

use varve_model::TenantId;
use varve_service::TenantRegistry;

use crate::rules::{Group, GroupConfig};

/// A function that returns whether the limit `rule_source_tenants` of the first tenant includes the
/// second tenant.
pub type SourceGrantsFn = Arc<dyn Fn(&TenantId, &TenantId) -> bool + Send + Sync>;

/// The current permissions of rules to read other tenants.
#[derive(Clone)]
pub(crate) struct SourceAccess {
    pub(crate) grants: SourceGrantsFn,
    pub(crate) tenants: Arc<TenantRegistry>,
}

impl SourceAccess {
    /// Checks that the rules of `owner` may read all of `sources`. They may always read `owner`.
    pub(crate) fn check(&self, owner: &TenantId, sources: &[TenantId]) -> Result<(), String> {
        for source in sources.iter().filter(|source| *source != owner) {
            // Check the limit first, so that the error does not reveal the state of another tenant.
            if !(self.grants)(owner, source) {
                return Err(format!(
                    "source_tenants contains {source}, but the limit rule_source_tenants of tenant \
                     {owner} does not"
                ));
            }
            let readable = self.tenants.deleted.check_read(source);
            readable.map_err(|e| format!("source_tenants contains {source}, but {}", e.message))?;
        }
        Ok(())
    }

    /// Checks the definition of a group of `owner`. The error names the group.
    pub(crate) fn check_group(&self, owner: &TenantId, group: &GroupConfig) -> Result<(), String> {
        let checked = self.check(owner, &group.source_tenants.resolve(owner));
        checked.map_err(|cause| format!("group {:?}: {cause}", group.name))
    }

    /// Returns whether the queries of `group` are allowed.
    pub(crate) fn allows(&self, group: &Group) -> bool {
        self.check(&group.key.tenant, &group.sources).is_ok()
    }
}
