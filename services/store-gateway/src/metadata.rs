//! Merges the metric metadata of blocks within `store_gateway.max_inflight_bytes`.

use std::collections::{BTreeMap, BTreeSet};

use tonic::Status;
use varve_model::{ErrorKind, Metadata};
use varve_runtime::memory::Lease;
use varve_store_rpc::stream::at_most;
use varve_wire::{convert, status, v1};

use crate::Gateway;
use crate::admission::{MAX_BLOCK_BYTES, RequestShare};
use crate::lookups::failed;
use crate::parallel::{put, read_concurrently};
use crate::scope::read_scope;

/// Maximum number of entries that a block's task sends at once. Queued batches are not reserved.
const BATCH_ENTRIES: usize = 256;
/// The memory of a merged entry without its text, in bytes.
const ENTRY_BYTES: usize = 700;
/// Size up to which a result is accepted even if other requests have filled the pool, in bytes.
const GUARANTEED_BYTES: u64 = MAX_BLOCK_BYTES;

impl Gateway {
    pub(crate) async fn run_metadata(
        &self,
        request: v1::MetadataRequest,
    ) -> Result<v1::MetadataResponse, Status> {
        let (tenant, _) = read_scope(request.scope.as_ref())?;
        let scope = self.open(request.scope, &[&[]]).await?;
        let metric = request.metric;
        let mut batches = read_concurrently(scope.for_metadata(), move |reader, send| {
            let metric = metric.clone();
            async move {
                let mut entries = reader.metadata().await.map_err(failed)?;
                entries.retain(|(name, _)| metric.is_empty() || *name == metric);
                for batch in entries.chunks(BATCH_ENTRIES) {
                    put(&send, batch.to_vec()).await?;
                }
                Ok(())
            }
        });
        // The result has a share of its own, so that the request can always read one block.
        let mut merged = MergedMetadata::new(RequestShare::new(&self.inflight, &tenant));
        while let Some(batch) = batches.recv().await.transpose()? {
            for (name, metadata) in batch {
                merged.insert(name, metadata)?;
            }
        }
        let metadata = (merged.families.iter().take(at_most(request.limit)))
            .flat_map(|(name, set)| set.iter().map(|m| convert::metadata(name, m)))
            .collect();
        Ok(v1::MetadataResponse { header: Some(Default::default()), metadata })
    }
}

/// The distinct metadata of each metric family, with its reserved memory.
struct MergedMetadata {
    families: BTreeMap<String, BTreeSet<Metadata>>,
    memory: Lease,
}

impl MergedMetadata {
    fn new(share: RequestShare) -> Self {
        Self { families: BTreeMap::new(), memory: share.into_lease() }
    }

    /// Adds an entry, ignoring duplicates.
    ///
    /// # Errors
    /// Fails if the entry does not fit. The error is retryable unless the request's limit is reached.
    fn insert(&mut self, name: String, metadata: Metadata) -> Result<(), Status> {
        if self.families.get(&name).is_some_and(|known| known.contains(&metadata)) {
            return Ok(());
        }
        // The response holds a second copy of the text.
        let text = name.len() + metadata.help.len() + metadata.unit.len();
        let bytes = (ENTRY_BYTES + 2 * text) as u64;
        let total = self.memory.bytes() + bytes;
        if total <= GUARANTEED_BYTES {
            self.memory.force(bytes);
        } else if let Err(e) = self.memory.grow(bytes) {
            let is_too_large = total > self.memory.pool().limit();
            let kind = if is_too_large { ErrorKind::CostLimit } else { ErrorKind::Unavailable };
            let message = format!(
                "failed to read metric metadata: {e}; request one metric or raise the limit"
            );
            return Err(status::status(kind, message));
        }
        self.families.entry(name).or_default().insert(metadata);
        Ok(())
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
        let mut merged = MergedMetadata::new(RequestShare::new(pool, &TenantId::anonymous()));
        for family in families {
            merged.insert(format!("m{family}"), entry.clone())?;
        }
        Ok(merged)
    }

    #[test]
    fn distinct_entries_are_charged_until_the_result_is_dropped() {
        let pool = pool();
        let merged = merge(&pool, (0..1000).map(|i| i % 100)).unwrap();
        assert_eq!(merged.families.len(), 100);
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
