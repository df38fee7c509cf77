//! The quarantined blocks and unreadable catalogs that this process has found.
//!
//! A failed catalog read or a quarantine makes its tenant a *suspect*. Only suspects are checked,
//! until they are intact again, so a healthy bucket gets no requests.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use varve_model::{ErrorKind, TenantId};

use super::Catalog;
use super::error::{CatalogError, Result};

/// Interval between checks of a suspect.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The damage to the stored data of one tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The catalog lists this number of quarantined blocks whose loss is not acknowledged.
    QuarantinedBlocks(usize),
    /// The catalog cannot be read, because of this error.
    UnreadableCatalog(String),
}

/// The tenants that may have damaged data.
#[derive(Default)]
pub(crate) struct Suspects {
    /// The result of each tenant's last check, or `None` before its first check.
    tenants: Mutex<BTreeMap<TenantId, Option<Damage>>>,
    added: Notify,
}

impl Suspects {
    pub(crate) fn add(&self, tenant: &TenantId) {
        let mut tenants = self.tenants.lock();
        if !tenants.contains_key(tenant) {
            tenants.insert(tenant.clone(), None);
            self.added.notify_one();
        }
    }

    /// Adds the tenant if a read of its catalog has failed in a way that damage would explain.
    pub(crate) fn note_read<T>(&self, tenant: &TenantId, result: Result<T>) -> Result<T> {
        if result.as_ref().is_err_and(is_damage) {
            self.add(tenant);
        }
        result
    }
}

fn is_damage(error: &CatalogError) -> bool {
    error.is_version_gone() || error.kind() == ErrorKind::Corrupt
}

impl Catalog {
    /// Returns the damage that the last check of each tenant has found. Makes no request.
    pub fn damage(&self) -> Vec<(TenantId, Damage)> {
        let tenants = self.0.leaves.suspects.tenants.lock();
        tenants.iter().filter_map(|(id, damage)| Some((id.clone(), damage.clone()?))).collect()
    }

    /// Updates the tenant's entry in [`Catalog::damage`]. Reads the whole catalog only if a read
    /// of the catalog may have failed.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable. The entry is then unchanged.
    pub async fn check_damage(&self, tenant: &TenantId) -> Result<()> {
        let tenants = &self.0.leaves.suspects.tenants;
        let last = tenants.lock().get(tenant).cloned();
        let reads_all = matches!(last, Some(None | Some(Damage::UnreadableCatalog(_))));
        let damage = match self.count_quarantined(tenant, reads_all).await {
            Ok(0) => None,
            Ok(count) => Some(Damage::QuarantinedBlocks(count)),
            Err(error) if is_damage(&error) => Some(Damage::UnreadableCatalog(error.to_string())),
            Err(error) => return Err(error),
        };
        if damage.is_some() {
            tenants.lock().insert(tenant.clone(), damage);
        } else if last.is_some() {
            tenants.lock().remove(tenant);
        }
        let count = i64::try_from(self.unacknowledged_blocks()).unwrap_or(i64::MAX);
        self.0.bucket.metrics().unacknowledged.set(count);
        Ok(())
    }

    /// Returns the number of quarantined blocks in [`Catalog::damage`].
    pub fn unacknowledged_blocks(&self) -> usize {
        let count = |damage: &Damage| match damage {
            Damage::QuarantinedBlocks(count) => *count,
            Damage::UnreadableCatalog(_) => 0,
        };
        self.0.leaves.suspects.tenants.lock().values().flatten().map(count).sum()
    }

    async fn count_quarantined(&self, tenant: &TenantId, reads_all: bool) -> Result<usize> {
        let blocks = match reads_all {
            true => self.refresh(tenant).await?.all_blocks().await?,
            false => self.newest(tenant).await?.quarantined().await?,
        };
        Ok(blocks.iter().filter(|block| block.is_unacknowledged_loss()).count())
    }

    /// Checks each new suspect immediately, and all suspects periodically. Never returns.
    pub fn watch_damage(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let suspects = &self.0.leaves.suspects;
            loop {
                let _ = tokio::time::timeout(RECHECK_INTERVAL, suspects.added.notified()).await;
                let tenants: Vec<TenantId> = suspects.tenants.lock().keys().cloned().collect();
                for tenant in tenants {
                    if let Err(error) = self.check_damage(&tenant).await {
                        tracing::debug!(%tenant, %error, "failed to check the catalog for damage");
                    }
                }
            }
        })
    }
}
