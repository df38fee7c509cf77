//! Removes the data of tenants whose grace period has ended.
//!
//! The samples take the path of a series deletion: ingesters ship them, the catalog records the
//! deletion, and ingesters release them. The blocks are removed from the catalog instead of being
//! rewritten, and garbage collection deletes their files. The empty catalog stays, because
//! ingesters would report a missing catalog as data loss. A purge is repeated until no data remains,
//! because a partition can change its leader between two steps.
//!
//! Every step can be repeated, so any node can continue an interrupted purge. A stalled node must
//! not remove data that was written after the name was restored. Each step therefore first lists
//! the data, then checks that the deletion is unchanged, and removes only the listed data.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{sleep, timeout};
use varve_bucket::catalog::Cause;
use varve_bucket::{Change, paths};
use varve_model::{Error, ErrorKind, TenantId, TimeRange};
use varve_service::{DeletionState, TenantDeletion};
use varve_wire::{convert, v1};

use crate::TenantManager;
use crate::records::{self, Record};

/// Timeout for one attempt to purge a tenant.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum number of objects that are deleted concurrently.
const DELETE_CONCURRENCY: usize = 16;

/// Returns the selection of all data that ingesters hold for a tenant.
fn whole_tenant(tenant: &TenantId) -> v1::Samples {
    v1::Samples { scope: Some(convert::scope(tenant, TimeRange::ALL)), selectors: Vec::new() }
}

impl TenantManager {
    /// Purges all tenants that are due.
    ///
    /// # Errors
    /// Returns the first error after finishing the other tenants.
    pub(crate) async fn purge_due_tenants(&self) -> Result<(), Error> {
        let due = self.start_purges().await?;
        if due.is_empty() {
            return Ok(());
        }
        self.reload_on_all_nodes().await?;
        // All nodes now reject writes. Wait for the writes that were already in flight.
        sleep(self.deps.write_timeout).await;
        let mut outcome = Ok(());
        for (tenant, record) in due {
            let timed_out = |_| {
                Err(Error::new(ErrorKind::Timeout, format!("timed out after {PURGE_TIMEOUT:?}")))
            };
            let result = timeout(PURGE_TIMEOUT, self.purge(&tenant, &record)).await;
            let name_tenant = |e: Error| Error::new(e.kind, format!("tenant {tenant}: {e}"));
            outcome = outcome.and(result.unwrap_or_else(timed_out).map_err(name_tenant));
        }
        outcome.and(self.reload_on_all_nodes().await)
    }

    /// Ends the grace periods that have expired, and returns all tenants to purge.
    async fn start_purges(&self) -> Result<Vec<(TenantId, Record)>, Error> {
        let known = self.records.lock().clone();
        let mut due = Vec::new();
        for (tenant, record) in known {
            let Some(deletion) = record.deletion else {
                self.update_kept_limits(&tenant, &record).await?;
                continue;
            };
            let record = match deletion.state {
                DeletionState::Scheduled if self.has_passed(deletion.purge_at_ms).await? => {
                    self.advance(&tenant, &record, DeletionState::Purging).await?
                }
                DeletionState::Scheduled => {
                    self.update_kept_limits(&tenant, &record).await?;
                    None
                }
                DeletionState::Purging => Some(record),
                // A node that could not read the deletions may have accepted writes. If the check
                // fails, the purge reports the cause.
                DeletionState::Deleted
                    if self.had_series(&tenant) && self.has_data(&tenant).await.unwrap_or(true) =>
                {
                    self.advance(&tenant, &record, DeletionState::Purging).await?
                }
                DeletionState::Deleted => None,
            };
            due.extend(record.map(|record| (tenant, record)));
        }
        Ok(due)
    }

    /// Records the tenant's limits again if its entry has changed since `record`. After a cancellation,
    /// the limits are recorded only until the tenant has an entry again.
    async fn update_kept_limits(&self, tenant: &TenantId, record: &Record) -> Result<(), Error> {
        let Some(configured) = self.deps.kept_limits.configured(tenant) else { return Ok(()) };
        let limits = record.deletion.map(|_| configured);
        if limits != record.limits {
            self.append_record(tenant, Record { limits, ..record.next(record.deletion) }).await?;
        }
        Ok(())
    }

