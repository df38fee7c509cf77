//! Cuts windows and ships them: builds the blocks, uploads them, commits them to the catalog and
//! records the result in the log.
//!
//! A cut is a log entry, so a restart finds and ships any unshipped cuts. Every step is safe to
//! repeat. Each build gets a new block ID, uncommitted blocks are garbage-collected as orphans, and
//! the catalog accepts each (tenant, partition, window, cut) only once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use ulid::Ulid;
use varve_bucket::{Change, CommitOutcome, CutKey, paths};
use varve_head::{Cut, HeadError};
use varve_model::TenantId;
use varve_runtime::{Backoff, Watchdog, failpoint};
use varve_wal::LogError;
use varve_wire::v1;

use crate::Ingester;
use crate::build::BuiltBlock;
use crate::delete::SelectedSamples;
use crate::error::{IngesterError, Result};
use crate::hosted::{HostedReplica, RetirementStage};
use crate::series_memory::EarlyShipment;

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(3600);
/// Maximum number of tenants whose blocks one partition ships concurrently.
const TENANT_CONCURRENCY: usize = 32;
/// Blocks smaller than this many bytes are uploaded without waiting for an upload slot.
const SMALL_BLOCK_BYTES: u64 = 1 << 20;
/// Number of low bits that identify the replica group in the number that a cut has in the catalog.
/// The high bits hold a millisecond timestamp, and the whole number stays exactly representable in
/// JSON.
pub(crate) const GROUP_BITS: u32 = 12;
/// How long a ship request waits for groups that have no leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// Initial backoff after a failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);

/// A partition's blocks that are built but not committed.
pub(crate) type PendingBlocks = BTreeMap<(Cut, TenantId), BuiltBlock>;

/// The result of a ship request on one ingester.
#[derive(Default)]
pub(crate) struct ShipOutcome {
    /// The IDs of the new blocks.
    pub(crate) blocks: Vec<String>,
    /// The replicas that have lost their leadership before all their samples were shipped.
    pub(crate) interrupted: Vec<u64>,
}

