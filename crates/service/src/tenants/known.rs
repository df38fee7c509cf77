//! The tenants that exist, as far as one process knows.
//!
//! Clients can send any tenant name. Roles therefore keep state only for tenants that
//! [exist](TenantRegistry::exists), and only a valid write [creates](TenantRegistry::admit) a tenant.

use std::collections::HashSet;
use std::fmt;
use std::sync::{OnceLock, Weak};

use async_trait::async_trait;
use parking_lot::RwLock;
use varve_model::{Error, TenantId};

use super::TenantRegistry;

/// The policy that decides whether a tenant may be created.
#[async_trait]
pub trait TenantCreator: Send + Sync {
    /// Creates a tenant that this process does not know. See [`TenantRegistry::admit`].
    async fn create(&self, tenant: &TenantId) -> Result<(), Error>;
}

/// A function that returns whether the configuration names a tenant.
type IsConfiguredFn = Box<dyn Fn(&TenantId) -> bool + Send + Sync>;

/// The tenants that have data, rules or pushed metrics, and the tenants of the configuration.
#[derive(Default)]
pub struct KnownTenants {
    created: RwLock<HashSet<TenantId>>,
    is_configured: Option<IsConfiguredFn>,
    creator: OnceLock<Weak<dyn TenantCreator>>,
}

impl KnownTenants {
    /// Creates an empty set. `is_configured` returns whether the configuration names a tenant.
    pub fn new(is_configured: impl Fn(&TenantId) -> bool + Send + Sync + 'static) -> Self {
        Self { is_configured: Some(Box::new(is_configured)), ..Self::default() }
    }

    /// Sets the policy for new tenants. Until then, every tenant is admitted.
    pub fn set_creator(&self, creator: Weak<dyn TenantCreator>) {
        let _ = self.creator.set(creator);
    }

    /// Returns whether the tenant is `anonymous` or is named in the configuration.
    pub fn is_configured(&self, tenant: &TenantId) -> bool {
        tenant.as_str() == TenantId::ANONYMOUS
            || self.is_configured.as_ref().is_some_and(|f| f(tenant))
    }

    /// Returns whether the tenant was created.
    pub fn is_created(&self, tenant: &TenantId) -> bool {
        self.created.read().contains(tenant)
    }

    /// Returns the number of created tenants.
    pub fn count(&self) -> usize {
        self.created.read().len()
    }

    /// Returns the created tenants, sorted by name.
    pub fn all(&self) -> Vec<TenantId> {
        let mut all: Vec<_> = self.created.read().iter().cloned().collect();
        all.sort_unstable();
        all
    }

    /// Adds a tenant unless there are already `limit` other tenants. Returns whether the set contains
    /// the tenant.
    pub fn add_within(&self, tenant: &TenantId, limit: usize) -> bool {
        let mut created = self.created.write();
        if created.len() < limit {
            created.insert(tenant.clone());
        }
        created.contains(tenant)
    }

    /// Removes the tenants for which `keep` returns `false`.
    pub fn retain(&self, keep: impl FnMut(&TenantId) -> bool) {
        self.created.write().retain(keep);
    }
}

impl fmt::Debug for KnownTenants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KnownTenants").field("created", &self.created).finish_non_exhaustive()
    }
}

impl TenantRegistry {
    /// Returns whether the tenant was created or is named in the configuration.
    pub fn exists(&self, tenant: &TenantId) -> bool {
        self.known.is_created(tenant) || self.known.is_configured(tenant)
    }

    /// Records a tenant that already has data or rules, regardless of `tenants.max_tenants`. Ignores a
    /// deleted tenant.
    pub fn add_existing(&self, tenant: &TenantId) {
        if !self.known.is_created(tenant) && !self.deleted.is_purged(tenant) {
            self.known.add_within(tenant, usize::MAX);
        }
    }

    /// Creates the tenant unless it exists. Call this after validating a write, and before storing it.
    ///
    /// # Errors
    /// Returns `Forbidden` if a new tenant would exceed `tenants.max_tenants`, or `Unavailable` if the
    /// limit is reached and this process may not know all tenants yet.
    pub async fn admit(&self, tenant: &TenantId) -> Result<(), Error> {
        if self.known.is_created(tenant) {
            return Ok(());
        }
        match self.known.creator.get().and_then(Weak::upgrade) {
            Some(creator) => creator.create(tenant).await,
            None => {
                self.add_existing(tenant);
                Ok(())
            }
        }
    }
}
