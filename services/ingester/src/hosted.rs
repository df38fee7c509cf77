//! A locally hosted replica, and the code that opens it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use tokio::sync::{Mutex, OnceCell};
use tokio::task::JoinSet;
use varve_cluster::{FIRST_REPLICA, Group as Replicas};
use varve_disk::Disk;
use varve_head::{HeadConfig, Partition};
use varve_model::TenantId;
use varve_model::WINDOW_MS;
use varve_raft::{Group, GroupConfig, Timing};
use varve_runtime::{Clock, random_bytes};
use varve_wal::{PartitionLog, SegmentLog};

use crate::Config;
use crate::error::{IngesterError, Result};
use crate::links::Links;
use crate::ship::PendingBlocks;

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
    /// Built but uncommitted blocks. Locked while shipping, so that each partition runs one
    /// shipping operation at a time.
    pub pending_blocks: Mutex<PendingBlocks>,
    /// The latest active series counts of large tenants.
    pub active: parking_lot::Mutex<BTreeMap<TenantId, u64>>,
    /// Set once the partition's former groups have confirmed the move to this group.
    pub handed_over: OnceCell<()>,
    /// Whether the replica has caught up with all acknowledged entries at least once since it was
    /// opened. Until then, it may lack data that a previous ingester process already reported to a
    /// reader.
    pub is_readable: AtomicBool,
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
        self.partition.uncut().is_empty() && self.partition.unfinished_cuts().is_empty()
    }

    /// Returns the start of the oldest window with unshipped samples, in milliseconds since the
    /// Unix epoch.
    pub(crate) fn oldest_ms(&self) -> Option<i64> {
        let uncut = self.partition.uncut().into_iter().map(|cut| cut.window_end);
        let cut = self.partition.unfinished_cuts().into_iter().map(|cut| cut.window_end);
        uncut.chain(cut).min().map(|end| end.saturating_sub(WINDOW_MS))
    }

    /// Returns whether this replica is the leader, which accepts appends and ships.
    pub(crate) fn leads(&self) -> bool {
        self.group.as_ref().is_none_or(Group::leads)
    }

    /// Waits until the replica is the leader (if `leads` is true) or is not the leader (if it is
    /// false).
    pub(crate) async fn wait_until(&self, leads: bool) {
        let changed = match &self.group {
            Some(group) => group.wait_until(leads).await,
            None => leads,
        };
        if !changed {
            std::future::pending::<()>().await;
        }
    }

    /// Advances the replica to a retirement stage.
    pub(crate) fn set_stage(&self, stage: RetirementStage) {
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
    pub links: Arc<Links>,
    pub timing: Timing,
    /// Bytes of each replica's log retained for followers that must catch up.
    pub retained: Arc<AtomicU64>,
}

impl Opener {
    /// Opens replicas and their Raft groups concurrently, and waits until their logs are replayed.
    /// A replica without a group predates replication and uses its partition's number.
    ///
    /// # Errors
    /// Fails if any replica is corrupt or unreadable.
    pub(crate) async fn open(
        &self,
        config: &Config,
        replicas: impl IntoIterator<Item = (u64, Option<Arc<Replicas>>)>,
    ) -> Result<Vec<Arc<HostedReplica>>> {
        let mut opening = JoinSet::new();
        for (replica, topology_group) in replicas {
            let number = u32::try_from(replica).unwrap_or(u32::MAX);
            let id = topology_group.as_ref().map_or(number, |group| group.partition);
            let head = HeadConfig {
                partition: id,
                shipped_retention: config.shipped_retention.0,
                cut_delay: config.cut_delay.0,
                cut_spread: config.cut_spread.0,
                late_cut_interval: config.late_cut_interval.0,
                // Keep the value below 2^62, so that references never run out. Keep it non-zero,
                // because 0 means "no reference".
                first_reference: (u64::from_le_bytes(random_bytes()) >> 2) | 1,
                ..HeadConfig::default()
            };
            let members =
                topology_group.iter().flat_map(|group| group.members.iter().map(|m| m.replica));
            let members: Vec<u64> = members.collect();
            let group_number = topology_group.as_ref().map_or(replica, |group| group.number());
            let (group, log): (_, Arc<dyn PartitionLog>) = if members.len() > 1 {
                let (timing, retained) = (self.timing, Arc::clone(&self.retained));
                let config = GroupConfig { own: replica, members, timing, retained };
                let links = Arc::clone(&self.links);
                let group = Group::start(config, self.log.replica(number), links);
                (Some(group.clone()), Arc::new(group))
            } else {
                (None, self.log.partition(number))
            };
            let (dir, metrics) = (self.replica_dir(replica), self.metrics.clone());
            let (disk, clock) = (Arc::clone(&self.disk), Arc::clone(&self.clock));
            opening.spawn(async move {
                let partition = Partition::open(dir, disk, log, head, clock, metrics).await?;
                Ok::<_, IngesterError>(HostedReplica {
                    replica,
                    id,
                    group_number,
                    partition,
                    group,
                    pending_blocks: Mutex::default(),
                    active: parking_lot::Mutex::default(),
                    handed_over: OnceCell::new(),
                    is_readable: AtomicBool::new(false),
                    retirement: AtomicU8::new(0),
                })
            });
        }
        let mut opened = Vec::with_capacity(opening.len());
        while let Some(one) = opening.join_next().await {
            let one = one.map_err(|_| IngesterError::Interrupted("partition startup"))??;
            opened.push(Arc::new(one));
        }
        Ok(opened)
    }

    /// Returns whether the disk has any data of a replica.
    pub(crate) fn has(&self, replica: u64) -> bool {
        let number = u32::try_from(replica).unwrap_or(u32::MAX);
        self.log.partition(number).held_bytes() > 0
            || self.disk.stat(&self.replica_dir(replica)).is_ok()
    }

    /// Deletes the WAL entries and the directory of a replica that is no longer needed.
    pub(crate) async fn remove(&self, replica: u64) -> Result<()> {
        let number = u32::try_from(replica).unwrap_or(u32::MAX);
        self.log.partition(number).purge(u64::MAX).await?;
        let (disk, dir) = (Arc::clone(&self.disk), self.replica_dir(replica));
        crate::scope::blocking("removing a replica", move || {
            let removed = disk.remove_dir_all(&dir).and_then(|()| disk.sync_parent(&dir));
            removed.map_err(IngesterError::io("remove", &dir))
        })
        .await
    }

    fn replica_dir(&self, replica: u64) -> PathBuf {
        self.dir.join(replica.to_string())
    }
}

/// Returns whether a replica predates replication and is its partition's only log.
pub(crate) fn is_legacy_replica(replica: u64) -> bool {
    replica < FIRST_REPLICA
}
