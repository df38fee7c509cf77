//! Merges the metric metadata of blocks within `store_gateway.max_inflight_bytes`.

use std::sync::{Arc, Mutex, PoisonError};

use tonic::Status;
use varve_block::MetadataBatch;
use varve_model::{ErrorKind, Metadata};
use varve_runtime::memory::Lease;
use varve_store_rpc::stream::at_most;
use varve_wire::{convert, status, v1};

use crate::Gateway;
use crate::admission::{MAX_BLOCK_BYTES, RequestShare};
use crate::lookups::failed;
use crate::parallel::{Sender, StopReason, read_concurrently};
use crate::scope::read_scope;

/// Size up to which a result is accepted even if other requests have filled the pool, in bytes.
const GUARANTEED_BYTES: u64 = MAX_BLOCK_BYTES;

impl Gateway {
    pub(crate) async fn run_metadata(
        &self,
        request: v1::MetadataRequest,
    ) -> Result<v1::MetadataResponse, Status> {
        let (tenant, _) = read_scope(request.scope.as_ref())?;
        let scope = self.open(request.scope, &[&[]]).await?;
        // The result has a share of its own, so that the request can always read one block.
        let merged = Arc::new(MergedMetadata::new(RequestShare::new(&self.inflight, &tenant)));
        let (metric, shared) = (request.metric, Arc::clone(&merged));
        let mut scans = read_concurrently(scope.for_metadata(), move |reader, _: Sender<()>| {
            let (metric, merged) = (metric.clone(), Arc::clone(&shared));
            async move {
                let mut inserted = Ok(());
                let scan = reader.scan_metadata(|name, entry| {
                    if inserted.is_ok() && (metric.is_empty() || name == metric) {
                        inserted = merged.insert(name, &entry);
                    }
                });
                scan.await.map_err(failed)?;
                inserted.map_err(StopReason::Failed)
            }
        });
        // The scans send no items, so this waits for the first error or for the end of all scans.
        scans.recv().await.transpose()?;
        let batch = merged.batch.lock().unwrap_or_else(PoisonError::into_inner);
        let metadata = (batch.families().take(at_most(request.limit)))
            .flat_map(|(name, set)| set.iter().map(move |m| convert::metadata(name, m)))
            .collect();
        Ok(v1::MetadataResponse { header: Some(Default::default()), metadata })
    }
}

/// The metadata that the scans of one request have found, with its reserved memory.
struct MergedMetadata {
    batch: Mutex<MetadataBatch>,
    memory: Lease,
}

impl MergedMetadata {
    fn new(share: RequestShare) -> Self {
        Self { batch: Mutex::default(), memory: share.into_lease() }
    }

    /// Adds an entry, and charges it if the batch keeps it.
    ///
    /// # Errors
    /// Fails if the entry does not fit. The error is retryable unless the request's limit is reached.
    fn insert(&self, name: &str, metadata: &Metadata) -> Result<(), Status> {
        let mut batch = self.batch.lock().unwrap_or_else(PoisonError::into_inner);
        batch.insert(name, metadata);
        let (total, reserved) = (batch.memory(), self.memory.bytes());
        if total <= reserved.max(GUARANTEED_BYTES) {
            self.memory.set(total);
            return Ok(());
        }
        self.memory.grow(total - reserved).map_err(|e| {
            let is_too_large = total > self.memory.pool().limit();
            let kind = if is_too_large { ErrorKind::CostLimit } else { ErrorKind::Unavailable };
            let message = format!(
                "failed to read metric metadata: {e}; request one metric or raise the limit"
            );
            status::status(kind, message)
        })
    }
}

#[cfg(test)]
mod tests {
    use varve_model::{MetricType, TenantId};
    use varve_runtime::memory::{MemoryPool, MemoryUse};

    use super::*;

    const LIMIT: u64 = 64 << 20;

    fn pool() -> MemoryPool {
        MemoryPool::new(4 * LIMIT).for_use(MemoryUse::BlockReads, LIMIT)
    }

    /// Merges one entry with 64 KiB of text for each of the numbered families.
    fn merge(
        pool: &MemoryPool,
        families: impl Iterator<Item = usize>,
    ) -> Result<MergedMetadata, Status> {
        let help = "x".repeat(64 << 10).into();
        let entry = Metadata { kind: MetricType::Gauge, help, unit: "".into() };
        let merged = MergedMetadata::new(RequestShare::new(pool, &TenantId::anonymous()));
        for family in families {
            merged.insert(&format!("m{family}"), &entry)?;
        }
        Ok(merged)
    }

    #[test]
    fn distinct_entries_are_charged_until_the_result_is_dropped() {
        let pool = pool();
        let merged = merge(&pool, (0..1000).map(|i| i % 100)).unwrap();
        assert_eq!(merged.batch.lock().unwrap().families().count(), 100);
        assert!(pool.used() > 100 * (64 << 10), "{}", pool.used());
        drop(merged);
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn oversized_result_fails_and_names_the_setting() {
        let error = status::error("metadata", &merge(&pool(), 0..1000).err().unwrap());
        assert!(!error.kind.is_retryable(), "{error}");
        assert!(error.message.contains("store_gateway.max_inflight_bytes"), "{error}");
    }

    #[test]
    fn full_pool_accepts_only_small_results() {
        let pool = pool();
        let other = pool.lease();
        other.force(LIMIT);
        assert!(merge(&pool, 0..10).is_ok());
        let error = status::error("metadata", &merge(&pool, 0..100).err().unwrap());
        assert!(error.kind.is_retryable(), "{error}");
    }
}
