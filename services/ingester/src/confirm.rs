//! Confirms that the catalog still contains what the ingester has shipped.
//!
//! A commit can disappear: the bucket is restored from a backup, or a faulty store lets one
//! manifest overwrite another. A cut is therefore released only after the catalog in the bucket has
//! been read again. A missing cut is shipped again. If samples that were already released are
//! missing, a possible loss is recorded.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use varve_bucket::Snapshot;
use varve_bucket::catalog::CutKey;
use varve_head::{Cut, NOT_IN_CATALOG, ReleasedCuts, ShippedCut};
use varve_model::{Error, ErrorKind, TenantId, WINDOW_MS};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;
use crate::ship::{GROUP_BITS, PendingBlocks};

/// How long the partitions of this ingester share one read of a tenant's catalog.
const SHARE_FOR: Duration = Duration::from_secs(2);
/// Timeout for reading one catalog. It bounds the delay of a seal while the bucket is unavailable.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between two checks of all catalogs of a partition.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Time after shipping at which a concurrent commit can no longer overwrite the ingester's commit.
const CHECK_DELAY_AFTER_SHIPPING: Duration = Duration::from_secs(5);
/// The interval between two checks per tenant, which limits the request rate.
const CHECK_INTERVAL_PER_TENANT: Duration = Duration::from_secs(1);
/// Maximum number of catalogs that one partition reads concurrently.
const TENANT_CONCURRENCY: usize = 32;

/// A catalog version, and the time at which its read began.
type CatalogRead = Arc<tokio::sync::Mutex<Option<(Arc<Snapshot>, Instant)>>>;

/// The most recent read of each tenant's catalog from the bucket.
#[derive(Default)]
pub(crate) struct CatalogReads(Mutex<HashMap<TenantId, CatalogRead>>);

impl Ingester {
    /// Returns the cuts that were shipped at least `age` ago and that the catalog is known to contain.
    /// Returns no cuts while the store is unsuitable.
    pub(crate) async fn cuts_to_release(&self, hosted: &HostedReplica, age: Duration) -> Vec<Cut> {
        if self.catalog.bucket().suspension().is_some() {
            return Vec::new();
        }
        let (since, mut confirmed) = (shared_since(), Vec::new());
        for shipped in hosted.partition.shipped_cuts(age) {
            match self.confirm_cut(hosted, shipped, since).await {
                Ok(cut) => confirmed.extend(cut),
                Err(error) => {
                    tracing::warn!(partition = hosted.id, %error, "failed to confirm that the catalog lists shipped blocks, keeping their samples");
                    if error.kind().is_retryable() {
                        break;
                    }
                }
            }
        }
        confirmed
    }

    /// Returns the cuts among `cuts` that the catalog contains. The others are marked for shipping.
    pub(crate) async fn confirm_cuts(
        &self,
        hosted: &HostedReplica,
        cuts: Vec<ShippedCut>,
    ) -> Result<Vec<Cut>> {
        let (since, mut confirmed) = (shared_since(), Vec::new());
        for shipped in cuts {
            confirmed.extend(self.confirm_cut(hosted, shipped, since).await?);
        }
        Ok(confirmed)
    }

    /// Returns the cut if the catalogs of all its tenants have contained it at some time after `since`.
    async fn confirm_cut(
        &self,
        hosted: &HostedReplica,
        ShippedCut { cut, versions, .. }: ShippedCut,
        since: Instant,
    ) -> Result<Option<Cut>> {
        let check = |(tenant, version): (TenantId, u64)| async move {
            let is_listed = version != NOT_IN_CATALOG
                && self.is_listed(hosted, &cut, (&tenant, version), since).await?;
            Ok::<_, IngesterError>((tenant, if is_listed { version } else { NOT_IN_CATALOG }))
        };
        let checked = stream::iter(versions.clone()).map(check).buffered(TENANT_CONCURRENCY);
        let checked: BTreeMap<TenantId, u64> = checked.try_collect().await?;
        let is_confirmed = !is_missing(&checked);
        if checked != versions {
            hosted.partition.shipped(&cut, checked).await?;
            hosted.commit_lost.notify_one();
        }
        Ok(is_confirmed.then_some(cut))
    }

