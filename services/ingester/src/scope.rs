//! The scope of a read, checked: tenant, range and partitions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::OwnedSemaphorePermit;
use varve_head::{HeadRead, Partition};
use varve_model::{Matcher, TenantId, TimeRange};
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};

/// A checked scope.
pub(crate) struct Scope {
    pub tenant: TenantId,
    pub range: TimeRange,
    pub partitions: Vec<Arc<Partition>>,
    /// The version whose blocks are read, too.
    beside_version: u64,
}

impl Scope {
    /// What each partition has of the series that match.
    pub(crate) fn select(&self, matchers: &[Matcher]) -> Vec<HeadRead> {
        let Self { tenant, range, partitions, beside_version } = self;
        let select =
            |p: &Arc<Partition>| p.select_beside(*beside_version, tenant, matchers, *range);
        partitions.iter().map(select).collect()
    }
}

impl Ingester {
    /// Checks a scope, which is about some replicas, or all that are here.
    ///
    /// # Errors
    /// When it names no tenant; `NotOpen` when a replica is not here, or has been opened anew
    /// since the reader was told that it has all (invariant Q-5).
    pub(crate) fn read_scope(&self, scope: Option<&v1::Scope>) -> Result<Scope> {
        let (tenant, range) = convert::read_scope(scope)?;
        let replicas = self.replicas.read();
        let partitions = match scope.map_or(&[][..], |scope| &scope.replicas) {
            [] => replicas.values().map(|hosted| Arc::clone(&hosted.partition)).collect(),
            some => {
                let find = |replica: &u64| {
                    let hosted = replicas.get(replica);
                    let hosted = hosted.filter(|hosted| hosted.is_readable.load(Ordering::SeqCst));
                    Ok(Arc::clone(&hosted.ok_or(IngesterError::NotOpen(*replica))?.partition))
                };
                some.iter().map(find).collect::<Result<_>>()?
            }
        };
        let beside_version = scope.map_or(0, |scope| scope.beside_version);
        Ok(Scope { tenant, range, partitions, beside_version })
    }

    /// Waits until another snapshot of recent series may be held.
    ///
    /// # Errors
    /// `CutOff` when the process ends.
    pub(crate) async fn permit(&self, what: &'static str) -> Result<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.selects).acquire_owned().await;
        permit.map_err(|_| IngesterError::CutOff(what))
    }
}

/// Runs work that reads files or codes samples where it may block.
///
/// # Errors
/// Those of the work; `CutOff` when the process ends.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    varve_runtime::spawn_blocking(work).await.map_err(|_| IngesterError::CutOff(what))?
}
