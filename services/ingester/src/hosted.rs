//! A locally hosted replica, and the code that opens it.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify, OnceCell};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use varve_cluster::Group as Replicas;
use varve_disk::Disk;
use varve_head::{HeadConfig, MovedAwayMemory, Partition, SealLimiter, ShippedCut};
use varve_model::WINDOW_MS;
use varve_raft::{Group, GroupConfig, Host};
use varve_runtime::memory::MemoryPool;
use varve_runtime::{Clock, random_bytes};
use varve_wal::{LogError, PartitionLog, SegmentLog};

use crate::Config;
use crate::active::InactiveSeries;
use crate::confirm::is_missing;
use crate::error::{IngesterError, Result};
use crate::replicas::catch_up_with_earlier_terms;
use crate::series_handover::TenantHandovers;
use crate::series_memory::EarlyShipment;
use crate::ship::PendingBlocks;

/// Maximum bytes of unapplied log entries that are checked for samples at shutdown.
const MAX_UNAPPLIED_BYTES: usize = 1 << 20;
/// Interval between checks whether dropped stale markers are due.
const MARKER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A replica hosted by this ingester.
pub(crate) struct HostedReplica {
    /// The replica number, which also identifies its log and names its directory.
    pub replica: u64,
    /// The partition number.
    pub id: u32,
    /// The number that identifies the replica's group, which is the lowest replica number in the
    /// group.
    pub group_number: u64,
    pub partition: Arc<Partition>,
    /// The replica's Raft group, or `None` if the partition is unreplicated.
    pub group: Option<Group>,
    /// When this process opened the replica, in milliseconds since the Unix epoch.
    pub opened_ms: i64,
    /// Built but uncommitted blocks. Locked while shipping, so that each partition runs one
    /// shipping operation at a time.
    pub pending_blocks: Mutex<PendingBlocks>,
    /// The latest counts of inactive series, or `None` before the first count.
    pub inactive: parking_lot::Mutex<Option<InactiveSeries>>,
    /// The memory of the series that a split has moved away, at the last report.
    pub moved_away: parking_lot::Mutex<MovedAwayMemory>,
    pub early_shipment: parking_lot::Mutex<EarlyShipment>,
    /// Set once the partition's former groups have confirmed the move to this group.
    pub handed_over: OnceCell<()>,
    /// Whether the replica has caught up with all acknowledged entries at least once since it was
    /// opened. Until then, it may lack data that a previous ingester process already reported to a
    /// reader.
    pub is_readable: AtomicBool,
    /// The last term in which this replica, as the leader, had applied the entries of all earlier
    /// terms.
    pub caught_up_term: AtomicU64,
    /// The tenants that had series in the replica when this process opened it.
    pub initial_tenants: HashSet<String>,
    /// The tenants whose queries are known to read this partition (rule T-9), each with its result
    /// of [`crate::Ingester::earlier_heads_until`].
    pub admitted_tenants: parking_lot::RwLock<HashMap<String, i64>>,
    /// The handover of each tenant's series from the earlier heads, including ended handovers.
    pub series_handovers: parking_lot::RwLock<HashMap<String, TenantHandovers>>,
    /// Canceled when a replica that has a Raft group is found to be damaged.
    pub damaged: CancellationToken,
    /// When the replica next compares its shipped cuts with the catalogs. `None` means at once.
    pub next_catalog_check: parking_lot::Mutex<Option<tokio::time::Instant>>,
    /// Notified when a catalog lacks a shipped block.
    pub commit_lost: Notify,
    /// The current retirement stage, or 0 if the replica is not retiring.
    retirement: AtomicU8,
}

/// The retirement stage of a replica that no longer accepts batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum RetirementStage {
    /// All of the replica's samples are in blocks that every new reader sees.
    Shipped = 1,
    /// All readers that started before the `Shipped` stage have finished, so the replica can be
    /// removed.
    Unneeded = 2,
}

impl HostedReplica {
    /// Returns whether all of the replica's samples have been shipped.
    pub(crate) fn is_empty(&self) -> bool {
        let is_lost = |shipped: &ShippedCut| is_missing(&shipped.versions);
        self.partition.uncut().is_empty()
            && self.partition.unfinished_cuts().is_empty()
            && !self.partition.shipped_cuts(Duration::ZERO).iter().any(is_lost)
    }

