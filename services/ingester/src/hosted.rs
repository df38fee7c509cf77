//! A replica that is hosted here, and how it is opened.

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
use crate::ship::Waiting;

/// A replica that is hosted here.
pub(crate) struct Hosted {
    /// Its number, by which its log and its folder are named, too.
    pub replica: u64,
    /// The number of its partition.
    pub id: u32,
    /// The lowest number of its group.
    pub group_number: u64,
    pub partition: Arc<Partition>,
    /// Its part in the group; `None` = it is alone.
    pub group: Option<Group>,
    /// Held while shipping, so that each partition ships one thing at a time.
    pub waiting: Mutex<Waiting>,
    /// Active series of large tenants, as they were counted last.
    pub active: parking_lot::Mutex<BTreeMap<TenantId, u64>>,
    /// Set when the former groups of its partition know of this one.
    pub handed_over: OnceCell<()>,
    /// Whether it has had all that was acknowledged at some time since it was opened. Until
    /// then it may have less than an earlier process has told a reader of.
    pub is_readable: AtomicBool,
    /// How far it is with leaving.
    leaving: AtomicU8,
}

/// How far a replica is that nothing comes into any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Leaving {
    /// All that it has is in blocks that whoever begins to read now knows.
    Shipped = 1,
    /// Nobody who has begun before reads any more.
    Unneeded = 2,
}

impl Hosted {
    /// Whether everything in it has shipped.
    pub(crate) fn is_empty(&self) -> bool {
        self.partition.uncut().is_empty() && self.partition.unfinished_cuts().is_empty()
    }

    /// Begin of the first window of which it has samples that have not shipped, in
    /// milliseconds since the epoch.
    pub(crate) fn oldest_ms(&self) -> Option<i64> {
        let uncut = self.partition.uncut().into_iter().map(|cut| cut.window_end);
        let cut = self.partition.unfinished_cuts().into_iter().map(|cut| cut.window_end);
        uncut.chain(cut).min().map(|end| end.saturating_sub(WINDOW_MS))
    }

    /// Whether this replica takes appends, and ships.
    pub(crate) fn leads(&self) -> bool {
        self.group.as_ref().is_none_or(Group::leads)
    }

    /// Returns when it does, or does not any more.
    pub(crate) async fn wait_until(&self, leads: bool) {
        let changed = match &self.group {
            Some(group) => group.wait_until(leads).await,
            None => leads,
        };
        if !changed {
            std::future::pending::<()>().await;
        }
    }

    /// Notes how far it is with leaving.
    pub(crate) fn leave(&self, so_far: Leaving) {
        self.leaving.store(so_far as u8, Ordering::SeqCst);
    }

    /// Whether it is so far.
    pub(crate) fn is(&self, so_far: Leaving) -> bool {
        self.leaving.load(Ordering::SeqCst) >= so_far as u8
    }

    /// Ends its work. When it returns nobody writes to its log and folder any more.
    pub(crate) async fn close(&self) {
        self.partition.close().await;
        if let Some(group) = &self.group {
            group.close().await;
        }
    }
}

/// What replicas are opened with.
pub(crate) struct Opener {
    /// Each replica has a folder in it.
    pub dir: PathBuf,
    pub disk: Arc<dyn Disk>,
    pub log: Arc<SegmentLog>,
    pub clock: Arc<dyn Clock>,
    pub metrics: varve_head::Metrics,
    pub links: Arc<Links>,
    pub timing: Timing,
    /// Bytes of each replica's log that are kept for those which were away.
    pub retained: Arc<AtomicU64>,
}

impl Opener {
    /// Opens replicas, each with its group, all at once; returns when their logs are
    /// replayed. One without a group is from before there were replicas, and has the
    /// number of its partition.
    ///
    /// # Errors
    /// When one of them is corrupt or cannot be read.
    pub(crate) async fn open(
        &self,
        config: &Config,
        replicas: impl IntoIterator<Item = (u64, Option<Arc<Replicas>>)>,
    ) -> Result<Vec<Arc<Hosted>>> {
        let mut opening = JoinSet::new();
        for (replica, of) in replicas {
            let number = u32::try_from(replica).unwrap_or(u32::MAX);
            let id = of.as_ref().map_or(number, |group| group.partition);
            let head = HeadConfig {
                partition: id,
                hold: config.hold.0,
                cut_delay: config.cut_delay.0,
                cut_spread: config.cut_spread.0,
                late_cut_interval: config.late_cut_interval.0,
                // Below 2^62, so that it never runs out; above 0, which means none.
                first_reference: (u64::from_le_bytes(random_bytes()) >> 2) | 1,
                ..HeadConfig::default()
            };
            let members = of.iter().flat_map(|group| group.members.iter().map(|m| m.replica));
            let members: Vec<u64> = members.collect();
            let group_number = of.as_ref().map_or(replica, |group| group.number());
            let (group, log): (_, Arc<dyn PartitionLog>) = if members.len() > 1 {
                let (timing, retained) = (self.timing, Arc::clone(&self.retained));
                let config = GroupConfig { own: replica, members, timing, retained };
                let links = Arc::clone(&self.links);
                let group = Group::start(config, self.log.replica(number), links);
                (Some(group.clone()), Arc::new(group))
            } else {
                (None, self.log.partition(number))
            };
            let (dir, metrics) = (self.folder(replica), self.metrics.clone());
            let (disk, clock) = (Arc::clone(&self.disk), Arc::clone(&self.clock));
            opening.spawn(async move {
                let partition = Partition::open(dir, disk, log, head, clock, metrics).await?;
                Ok::<_, IngesterError>(Hosted {
                    replica,
                    id,
                    group_number,
                    partition,
                    group,
                    waiting: Mutex::default(),
                    active: parking_lot::Mutex::default(),
                    handed_over: OnceCell::new(),
                    is_readable: AtomicBool::new(false),
                    leaving: AtomicU8::new(0),
                })
            });
        }
        let mut opened = Vec::with_capacity(opening.len());
        while let Some(one) = opening.join_next().await {
            let one = one.map_err(|_| IngesterError::CutOff("opening a partition"))??;
            opened.push(Arc::new(one));
        }
        Ok(opened)
    }

    /// Whether the disk has anything of a replica.
    pub(crate) fn has(&self, replica: u64) -> bool {
        let number = u32::try_from(replica).unwrap_or(u32::MAX);
        self.log.partition(number).held_bytes() > 0 || self.disk.stat(&self.folder(replica)).is_ok()
    }

    /// Removes all that the disk has of a replica that nobody needs. Blocks.
    pub(crate) async fn remove(&self, replica: u64) -> Result<()> {
        let number = u32::try_from(replica).unwrap_or(u32::MAX);
        self.log.partition(number).purge(u64::MAX).await?;
        let (disk, folder) = (Arc::clone(&self.disk), self.folder(replica));
        crate::scope::blocking("removing a replica", move || {
            let removed = disk.remove_dir_all(&folder).and_then(|()| disk.sync_parent(&folder));
            removed.map_err(IngesterError::io("remove", &folder))
        })
        .await
    }

    fn folder(&self, replica: u64) -> PathBuf {
        self.dir.join(replica.to_string())
    }
}

/// Whether a replica is from before there were any: its partition's only log.
pub(crate) fn is_from_before(replica: u64) -> bool {
    replica < FIRST_REPLICA
}
