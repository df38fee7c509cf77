//! Validates the scope of a read: tenant, time range, hash range and partitions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::stream::{BoxStream, Stream, StreamExt};
use varve_head::{Partition, Selection};
use varve_model::{HashRange, Matcher, TenantId, TimeRange};
use varve_runtime::cpu::CpuShare;
use varve_runtime::memory::Lease;
use varve_runtime::{FairPermit, Interrupt};
use varve_store_rpc::known::KnownSeries;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};

/// The memory that each read may use without a reservation, in bytes. Large reads therefore cannot
/// make small ones fail. `ingester.select_concurrency` bounds the total.
const READ_ALLOWANCE: u64 = 256 << 10;

/// A validated read scope.
pub(crate) struct Scope {
    pub cpu: CpuShare,
    pub tenant: TenantId,
    pub range: TimeRange,
    pub hash_range: HashRange,
    pub partitions: Vec<Arc<Partition>>,
    /// Maximum number of series that a select may match. 0 means no limit.
    pub max_series: u64,
    /// The catalog version whose blocks the reader reads in addition to the heads.
    pub catalog_version: u64,
}

/// The permission to hold a snapshot of recent series, and the memory reserved for it.
pub(crate) struct ReadPermit {
    _slot: FairPermit,
    memory: Lease,
    /// The unused part of [`READ_ALLOWANCE`].
    allowance: u64,
}

impl Scope {
    /// Selects the matching series from each partition. The caller must keep `permit` for as long
    /// as the selections exist.
    ///
    /// # Errors
    /// `ReadsOverloaded` if the memory for the snapshots cannot be reserved. `TooManySeries` if
    /// more than `max_series` series match. Also fails soon after `interrupt` is triggered.
    pub(crate) fn select(
        &self,
        matchers: &[Matcher],
        known: &KnownSeries,
        permit: &mut ReadPermit,
        interrupt: &Interrupt,
    ) -> Result<Vec<Selection>> {
        let mut series = 0;
        let select = |partition: &Arc<Partition>| {
            let selection = partition.find(&self.tenant, matchers, self.hash_range, interrupt)?;
            let selection = selection.without_known_labels(|source| known.of(source));
            series += selection.len() as u64;
            if self.max_series > 0 && series > self.max_series {
                return Err(IngesterError::TooManySeries(self.max_series));
            }
            match permit.allowance.checked_sub(selection.read_memory()) {
                Some(left) => permit.allowance = left,
                None => permit
                    .memory
                    .grow(selection.read_memory())
                    .map_err(IngesterError::ReadsOverloaded)?,
            }
            Ok(selection)
        };
        self.partitions.iter().map(select).collect()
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
        let hash_range = convert::read_hash_range(scope.and_then(|scope| scope.hash_range))?;
        let cpu = CpuShare::of(tenant.as_str());
        Ok(Scope { cpu, tenant, range, hash_range, partitions, max_series: 0, catalog_version })
    }

    /// Waits for a permit to hold a snapshot of recent series.
    ///
    /// # Errors
    /// `Interrupted` if the process is shutting down.
    pub(crate) async fn permit(
        &self,
        scope: &Scope,
        operation: &'static str,
    ) -> Result<ReadPermit> {
        scope.cpu.turn().await;
        let slot = self.selects.acquire(scope.tenant.as_str()).await;
        let _slot = slot.map_err(|_| IngesterError::Interrupted(operation))?;
        let memory = self.read_memory.tenant(scope.tenant.as_str()).lease();
        Ok(ReadPermit { _slot, memory, allowance: READ_ALLOWANCE })
    }

    /// Runs a part of a lookup on a blocking thread, in a turn of the scope's tenant. Dropping the
    /// future triggers the interrupt that `work` receives.
    ///
    /// # Errors
    /// Fails like [`blocking`].
    pub(crate) async fn interruptible<T: Send + 'static>(
        &self,
        scope: &Arc<Scope>,
        operation: &'static str,
        work: impl FnOnce(&Scope, &Interrupt) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        scope.cpu.turn().await;
        let slot = self.lookups.acquire(scope.tenant.as_str()).await;
        let slot = slot.map_err(|_| IngesterError::Interrupted(operation))?;
        let (scope, interrupt) = (Arc::clone(scope), Interrupt::default());
        let _guard = interrupt.on_drop();
        blocking(operation, move || {
            let _slot = slot;
            scope.cpu.run(|| work(&scope, &interrupt))
        })
        .await
    }
}

/// Like [`blocking`], but in a turn of the tenant whose share is `cpu`.
pub(crate) async fn paced<T: Send + 'static>(
    cpu: CpuShare,
    operation: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    cpu.turn().await;
    blocking(operation, move || cpu.run(work)).await
}

/// Returns a stream with the items of `stream` that triggers `interrupt` when it is dropped.
pub(crate) fn interrupt_on_drop<T: 'static>(
    stream: impl Stream<Item = T> + Send + 'static,
    interrupt: &Interrupt,
) -> BoxStream<'static, T> {
    let guard = interrupt.on_drop();
    let holding_guard = stream.inspect(move |_| {
        let _guard = &guard;
    });
    holding_guard.boxed()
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