impl Ingester {
    /// Ships all samples, regardless of age, of the partitions that this ingester leads. If the
    /// request selects samples, ships only the partitions that hold them.
    pub(crate) async fn run_ship(&self, request: v1::ShipRequest) -> Result<ShipOutcome> {
        let mut hosted = self.hosted();
        // A group that is electing a leader would otherwise be skipped by all its replicas.
        let deadline = Instant::now() + LEADER_TIMEOUT;
        for hosted in hosted.iter().filter(|hosted| !hosted.is(RetirementStage::Shipped)) {
            if let Some(group) = &hosted.group {
                let elected = timeout_at(deadline, group.has_leader()).await;
                elected.map_err(|_| IngesterError::NoLeader(hosted.id))?;
            }
        }
        if let Some(only) = request.only {
            hosted = SelectedSamples::read(&only).await?.leaders(hosted).await?;
        }
        // Ship concurrently, so that the commits can share catalog versions.
        let shipped = join_all(hosted.iter().map(|hosted| self.ship_all(hosted))).await;
        let mut outcome = ShipOutcome::default();
        for (hosted, shipped) in hosted.iter().zip(shipped) {
            match shipped {
                Ok(blocks) => outcome.blocks.extend(blocks.iter().map(Ulid::to_string)),
                Err(IngesterError::Head(HeadError::Log(LogError::NotLeader { .. }))) => {
                    outcome.interrupted.push(hosted.replica);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(outcome)
    }

    /// Returns the backoff between failed attempts to ship.
    pub(crate) fn ship_backoff(&self) -> Backoff {
        Backoff::new(MIN_BACKOFF, self.config.ship_max_backoff.0)
    }

    /// Repeatedly cuts and ships the windows that are due. If `all` is set, ships everything and
    /// returns after the first success. Backs off after failures.
    pub(crate) async fn ship_loop(&self, hosted: &HostedReplica, all: bool) {
        let mut backoff = self.ship_backoff();
        let watchdog =
            Watchdog::start("shipping", self.config.ship_check_interval.0, LONGEST_ROUND);
        loop {
            let shipped =
                if all { self.ship_all(hosted).await } else { self.ship_due(hosted).await };
            let pause = match shipped {
                Ok(_) if all => return,
                Ok(_) => {
                    watchdog.completed();
                    backoff.reset();
                    self.config.ship_check_interval.0
                }
                Err(error) => {
                    watchdog.failed(&error);
                    let pause = backoff.next_delay();
                    tracing::warn!(partition = hosted.id, %error, retry_in = ?pause, "failed to ship blocks, retrying");
                    pause
                }
            };
            // A new leader checks the catalogs at once, and a lost block is shipped again at once.
            let is_leader = hosted.leads();
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = hosted.wait_until(true), if !is_leader => {}
                () = hosted.commit_lost.notified() => {}
            }
        }
    }

    /// Cuts the windows that are due and ships all unshipped cuts.
    pub(crate) async fn ship_due(&self, hosted: &HostedReplica) -> Result<Vec<Ulid>> {
        if !hosted.leads() {
            *hosted.early_shipment.lock() = EarlyShipment::Idle { retained: 0 };
            return Ok(Vec::new());
        }
        let mut pending_blocks = hosted.pending_blocks.lock().await;
        for key in hosted.partition.due(self.clock.now_ms()) {
            hosted.partition.cut(key.window_end, false).await?;
        }
        self.start_early_shipment(hosted).await?;
        let checked = self.check_catalogs(hosted).await;
        let shipped = self.ship_cuts(hosted, &mut pending_blocks).await?;
        self.finish_early_shipment(hosted).await?;
        checked.map(|()| shipped)
    }

    /// Cuts all windows and ships all unshipped cuts.
    pub(crate) async fn ship_all(&self, hosted: &HostedReplica) -> Result<Vec<Ulid>> {
        if !hosted.leads() {
            return Ok(Vec::new());
        }
        let mut pending_blocks = hosted.pending_blocks.lock().await;
        for key in hosted.partition.uncut() {
            hosted.partition.cut(key.window_end, true).await?;
        }
        self.ship_cuts(hosted, &mut pending_blocks).await
    }

    /// Ships the partition's unshipped cuts, oldest first. A cut that fails to build does not block
    /// the others, but an unavailable bucket stops the attempt.
    pub(crate) async fn ship_cuts(
        &self,
        hosted: &HostedReplica,
        pending_blocks: &mut PendingBlocks,
    ) -> Result<Vec<Ulid>> {
        let shipped = self.ship_new_cuts(hosted, pending_blocks).await;
        if shipped.as_ref().is_err_and(|error| error.kind().is_retryable()) {
            return shipped;
        }
        self.ship_again(hosted, pending_blocks).await?;
        shipped
    }

    async fn ship_new_cuts(
        &self,
        hosted: &HostedReplica,
        pending_blocks: &mut PendingBlocks,
    ) -> Result<Vec<Ulid>> {
        let partition = hosted.id.to_string();
        let unshipped = self.metrics.unshipped.with_label_values(&[&partition]);
        let cuts = hosted.partition.unfinished_cuts();
        let mut left = i64::try_from(cuts.len()).unwrap_or(i64::MAX);
        unshipped.set(left);
        let mut blocks = Vec::new();
        let mut first_error = None;
        for cut in cuts {
            let timer = self.metrics.ship_seconds.start_timer();
            match self.ship_cut(hosted, pending_blocks, cut, &mut blocks).await {
                Ok(()) => {
                    timer.observe_duration();
                    self.metrics.cuts_shipped.inc();
                    left -= 1;
                    unshipped.set(left);
                }
                Err(error) => {
                    timer.stop_and_discard();
                    self.metrics.ship_failures.inc();
                    let bucket_down = error.kind().is_retryable();
                    first_error.get_or_insert(error);
                    if bucket_down {
                        break;
                    }
                }
            }
        }
        first_error.map_or(Ok(blocks), Err)
    }

    /// Ships the blocks of a cut, for many tenants concurrently. Small blocks spend most of their
    /// time waiting for the disk and the bucket.
    async fn ship_cut(
        &self,
        hosted: &HostedReplica,
        pending_blocks: &mut PendingBlocks,
        cut: Cut,
        blocks: &mut Vec<Ulid>,
    ) -> Result<()> {
        let (pending_blocks, bucket_down) = (Mutex::new(pending_blocks), AtomicBool::new(false));
        let one = |tenant: TenantId| async {
            if bucket_down.load(Ordering::Relaxed) {
                return None;
            }
            let shipped = self.ship_tenant(hosted, &pending_blocks, cut, &tenant).await;
            if shipped.as_ref().is_err_and(|error| error.kind().is_retryable()) {
                bucket_down.store(true, Ordering::Relaxed);
            }
            Some((tenant, shipped))
        };
        // Let started tenants finish even after a failure, so that their built blocks are kept.
        let all = stream::iter(hosted.partition.cut_tenants(&cut)).map(one);
        let all: Vec<_> = all.buffer_unordered(TENANT_CONCURRENCY).collect().await;
        let (mut versions, mut first_error) = (BTreeMap::new(), None);
        for (tenant, shipped) in all.into_iter().flatten() {
            match shipped {
                Ok((version, block)) => {
                    blocks.extend(block);
                    versions.insert(tenant, version);
                }
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        if let Some(error) = first_error {
            return Err(error);
        }
        failpoint!("ship.before-shipped", |_| Err(IngesterError::Failpoint("before-shipped")));
        hosted.partition.shipped(&cut, versions).await?;
        self.check_catalogs_soon(hosted);
        failpoint!("ship.after-shipped", |_| Err(IngesterError::Failpoint("after-shipped")));
        tracing::info!(
            partition = hosted.id,
            window_end = cut.window_end,
            cut = cut.number,
            "shipped blocks to the bucket"
        );
        Ok(())
    }

    /// Builds one block if necessary, then uploads and commits it. Returns the catalog version that
    /// contains the cut, and the block ID if this attempt committed it.
    pub(crate) async fn ship_tenant(
        &self,
        hosted: &HostedReplica,
        pending_blocks: &Mutex<&mut PendingBlocks>,
        cut: Cut,
        tenant: &TenantId,
    ) -> Result<(u64, Option<Ulid>)> {
        let key = (cut, tenant.clone());
        let newest = self.catalog.refresh(tenant).await?;
        if newest.has_cut(self.key(hosted, &cut)).await? {
            // An earlier commit succeeded but its response was lost. Drop the leftover block.
            pending_blocks.lock().remove(&key);
            return Ok((newest.version(), None));
        }
        // Under disk pressure, build one block at a time, because space is reserved for only one.
        let low_space = self.disk.is_under_pressure();
        let _exclusive = if low_space { Some(self.single_build.lock().await) } else { None };
        let existing = pending_blocks.lock().remove(&key);
        let mut built = match existing {
            Some(built) => built,
            None => {
                failpoint!("ship.before-build", |_| Err(IngesterError::Failpoint("before-build")));
                self.build(hosted, cut, tenant, newest.version()).await?
            }
        };
        match self.upload_and_commit(hosted, &cut, tenant, &mut built).await {
            Ok(committed) => {
                // If the cut was already committed, another attempt's block is the valid one.
                let now = matches!(committed, CommitOutcome::Applied { .. });
                if now {
                    self.metrics.blocks_shipped.inc();
                    self.metrics.bytes_shipped.inc_by(built.block.entry.size());
                }
                Ok((committed.version(), now.then_some(built.block.entry.id)))
            }
            Err(error) => {
                // Keep the block for the next attempt if the error is transient and disk space
                // allows. Otherwise (for example, if the block is too old or a file is missing),
                // the block is rebuilt.
                if error.kind().is_retryable() && !low_space {
                    pending_blocks.lock().insert(key, built);
                }
                Err(error)
            }
        }
    }

    async fn upload_and_commit(
        &self,
        hosted: &HostedReplica,
        cut: &Cut,
        tenant: &TenantId,
        built: &mut BuiltBlock,
    ) -> Result<CommitOutcome> {
        let entry = &built.block.entry;
        let permit = match entry.size() {
            0..SMALL_BLOCK_BYTES => None,
            _ => Some(self.uploads.acquire().await),
        };
        let permit =
            permit.transpose().map_err(|_| crate::IngesterError::Interrupted("block upload"))?;
        for (name, file) in built.block.files.iter().skip(built.uploaded) {
            let path = paths::block_file(tenant, entry.id, name);
            self.catalog.bucket().put_file(&path, file).await?;
            built.uploaded += 1;
            if built.uploaded == 1 {
                failpoint!("ship.after-upload-some", |_| Err(IngesterError::Failpoint(
                    "after-upload-some"
                )));
            }
        }
        drop(permit);
        failpoint!("ship.before-commit", |_| Err(IngesterError::Failpoint("before-commit")));
        let change = Change::ship(self.key(hosted, cut), vec![entry.clone()]);
        let committed = self.catalog.commit(tenant, change).await?;
        failpoint!("ship.after-commit", |_| Err(IngesterError::Failpoint("after-commit")));
        Ok(committed)
    }

    /// Returns the key that identifies a cut in the catalog.
    pub(crate) fn key(&self, hosted: &HostedReplica, cut: &Cut) -> CutKey {
        let cut_number = catalog_number(hosted, cut);
        CutKey { partition: hosted.id, window_end: cut.window_end, cut: cut_number }
    }
}

/// Returns the cut's number in the catalog, which is the same on all replicas.
///
/// While a partition moves, two groups may cut the same window in the same millisecond. The low
/// bits distinguish their cuts.
pub(crate) fn catalog_number(hosted: &HostedReplica, cut: &Cut) -> u64 {
    (cut.number << GROUP_BITS) | (hosted.group_number & ((1 << GROUP_BITS) - 1))
}
