//! The head of one ingest partition: its public face.
//!
//! Every change goes through the log ([`crate::task`] applies it); reads take
//! a snapshot under a short lock. Sealing stands in [`crate::sealing`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use varve_disk::Disk;
use varve_model::{Matcher, PageBuilder, TenantId, TimeRange};
use varve_runtime::Clock;
use varve_wal::{EntryKind, PartitionLog};
use varve_wire::v1::Cardinality;

use crate::append::{self, Reserved};
use crate::cardinality;
use crate::copies::Copies;
use crate::decoded_batches::DecodedBatches;
use crate::entry::{CutEntry, ShippedEntry};
use crate::pending_proposals::PendingProposals;
use crate::replay::replay;
use crate::seal::{self, Opened, Sealer};
use crate::select::select;
use crate::state::{Applied, ENDED};
use crate::stats::PartitionStats;
use crate::task::{self, Shared};
use crate::vocabulary;
use crate::{
    AppendLimits, AppendOutcome, Cut, CutKey, CutRead, DiskUse, FamilyMetadata, HeadAnswer,
    HeadConfig, HeadError, HeadRead, LabelSets, Metrics, Result, SealDigest, SeriesExemplars,
};

/// The head of one ingest partition.
///
/// Dropping it stops applying soon; what is in the log is applied again by the
/// next [`Partition::open`]. [`Partition::close`] waits until nothing is at
/// work any more: a seal that has begun is finished.
pub struct Partition {
    inner: Arc<Inner>,
    /// The task that applies the log; it ends with the set.
    applier: Mutex<JoinSet<()>>,
}

pub(crate) struct Inner {
    pub(crate) shared: Arc<Shared>,
    pub(crate) reserved: Reserved,
    pub(crate) copies: Copies,
    pub(crate) log: Arc<dyn PartitionLog>,
    pub(crate) config: HeadConfig,
    pub(crate) clock: Arc<dyn Clock>,
    /// Held while a seal is written.
    pub(crate) sealer: Arc<Mutex<Sealer>>,
    /// One proposal of a seal at a time.
    pub(crate) sealing: Mutex<()>,
    /// One cut at a time.
    cutting: Mutex<()>,
}

impl Partition {
    /// Opens the partition in `dir`: loads the last seal and replays the log
    /// behind it. Returns when all of it is applied; a seal that was interrupted
    /// is finished meanwhile. Several partitions may be opened at once, each
    /// replays in a task of its own.
    ///
    /// # Errors
    /// `Corrupt` names the sealed file and offset that are damaged; nothing is
    /// changed then. `Entry` when the log does not continue the last seal.
    pub async fn open(
        dir: PathBuf,
        disk: Arc<dyn Disk>,
        log: Arc<dyn PartitionLog>,
        config: HeadConfig,
        clock: Arc<dyn Clock>,
        metrics: Metrics,
    ) -> Result<Arc<Self>> {
        let (partition, verify) = (config.partition, config.verify_on_open);
        let load = move || seal::load(disk, dir, partition, verify);
        let Opened { state, sealer } = blocking(partition, load).await??;
        let from = state.applied;
        let (failure, _) = watch::channel(None);
        let (applied, _) = watch::channel(from);
        let shared = Arc::new(Shared {
            partition,
            state: RwLock::new(state),
            applied,
            waiters: PendingProposals::default(),
            offered: DecodedBatches::default(),
            failure,
            metrics,
        });
        let inner = Arc::new(Inner {
            shared,
            reserved: Reserved::default(),
            copies: Copies::default(),
            log,
            config,
            clock,
            sealer: Arc::new(Mutex::new(sealer)),
            sealing: Mutex::new(()),
            cutting: Mutex::new(()),
        });
        let (events, interrupted) = replay(&inner, from).await?;
        let last = inner.log.last();
        if last < from {
            let detail = format!("the log ends at {last}, the last seal is of {from}");
            return Err(HeadError::Entry { index: from, detail });
        }
        if let Some(job) = interrupted {
            inner.begin_seal(inner.sealer().await, job);
        }
        let mut applier = JoinSet::new();
        applier.spawn(task::run(Arc::clone(&inner), events));
        let partition = Self { inner, applier: Mutex::new(applier) };
        partition.stats();
        Ok(Arc::new(partition))
    }

