//! The per-tenant commit queue. All changes that arrive while a process writes one manifest are
//! batched into its next manifest.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::oneshot;
use varve_block::{BLOCK_JSON, BlockEntry, FILTER_FILE};
use varve_model::TenantId;

use super::error::{CatalogError, Result};
use super::tenant::{Inner, Tenant};
use super::{Change, CommitOutcome, deletions};
use crate::paths;

/// Maximum number of changes in one version.
const MAX_BATCH: usize = 1024;
/// Maximum number of concurrent HEAD requests when checking a block's files.
const HEADS_IN_FLIGHT: usize = 8;

/// The changes that are waiting to be committed.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: VecDeque<Pending>,
    /// Whether a worker task is processing the queue.
    running: bool,
}

impl Queue {
    /// Moves waiting changes into `batch`, up to the maximum batch size.
    pub(crate) fn fill_batch(&mut self, batch: &mut Vec<Pending>) {
        let capacity = MAX_BATCH.saturating_sub(batch.len()).min(self.waiting.len());
        batch.extend(self.waiting.drain(..capacity));
    }
}

/// A queued change and the channel for its result.
pub(crate) struct Pending {
    pub(crate) change: Change,
    pub(crate) reply: oneshot::Sender<Result<CommitOutcome>>,
}

impl Inner {
    /// Validates a change, queues it and waits for its result.
    pub(crate) fn submit(
        self: Arc<Self>,
        tenant: &TenantId,
        state: Arc<Tenant>,
        change: Change,
    ) -> BoxFuture<'_, Result<CommitOutcome>> {
        Box::pin(async move {
            validate(&change)?;
            self.check_files(tenant, &change.add).await?;
            let (reply, result) = oneshot::channel();
            let start = {
                let mut queue = state.queue.lock();
                queue.waiting.push_back(Pending { change, reply });
                !std::mem::replace(&mut queue.running, true)
            };
            if start {
                // Commit in a separate task, so that canceling this caller does not cancel other
                // callers' changes.
                varve_runtime::spawn(run_worker(self, tenant.clone(), state));
            }
            result.await.unwrap_or(Err(CatalogError::Abandoned))
        })
    }

    /// Checks that all files of each block are in the bucket, and that each block is younger than
    /// half of `catalog.orphan_min_age`. Garbage collection could delete an older block before the
    /// commit completes (invariant C-6).
    async fn check_files(&self, tenant: &TenantId, blocks: &[BlockEntry]) -> Result<()> {
        for entry in blocks {
            self.check_age(entry.id, self.config.orphan_min_age.as_ms() / 2)?;
            self.check_complete(tenant, entry).await?;
        }
        Ok(())
    }

    /// Checks that every file of a block is in the bucket with the size given in its entry. Fails
    /// with `BlockFile` otherwise. The filter file is not checked, because readers do not need it.
    pub(crate) async fn check_complete(&self, tenant: &TenantId, entry: &BlockEntry) -> Result<()> {
        let named = entry.files.iter().map(|(name, file)| (name.as_str(), Some(file.size)));
        let named = named.filter(|(name, _)| *name != FILTER_FILE);
        let files: Vec<_> = named.chain([(BLOCK_JSON, None)]).collect();
        stream::iter(files)
            .map(Ok)
            .try_for_each_concurrent(HEADS_IN_FLIGHT, |(name, size)| async move {
                let path = paths::block_file(tenant, entry.id, name);
                let detail = match self.bucket.head(&path).await {
                    Ok(info) => match size.filter(|size| *size != info.size) {
                        Some(size) => format!("size is {} bytes, expected {size}", info.size),
                        None => return Ok(()),
                    },
                    Err(error) if error.is_not_found() => "not found".to_owned(),
                    Err(error) => return Err(error.into()),
                };
                Err(CatalogError::BlockFile { id: entry.id, file: name.to_owned(), detail })
            })
            .await
    }

    /// Rejects a block that is at least `limit_ms` old. As in garbage collection, the age is
    /// computed from the timestamp in the block ID.
    pub(crate) fn check_age(&self, id: ulid::Ulid, limit_ms: i64) -> Result<()> {
        let requested_at_ms = i64::try_from(id.timestamp_ms()).unwrap_or(i64::MAX);
        let age_ms = self.clock.now_ms().saturating_sub(requested_at_ms);
        if age_ms < limit_ms {
            return Ok(());
        }
        Err(CatalogError::BlockTooOld { id, age_ms, limit_ms })
    }
}

/// Rejects a change that is invalid regardless of the catalog's content.
fn validate(change: &Change) -> Result<()> {
    let invalid = |detail: String| Err(CatalogError::Invalid(detail));
    if let Some(requested) = &change.delete {
        deletions::validate(&requested.deletion)?;
    }
    let lists = !change.add.is_empty() || !change.remove.is_empty();
    let erases = change.delete.is_some() || change.clean.is_some();
    if !lists
        && !erases
        && change.quarantine.is_none()
        && change.release.is_none()
        && change.raw_horizon.is_none()
    {
        return invalid("the change does not add, remove or quarantine any block".to_owned());
    }
    let mut ids = std::collections::HashSet::new();
    for entry in &change.add {
        if entry.range.is_empty() {
            return invalid(format!("the range of block {} is empty", entry.id));
        }
        if !ids.insert(entry.id) {
            return invalid(format!("block {} is added twice", entry.id));
        }
    }
    for removed in &change.remove {
        if !ids.insert(removed.id) {
            return invalid(format!("block {} appears twice in the change", removed.id));
        }
    }
    Ok(())
}

/// Commits batches until the queue is empty.
async fn run_worker(inner: Arc<Inner>, tenant: TenantId, state: Arc<Tenant>) {
    /// A guard that resets the queue if the worker panics, so that a new worker can start.
    struct WorkerGuard<'a>(&'a Tenant);
    impl Drop for WorkerGuard<'_> {
        fn drop(&mut self) {
            let mut queue = self.0.queue.lock();
            queue.running = false;
            // Dropping the reply channels makes the waiting callers fail with `Abandoned`.
            queue.waiting.clear();
        }
    }
    let running = WorkerGuard(&state);
    // Let other changes that are ready now join the first batch.
    tokio::task::yield_now().await;
    loop {
        let mut batch = Vec::new();
        {
            let mut queue = state.queue.lock();
            if queue.waiting.is_empty() {
                queue.running = false;
                std::mem::forget(running);
                return;
            }
            queue.fill_batch(&mut batch);
        }
        inner.commit_batch(&tenant, &state, batch).await;
    }
}