    /// Returns whether both this node's clock and the bucket's clock have reached `time_ms`.
    async fn has_passed(&self, time_ms: i64) -> Result<bool, Error> {
        Ok(self.deps.clock.now_ms() >= time_ms && self.bucket_time_ms().await? >= time_ms)
    }

    /// Returns whether the tenant had series at the last poll.
    fn had_series(&self, tenant: &TenantId) -> bool {
        self.cluster_usage.lock().get(tenant.as_str()).is_some_and(|usage| usage.active_series > 0)
    }

    /// Returns whether the tenant has series in an ingester or blocks in its catalog. Ships its
    /// series first, which fails unless its partitions have leaders.
    pub(crate) async fn has_data(&self, tenant: &TenantId) -> Result<bool, Error> {
        self.deps.roles.ship_samples(whole_tenant(tenant)).await?;
        let (usage, _) = self.gather(tenant.as_str()).await;
        Ok(usage.values().any(|usage| usage.active_series > 0)
            || self.deps.catalog.refresh(tenant).await?.block_count() > 0)
    }

    /// Moves a deletion to `state`. Returns `None` if the deletion has changed since `record`.
    async fn advance(
        &self,
        tenant: &TenantId,
        record: &Record,
        state: DeletionState,
    ) -> Result<Option<Record>, Error> {
        let changed_ms = self.bucket_time_ms().await?;
        let deletion = record.deletion.map(|old| TenantDeletion { state, changed_ms, ..old });
        self.append_record(tenant, record.next(deletion)).await
    }

    async fn is_unchanged(&self, tenant: &TenantId, record: &Record) -> Result<bool, Error> {
        Ok(records::newest(self.bucket(), tenant).await? == *record)
    }

    fn purge<'a>(
        &'a self,
        tenant: &'a TenantId,
        record: &'a Record,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.deps.roles.ship_samples(whole_tenant(tenant)).await?;
            self.remove_blocks(tenant, record).await?;
            self.deps.roles.release_samples(whole_tenant(tenant)).await?;
            self.remove_objects(tenant, record).await?;
            if self.has_data(tenant).await? {
                return Err(Error::new(ErrorKind::Unavailable, "data remains after the purge"));
            }
            self.cluster_usage.lock().remove(tenant.as_str());
            if self.advance(tenant, record, DeletionState::Deleted).await?.is_some() {
                tracing::info!(%tenant, "purged a deleted tenant");
            }
            Ok(())
        })
    }

    /// Removes all blocks from the catalog. A deletion of all series covers the blocks that the
    /// catalog does not list, and provides a receipt.
    async fn remove_blocks(&self, tenant: &TenantId, record: &Record) -> Result<(), Error> {
        let catalog = &self.deps.catalog;
        let started_ms = record.deletion.map_or(0, |deletion| deletion.changed_ms);
        let mut snapshot = catalog.refresh(tenant).await?;
        // An empty catalog that has changed during the purge already has the series deletion.
        let is_done = snapshot.version() == 0 || snapshot.created_ms() > started_ms;
        if (snapshot.block_count() > 0 || !is_done) && self.is_unchanged(tenant, record).await? {
            catalog.delete_all(tenant, snapshot.version()).await?;
        }
        // A concurrent compaction can replace blocks before they are removed.
        while snapshot.block_count() > 0 && self.is_unchanged(tenant, record).await? {
            let blocks = snapshot.all_blocks().await?;
            catalog.commit(tenant, Change::remove(Cause::Erase, &blocks)).await?;
            snapshot = catalog.refresh(tenant).await?;
        }
        Ok(())
    }

    /// Deletes the uploaded rules, alert state, pushed groups and queried selectors.
    async fn remove_objects(&self, tenant: &TenantId, record: &Record) -> Result<(), Error> {
        let mut objects = self.deps.roles.alert_state_objects(tenant).await?;
        for directory in paths::tenant_directories(tenant) {
            objects.extend(self.bucket().list(&directory).await?.into_iter().map(|o| o.path));
        }
        if !self.is_unchanged(tenant, record).await? {
            return Ok(());
        }
        let deletes =
            stream::iter(objects).map(|path| async move { self.bucket().delete(&path).await });
        Ok(deletes.buffer_unordered(DELETE_CONCURRENCY).try_collect::<()>().await?)
    }
}
