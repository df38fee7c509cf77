//! The field `source_tenants` of a group: the tenants that its queries read.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::TenantId;
use varve_service::MAX_TENANTS_PER_QUERY;

/// The tenants that a group reads, sorted and distinct. There is at least one.
pub(crate) type Sources = Arc<[TenantId]>;

/// The valid tenant IDs of `source_tenants`, in the order of the definition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub(crate) struct SourceTenants(Vec<TenantId>);

impl SourceTenants {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tenants that a group of `owner` reads. Without a list, it reads `owner`.
    pub(crate) fn resolve(&self, owner: &TenantId) -> Sources {
        let tenants = self.0.iter().chain(self.is_empty().then_some(owner));
        tenants.collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }
}

impl TryFrom<Vec<String>> for SourceTenants {
    type Error = String;

    fn try_from(names: Vec<String>) -> Result<Self, String> {
        if names.len() > MAX_TENANTS_PER_QUERY {
            return Err(format!("source_tenants lists more than {MAX_TENANTS_PER_QUERY} tenants"));
        }
        let tenants: Result<_, _> = names.iter().map(|name| TenantId::new(name)).collect();
        tenants.map(Self).map_err(|e| format!("invalid tenant in source_tenants: {e}"))
    }
}

impl From<SourceTenants> for Vec<String> {
    fn from(tenants: SourceTenants) -> Self {
        tenants.0.iter().map(TenantId::to_string).collect()
    }
}
