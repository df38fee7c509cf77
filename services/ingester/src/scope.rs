//! Validates the scope of a read: tenant, time range and partitions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::OwnedSemaphorePermit;
use varve_head::{HeadRead, Partition};
use varve_model::{Matcher, TenantId, TimeRange};
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};

/// A validated read scope.
pub(crate) struct Scope {
    pub tenant: TenantId,
    pub range: TimeRange,
    pub partitions: Vec<Arc<Partition>>,
    /// The catalog version whose blocks the reader reads in addition to the heads.
    catalog_version: u64,
}

impl Scope {
    /// Selects the matching series from each partition.
    pub(crate) fn select(&self, matchers: &[Matcher]) -> Vec<HeadRead> {
        let Self { tenant, range, partitions, catalog_version } = self;
        let select = |p: &Arc<Partition>| {
            p.select_excluding_shipped(*catalog_version, tenant, matchers, *range)
        };
        partitions.iter().map(select).collect()
    }
}

impl Ingester {
    /// Validates a scope. It covers the replicas it lists, or all local replicas if it lists none.
    ///
    /// # Errors
    /// Fails if the scope has no valid tenant. `NotOpen` if a replica is not open here, or was
    /// reopened after it was reported to the reader as up to date (invariant Q-5).
    pub(crate) fn read_scope(&self, scope: Option<&v1::Scope>) -> Result<Scope> {
        let (tenant, range) = convert::read_scope(scope)?;
        let replicas = self.replicas.read();
        let partitions = match scope.map_or(&[][..], |scope| &scope.replicas) {
            [] => {
                let topology = self.topology.borrow();
                let is_needed = |replica: &&u64| {
                    self.is_assigned(&topology, **replica) && !replicas.contains_key(replica)
                };
                if let Some(replica) = self.unopened.lock().keys().find(is_needed) {
                    return Err(IngesterError::NotOpen(*replica));
                }
                replicas.values().map(|hosted| Arc::clone(&hosted.partition)).collect()
            }
            listed => {
                let find = |replica: &u64| {
                    let hosted = replicas.get(replica);
                    let hosted = hosted.filter(|hosted| hosted.is_readable.load(Ordering::SeqCst));
                    Ok(Arc::clone(&hosted.ok_or(IngesterError::NotOpen(*replica))?.partition))
                };
                listed.iter().map(find).collect::<Result<_>>()?
            }
        };
        let catalog_version = scope.map_or(0, |scope| scope.catalog_version);
        Ok(Scope { tenant, range, partitions, catalog_version })
    }

    /// Waits for a permit to hold a snapshot of recent series.
    ///
    /// # Errors
    /// `Interrupted` if the process is shutting down.
    pub(crate) async fn permit(&self, operation: &'static str) -> Result<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.selects).acquire_owned().await;
        permit.map_err(|_| IngesterError::Interrupted(operation))
    }
}

/// Runs work that reads files or encodes samples on a blocking thread.
///
/// # Errors
/// Returns the error of `work`, or `Interrupted` if the process is shutting down.
pub(crate) async fn blocking<T: Send + 'static>(
    operation: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    varve_runtime::spawn_blocking(work).await.map_err(|_| IngesterError::Interrupted(operation))?
}