    /// Appends an encoded [`varve_wire::batch::WriteBatch`]. What was accepted
    /// is durable and in the answer of every later read when this returns.
    ///
    /// # Errors
    /// `Invalid` when the bytes are no batch; `Unavailable` when the log takes
    /// no entries. Dropping the future does not take the batch back.
    pub async fn append(&self, batch: Bytes, limits: AppendLimits) -> Result<AppendOutcome> {
        append::append(&self.inner, 0, batch, limits).await
    }

    /// Appends a batch of an HA pair's server, named by a hash other than 0. What
    /// another server of the tenant has sent already counts as accepted and is not
    /// stored again; [`HaDedup`](varve_model::HaDedup) says what that is.
    ///
    /// # Errors
    /// As [`Partition::append`]; `Unavailable` also when the samples of the other
    /// server did not become durable.
    pub async fn append_of(
        &self,
        server: u64,
        batch: Bytes,
        limits: AppendLimits,
    ) -> Result<AppendOutcome> {
        append::append(&self.inner, server, batch, limits).await
    }

    /// Has no batch taken any more, whoever appends it: what is here by then is all
    /// there will be. Durable when it returns.
    ///
    /// # Errors
    /// `Unavailable` when the log takes no entries.
    pub async fn end(&self) -> Result<()> {
        if !self.has_ended() {
            self.inner.propose(EntryKind::End, Bytes::new()).await?;
        }
        Ok(())
    }

    /// Whether an [`Partition::end`] has been applied.
    pub fn has_ended(&self) -> bool {
        self.inner.shared.state.read().next_reference == ENDED
    }

    /// Returns when the entry with this index is applied.
    pub async fn reach(&self, index: u64) {
        let mut applied = self.inner.shared.applied.subscribe();
        // The sender lives as long as `self`.
        let _ = applied.wait_for(|applied| *applied >= index).await;
    }

    /// The series that match, with chunks that may reach beyond the range.
    pub fn select(&self, tenant: &TenantId, matchers: &[Matcher], range: TimeRange) -> HeadRead {
        self.select_beside(0, tenant, matchers, range)
    }

