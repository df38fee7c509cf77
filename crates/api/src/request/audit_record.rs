//! The user and the tenant of a request, which inner layers report to the audit log.

use std::sync::{Arc, OnceLock};

use http::Extensions;
use varve_auth::Identity;
use varve_model::TenantId;

/// Request extension that the audit middleware reads when the request ends.
#[derive(Clone, Default)]
pub(crate) struct AuditRecord(Arc<Fields>);

#[derive(Default)]
struct Fields {
    user: OnceLock<Arc<Identity>>,
    tenant: OnceLock<TenantId>,
}

impl AuditRecord {
    pub(crate) fn set_user(extensions: &Extensions, user: &Arc<Identity>) {
        if let Some(Self(fields)) = extensions.get() {
            fields.user.get_or_init(|| Arc::clone(user));
        }
    }

    pub(crate) fn set_tenant(extensions: &Extensions, tenant: &TenantId) {
        if let Some(Self(fields)) = extensions.get() {
            fields.tenant.get_or_init(|| tenant.clone());
        }
    }

    pub(crate) fn user(&self) -> Option<&str> {
        self.0.user.get().map(|user| user.name.as_str())
    }

    pub(crate) fn tenant(&self) -> Option<&str> {
        self.0.tenant.get().map(TenantId::as_str)
    }
}