    async fn is_listed(
        &self,
        hosted: &HostedReplica,
        cut: &Cut,
        (tenant, version): (&TenantId, u64),
        since: Instant,
    ) -> Result<bool> {
        // A shared read may predate the commit, so only a new read proves that the cut is missing.
        for since in [since, Instant::now()] {
            let stored = self.stored_catalog(tenant, since).await?;
            if stored.version() >= version && stored.has_cut(self.key(hosted, cut)).await? {
                return Ok(true);
            }
        }
        tracing::error!(%tenant, partition = hosted.id, window_end = cut.window_end, version, "the catalog has lost a shipped block, shipping it again");
        self.metrics.lost_commits.inc();
        self.catalog.bucket().suspect_lost_write();
        *hosted.next_catalog_check.lock() = None;
        Ok(false)
    }

    /// Returns the tenant's catalog as the bucket has stored it at some time after `since`.
    async fn stored_catalog(&self, tenant: &TenantId, since: Instant) -> Result<Arc<Snapshot>> {
        let read = Arc::clone(self.catalog_reads.0.lock().entry(tenant.clone()).or_default());
        let read = async {
            let mut read = read.lock().await;
            if let Some((stored, _)) = read.as_ref().filter(|(_, started)| *started > since) {
                return Ok(Arc::clone(stored));
            }
            let started = Instant::now();
            let stored = self.catalog.reload(tenant).await?;
            *read = Some((Arc::clone(&stored), started));
            Ok(stored)
        };
        timeout(READ_TIMEOUT, read).await.unwrap_or_else(|_| {
            let text =
                format!("failed to read the catalog of tenant {tenant} within {READ_TIMEOUT:?}");
            Err(IngesterError::CatalogCheck(Error::new(ErrorKind::Unavailable, text)))
        })
    }

    /// Schedules a check of the commits that a partition has just made. Readers rely on the heads to
    /// notice a lost commit soon (`Catalog::settled_version`).
    pub(crate) fn check_catalogs_soon(&self, hosted: &HostedReplica) {
        if self.catalog.bucket().has_concurrent_remote_writers() {
            let mut next = hosted.next_catalog_check.lock();
            *next = next.map(|_| Instant::now() + CHECK_DELAY_AFTER_SHIPPING);
        }
    }

    /// Compares everything that a partition has shipped with the catalogs, if a check is due. A
    /// tenant whose catalog is damaged does not affect the others.
    ///
    /// # Errors
    /// Fails if the bucket or the controller is unavailable. The check then remains due.
    pub(crate) async fn check_catalogs(&self, hosted: &HostedReplica) -> Result<()> {
        if hosted.next_catalog_check.lock().is_some_and(|at| Instant::now() < at) {
            return Ok(());
        }
        let skip_if_damaged = |result: Result<()>| match result {
            Err(error) if !error.kind().is_retryable() => {
                tracing::warn!(partition = hosted.id, %error, "failed to compare shipped blocks with the catalog");
                Ok(())
            }
            result => result,
        };
        let (since, released) = (shared_since(), hosted.partition.released_cuts());
        let tenants = u32::try_from(released.len()).unwrap_or(u32::MAX);
        for shipped in hosted.partition.shipped_cuts(Duration::ZERO) {
            skip_if_damaged(self.confirm_cut(hosted, shipped, since).await.map(drop))?;
        }
        let check = |(tenant, cuts)| self.check_released(hosted, tenant, cuts, since);
        let checks = stream::iter(released).map(check).buffer_unordered(TENANT_CONCURRENCY);
        checks.map(skip_if_damaged).try_collect::<()>().await?;
        let interval = (CHECK_INTERVAL_PER_TENANT * tenants).max(MIN_CHECK_INTERVAL);
        *hosted.next_catalog_check.lock() = Some(Instant::now() + interval);
        Ok(())
    }