    /// As [`Partition::select`] for who reads the blocks that a version of the
    /// tenant's catalog names, too: less what is in those, or in such that were
    /// made of them. In the hold time nothing is read twice then.
    pub fn select_beside(
        &self,
        version: u64,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> HeadRead {
        select(&self.inner.shared.state, tenant, matchers, (range, version))
    }

    /// Label sets that match and have samples in the range, in no particular
    /// order, in slices.
    pub fn series(&self, tenant: &TenantId, matchers: &[Matcher], range: TimeRange) -> LabelSets {
        LabelSets::new(Arc::clone(&self.inner.shared), tenant, matchers, range)
    }

    /// Adds the label names of the series that match; returns the seam's
    /// version, see [`HeadRead::released_at`].
    pub fn label_names(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        page: &mut PageBuilder,
    ) -> u64 {
        vocabulary::list(&self.inner.shared, tenant, (None, matchers), range, page)
    }

    /// Adds the values of one label of the series that match; returns the
    /// seam's version, see [`HeadRead::released_at`].
    pub fn label_values(
        &self,
        tenant: &TenantId,
        name: &str,
        matchers: &[Matcher],
        range: TimeRange,
        page: &mut PageBuilder,
    ) -> u64 {
        vocabulary::list(&self.inner.shared, tenant, (Some(name), matchers), range, page)
    }

    /// Exemplars in the range of series that match one of the selectors,
    /// sorted by labels. Reads sealed files (it blocks).
    pub fn exemplars(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<HeadAnswer<SeriesExemplars>> {
        let read = self.inner.shared.state.read().exemplars(tenant, selectors, range);
        read.decode()
    }

    /// Metadata, sorted by family; of one family only when `metric` names one.
    /// At most `limit` families (0 = all).
    pub fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
        limit: usize,
    ) -> HeadAnswer<FamilyMetadata> {
        self.inner.shared.state.read().metadata(tenant, metric, limit)
    }

    /// What a tenant's series consist of; at most `limit` entries of each kind.
    pub fn cardinality(&self, tenant: &TenantId, limit: usize) -> Cardinality {
        cardinality::count(&self.inner.shared.state, tenant, limit)
    }

    /// Counts the series that still get samples: whose newest lies within `within_ms` of
    /// the tenant's. Of tenants that have at least so many series.
    pub fn active_series(&self, least: usize, within_ms: i64) -> BTreeMap<TenantId, u64> {
        cardinality::active(&self.inner.shared.state, least, within_ms)
    }

    /// Writes everything in memory to files and purges the log behind it; lets
    /// go of what has shipped longer than the hold time ago. All of it is
    /// durable when this returns. Does nothing when nothing happened since.
    ///
    /// Dropping the future does not stop the seal.
    ///
    /// # Errors
    /// When the disk is full or fails: the partition goes on without the seal.
    pub async fn seal(&self) -> Result<()> {
        self.inner.seal(self.inner.config.hold, false).await
    }

    /// As [`Partition::seal`], but what has shipped leaves at once, whatever the hold
    /// time.
    ///
    /// # Errors
    /// As those of a seal.
    pub async fn release(&self) -> Result<()> {
        self.inner.seal(Duration::ZERO, false).await
    }

    /// As [`Partition::seal`], on a disk that is short of room: what has
    /// shipped leaves at once, whatever the hold time, chunks are not merged,
    /// and names of series that are gone are kept less long.
    ///
    /// # Errors
    /// As those of a seal.
    pub async fn seal_for_room(&self) -> Result<()> {
        self.inner.seal(Duration::ZERO, true).await
    }

    /// The digest at the last seal, which is the same on all replicas; `None` when that
    /// was applied longer than `within` ago.
    pub fn digest(&self, within: Duration) -> Option<SealDigest> {
        let now = self.inner.clock.monotonic();
        self.inner.shared.state.read().digest.done_within(within, now)
    }

    /// What the partition takes of the disk, and is about to.
    pub fn disk_use(&self) -> DiskUse {
        DiskUse::of(&self.inner.shared.state.read(), self.inner.log.held_bytes())
    }

    /// Bytes of memory that were taken since the last seal: about what the
    /// next one gives back, and what a restart replays.
    pub fn unsealed_bytes(&self) -> u64 {
        let state = self.inner.shared.state.read();
        state.memory().saturating_sub(state.settled) as u64
    }

    /// Windows that should be cut at `now_ms`, oldest first.
    pub fn due(&self, now_ms: i64) -> Vec<CutKey> {
        let after = millis(self.inner.config.cut_delay) + cut_share(&self.inner.config);
        let state = self.inner.shared.state.read();
        let max_time = state.max_time().unwrap_or(i64::MIN);
        let uncut = state.windows.by_end.iter().filter(|(_, w)| w.uncut > 0);
        let due = uncut.filter(|(end, window)| match window.cuts.last() {
            None => {
                let at = end.saturating_add(after);
                at <= max_time || at <= now_ms
            }
            Some(last) => self.inner.may_cut_again(last.at_ms, now_ms),
        });
        due.map(|(end, _)| CutKey { window_end: *end }).collect()
    }

    /// Windows that hold samples which are in no cut, oldest first.
    pub fn uncut(&self) -> Vec<CutKey> {
        let state = self.inner.shared.state.read();
        let uncut = state.windows.by_end.iter().filter(|(_, w)| w.uncut > 0);
        uncut.map(|(end, _)| CutKey { window_end: *end }).collect()
    }

    /// Cuts a window: what is in it now becomes one cut. `None` when it holds
    /// no uncut samples, or (unless `force`) was cut too short a time ago.
    pub async fn cut(&self, window_end: i64, force: bool) -> Result<Option<Cut>> {
        let inner = &self.inner;
        let _one = inner.cutting.lock().await;
        let now = inner.clock.now_ms();
        let number = {
            let state = inner.shared.state.read();
            let window = state.windows.by_end.get(&window_end);
            let Some(window) = window.filter(|w| w.uncut > 0) else { return Ok(None) };
            let too_soon = window.cuts.last().filter(|c| !inner.may_cut_again(c.at_ms, now));
            if too_soon.is_some() && !force {
                return Ok(None);
            }
            // Milliseconds, so that many cuts at once hardly run ahead of the
            // clock: a head that lost its disk must not give a number twice.
            let clock = u64::try_from(now).unwrap_or(0);
            clock.max(state.windows.last_number.saturating_add(1))
        };
        let entry = CutEntry { window_end, number, at_ms: now };
        match inner.propose(EntryKind::Cut, entry.encode()).await? {
            Applied::Cut(cut) => Ok(cut),
            _ => Err(inner.shared.stopped()),
        }
    }

    /// Tenants that have samples or exemplars in a cut, sorted.
    pub fn cut_tenants(&self, cut: &Cut) -> Vec<TenantId> {
        self.inner.shared.state.read().cut_tenants(cut)
    }

    /// A tenant's series of a cut, in block order. Always the same content for
    /// the same cut.
    ///
    /// # Errors
    /// `NoCut` when there is no such cut, or its samples have left the head.
    pub fn cut_series(&self, cut: &Cut, tenant: &TenantId) -> Result<CutRead> {
        CutRead::new(Arc::clone(&self.inner.shared), *cut, tenant.clone())
    }

    /// Cuts that have not shipped, oldest window first. After a restart these
    /// are to be shipped again, with the same number and content.
    pub fn unfinished_cuts(&self) -> Vec<Cut> {
        self.inner.shared.state.read().windows.unfinished()
    }

    /// Records that the blocks of a cut are committed: by tenant, the catalog
    /// version that names its block. Durable when it returns. The samples stay
    /// readable for the hold time.
    ///
    /// # Errors
    /// `NoCut` when there is no such cut; `NotShipped` when a tenant that has
    /// samples in it is missing in `versions`.
    pub async fn shipped(&self, cut: &Cut, versions: BTreeMap<TenantId, u64>) -> Result<()> {
        let Cut { window_end, number, .. } = *cut;
        {
            let state = self.inner.shared.state.read();
            let known = state.windows.find(window_end, number);
            let known = known.ok_or(HeadError::NoCut { window_end, number })?;
            if known.shipped.is_some() {
                return Ok(());
            }
            let missing = state.cut_tenants(cut).into_iter().find(|t| !versions.contains_key(t));
            if let Some(tenant) = missing {
                return Err(HeadError::NotShipped { window_end, number, tenant });
            }
        }
        let at_ms = self.inner.clock.now_ms();
        let entry = ShippedEntry { window_end, number, at_ms, versions };
        self.inner.propose(EntryKind::Shipped, entry.encode()).await?;
        Ok(())
    }

    /// What the partition holds; also brings its gauges up to date.
    pub fn stats(&self) -> PartitionStats {
        let stats = self.inner.shared.state.read().stats();
        stats.export(self.inner.shared.partition, &self.inner.shared.metrics);
        stats
    }

    /// Resolves with the first failure when the partition can no longer apply
    /// its log (the process should exit and recover).
    pub async fn failed(&self) -> HeadError {
        let mut failure = self.inner.shared.failure.subscribe();
        // The sender lives as long as `self`.
        let _ = failure.wait_for(Option::is_some).await;
        self.inner.shared.stopped()
    }

    /// Stops applying the log, and returns when a seal that has begun is
    /// finished: the partition's folder and log can be opened again.
    pub async fn close(&self) {
        self.applier.lock().await.shutdown().await;
        drop(self.inner.sealer().await);
    }
}

impl Inner {
    /// Appends an entry and waits until it is durable and applied.
    pub(crate) async fn propose(&self, kind: EntryKind, payload: Bytes) -> Result<Applied> {
        let (shared, log) = (Arc::clone(&self.shared), Arc::clone(&self.log));
        // A caller that goes away must not leave an entry that nobody awaits.
        let task = tokio::spawn(async move {
            shared.waiters.begin();
            match log.append(kind, payload).await {
                Ok(position) => {
                    let applied = shared.waiters.register(position.index);
                    applied.await.map_err(|_| shared.stopped())
                }
                Err(error) => {
                    shared.waiters.abandon();
                    Err(error.into())
                }
            }
        });
        task.await.map_err(|_| self.shared.stopped())?
    }

    fn may_cut_again(&self, last_ms: i64, now_ms: i64) -> bool {
        now_ms >= last_ms.saturating_add(millis(self.config.late_cut_interval))
    }
}

/// A partition's fixed share of the spread, in milliseconds (Fibonacci hashing).
pub(crate) fn cut_share(config: &HeadConfig) -> i64 {
    let hash = u64::from(config.partition).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
    i64::try_from(hash).unwrap_or(0) % millis(config.cut_spread).max(1)
}

pub(crate) fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX / 4)
}

/// Runs file work on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    partition: u32,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    varve_runtime::spawn_blocking(work).await.map_err(|error| HeadError::Stopped {
        partition,
        reason: format!("file work did not finish: {error}"),
    })
}