    /// Returns the start of the oldest window with unshipped samples, in milliseconds since the
    /// Unix epoch.
    pub(crate) fn oldest_ms(&self) -> Option<i64> {
        let uncut = self.partition.uncut().into_iter().map(|cut| cut.window_end);
        let cut = self.partition.unfinished_cuts().into_iter().map(|cut| cut.window_end);
        uncut.chain(cut).min().map(|end| end.saturating_sub(WINDOW_MS))
    }

    /// Returns the series memory without the series that a split has moved away, in bytes.
    pub(crate) fn current_series_memory(&self) -> u64 {
        let MovedAwayMemory { series, released } = *self.moved_away.lock();
        self.partition.series_memory().saturating_sub(series + released)
    }

    /// Returns whether this replica is the leader, which accepts appends and ships.
    pub(crate) fn leads(&self) -> bool {
        self.group.as_ref().is_none_or(Group::leads)
    }

    /// Waits until the replica is the leader (if `leads` is true) or is not the leader (if it is
    /// false).
    pub(crate) async fn wait_until(&self, leads: bool) {
        match &self.group {
            Some(group) => group.wait_until(leads).await,
            None if leads => {}
            None => std::future::pending().await,
        }
    }

    /// Returns the error that showed the replica's sealed files or WAL entries to be damaged, if
    /// there was one. In that case, also triggers the failover to another replica.
    pub(crate) fn check_damage(&self) -> Option<String> {
        let Some(group) = &self.group else { return self.partition.damage() };
        let unreadable = group.failure().filter(|error| {
            matches!(
                error,
                LogError::Corrupt { .. } | LogError::Io { .. } | LogError::Purged { .. }
            )
        });
        let damage = self.partition.damage().or(unreadable.map(|error| error.to_string()));
        damage.inspect(|_| self.damaged.cancel())
    }

    /// Stores the dropped stale markers of HA pairs when they are due. Never returns.
    pub(crate) async fn store_dropped_markers(&self) {
        loop {
            tokio::time::sleep(MARKER_POLL_INTERVAL).await;
            if !(self.leads() && catch_up_with_earlier_terms(self).await) {
                self.partition.expire_dropped_markers();
            } else if let Err(error) = self.partition.store_dropped_markers().await {
                tracing::debug!(partition = self.id, %error, "failed to store stale markers");
            }
        }
    }

    /// Advances the replica to a retirement stage.
    pub(crate) fn set_stage(&self, stage: RetirementStage) {
        debug_assert!(
            self.partition.has_ended() && self.oldest_ms().is_none(),
            "T-5: replica {} retires while it accepts writes or has unshipped samples",
            self.replica
        );
        self.retirement.store(stage as u8, Ordering::SeqCst);
    }

    /// Returns whether the replica has reached a retirement stage.
    pub(crate) fn is(&self, stage: RetirementStage) -> bool {
        self.retirement.load(Ordering::SeqCst) >= stage as u8
    }

    /// Stops the replica. On return, nothing writes to its log or directory.
    pub(crate) async fn close(&self) {
        self.partition.close().await;
        if let Some(group) = &self.group {
            group.close().await;
        }
    }
}

/// The dependencies needed to open replicas.
pub(crate) struct Opener {
    /// Parent of the replicas' directories.
    pub dir: PathBuf,
    pub disk: Arc<dyn Disk>,
    pub log: Arc<SegmentLog>,
    pub clock: Arc<dyn Clock>,
    pub metrics: varve_head::Metrics,
    pub raft: Host,
    pub series_memory: MemoryPool,
    pub marker_memory: MemoryPool,
    pub open_samples: MemoryPool,
    pub seals: SealLimiter,
}