    /// Records a possible loss if the tenant's catalog lacks samples that the head has released.
    async fn check_released(
        &self,
        hosted: &HostedReplica,
        tenant: TenantId,
        released: ReleasedCuts,
        since: Instant,
    ) -> Result<()> {
        let (mut from_ms, mut lost) = (i64::MIN, Vec::new());
        for since in [since, Instant::now()] {
            let stored = self.stored_catalog(&tenant, since).await?;
            lost = self.unreported_losses(hosted, &stored, &released).await?;
            if lost.is_empty() && stored.version() >= released.version {
                return Ok(());
            }
            let starts = lost.iter().map(|cut| cut.window_end.saturating_sub(WINDOW_MS));
            from_ms = starts.fold(stored.complete_until_ms(), i64::min);
        }
        tracing::error!(%tenant, partition = hosted.id, from_ms, "the catalog has lost blocks whose samples were already released");
        // Record the loss first, because the following steps remove the evidence.
        if let Some(cluster) = &self.cluster {
            cluster.record_bucket_rollback(from_ms).await.map_err(IngesterError::CatalogCheck)?;
        }
        for cut in lost {
            self.catalog.mark_loss_reported(&tenant, cut).await?;
        }
        Ok(self.catalog.advance_to(&tenant, released.version).await?)
    }

    /// Returns the released cuts that `stored` lacks and whose loss has not been reported.
    async fn unreported_losses(
        &self,
        hosted: &HostedReplica,
        stored: &Snapshot,
        released: &ReleasedCuts,
    ) -> Result<Vec<CutKey>> {
        // The catalog may forget older cuts. A cut's number is not below the time of the cut.
        let memory_ms = self.catalog.config().commit_dedup_window.as_ms() / 2;
        let oldest = u64::try_from(self.clock.now_ms().saturating_sub(memory_ms)).unwrap_or(0);
        let mut lost = Vec::new();
        for &(window_end, number) in released.recent.iter().filter(|(_, number)| *number >= oldest)
        {
            let cut = self.key(hosted, &Cut { window_end, number, term: 0, index: 0 });
            // The low bits identify the replica group, which changes if the group is dissolved.
            let is_same = |other: &CutKey| {
                other.partition == cut.partition && other.cut >> GROUP_BITS == number
            };
            if !stored.cuts(window_end).await?.iter().any(is_same)
                && !self.catalog.is_loss_reported(stored.tenant(), cut).await?
            {
                lost.push(cut);
            }
        }
        Ok(lost)
    }

    /// Ships the blocks that the catalog has lost.
    pub(crate) async fn ship_again(
        &self,
        hosted: &HostedReplica,
        pending_blocks: &mut PendingBlocks,
    ) -> Result<()> {
        let pending_blocks = Mutex::new(pending_blocks);
        for ShippedCut { cut, mut versions, .. } in hosted.partition.shipped_cuts(Duration::ZERO) {
            if !is_missing(&versions) {
                continue;
            }
            for (tenant, version) in versions.iter_mut().filter(|(_, v)| **v == NOT_IN_CATALOG) {
                *version = self.ship_tenant(hosted, &pending_blocks, cut, tenant).await?.0;
            }
            hosted.partition.shipped(&cut, versions).await?;
            self.check_catalogs_soon(hosted);
        }
        Ok(())
    }
}

/// Returns whether the catalog of some tenant lacks a cut's block.
pub(crate) fn is_missing(versions: &BTreeMap<TenantId, u64>) -> bool {
    versions.values().any(|version| *version == NOT_IN_CATALOG)
}

/// Returns the earliest time at which a read that can still be shared has begun.
fn shared_since() -> Instant {
    Instant::now().checked_sub(SHARE_FOR).unwrap_or_else(Instant::now)
}