impl Opener {
    /// Opens a replica and its Raft group, and waits until its log is replayed.
    ///
    /// # Errors
    /// Fails if the replica is corrupt or unreadable, or if its disk is full.
    pub(crate) async fn open(
        &self,
        config: &Config,
        replica: u64,
        replicas: &Replicas,
    ) -> Result<Arc<HostedReplica>> {
        let number = log_number(replica);
        if self.log.partitions().is_empty() {
            // Create the first segment, so that a replica directory without a WAL proves that the
            // WAL was deleted.
            self.log.partition(number).purge(0).await?;
        }
        let id = replicas.partition;
        let head = HeadConfig {
            partition: id,
            shipped_retention: config.shipped_retention.0,
            cut_delay: config.cut_delay.0,
            cut_spread: config.cut_spread.0,
            late_cut_interval: config.late_cut_interval.0,
            // Keep the value below 2^62, so that references never run out. Keep it non-zero,
            // because 0 means "no reference".
            first_reference: (u64::from_le_bytes(random_bytes()) >> 2) | 1,
            series_memory: self.series_memory.clone(),
            marker_memory: self.marker_memory.clone(),
            open_samples: self.open_samples.clone(),
            seals: self.seals.clone(),
            is_replicated: replicas.members.len() > 1,
            ..HeadConfig::default()
        };
        let members: Vec<u64> = replicas.members.iter().map(|member| member.replica).collect();
        let group = (members.len() > 1)
            .then(|| self.raft.start(GroupConfig { partition: id, own: replica, members }, number));
        let log: Arc<dyn PartitionLog> = match &group {
            Some(group) => Arc::new(group.clone()),
            None => self.log.partition(number),
        };
        let (dir, metrics) = (self.replica_dir(replica), self.metrics.clone());
        let (disk, clock) = (Arc::clone(&self.disk), Arc::clone(&self.clock));
        // Replay in a separate task, so that replicas are replayed in parallel.
        let opening = tokio::spawn(Partition::open(dir, disk, log, head, clock, metrics));
        let partition = match AbortOnDropHandle::new(opening).await {
            Ok(opened) => opened.map_err(IngesterError::from),
            Err(_) => Err(IngesterError::Interrupted("partition startup")),
        };
        if let (Err(_), Some(group)) = (&partition, &group) {
            group.close().await;
        }
        let partition = partition?;
        Ok(Arc::new(HostedReplica {
            replica,
            id,
            group_number: replicas.number(),
            initial_tenants: partition.stats().tenants.keys().map(ToString::to_string).collect(),
            partition,
            group,
            opened_ms: self.clock.now_ms(),
            pending_blocks: Mutex::default(),
            inactive: parking_lot::Mutex::default(),
            moved_away: parking_lot::Mutex::default(),
            early_shipment: EarlyShipment::Idle { retained: 0 }.into(),
            handed_over: OnceCell::new(),
            is_readable: AtomicBool::new(false),
            caught_up_term: AtomicU64::new(0),
            admitted_tenants: parking_lot::RwLock::default(),
            series_handovers: parking_lot::RwLock::default(),
            damaged: CancellationToken::new(),
            next_catalog_check: parking_lot::Mutex::default(),
            commit_lost: Notify::new(),
            retirement: AtomicU8::new(0),
        }))
    }

    /// Returns whether a closed replica holds no unshipped samples, neither in its head nor in log
    /// entries that it has not applied.
    pub(crate) async fn is_closed_empty(&self, hosted: &HostedReplica) -> bool {
        let (log, applied) =
            (self.log.replica(log_number(hosted.replica)), hosted.partition.applied());
        let Ok(unapplied) = log.read(applied + 1..u64::MAX, MAX_UNAPPLIED_BYTES).await else {
            return false;
        };
        hosted.is_empty()
            && applied + unapplied.len() as u64 >= log.last()
            && !unapplied.iter().any(|entry| entry.kind.has_samples())
    }

    /// Deletes the WAL entries of a replica.
    pub(crate) async fn purge(&self, replica: u64) -> Result<()> {
        Ok(self.log.partition(log_number(replica)).purge(u64::MAX).await?)
    }

    /// Deletes the WAL entries and the directory of a replica that is no longer needed.
    pub(crate) async fn remove(&self, replica: u64) -> Result<()> {
        self.purge(replica).await?;
        let (disk, dir) = (Arc::clone(&self.disk), self.replica_dir(replica));
        crate::scope::blocking("removing a replica", move || {
            let removed = disk.remove_dir_all(&dir).and_then(|()| disk.sync_parent(&dir));
            removed.map_err(IngesterError::io("remove", &dir))
        })
        .await
    }

    pub(crate) fn replica_dir(&self, replica: u64) -> PathBuf {
        self.dir.join(replica.to_string())
    }
}

/// Returns the number of a replica's log in the WAL. The cluster table keeps IDs within 32 bits.
fn log_number(replica: u64) -> u32 {
    u32::try_from(replica).unwrap_or(u32::MAX)
}
