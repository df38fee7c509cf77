//! The public API of one ingest partition's head.
//!
//! Every change goes through the log and is applied by [`task`]. Reads take a snapshot under a short
//! lock. Sealing is implemented in [`sealing`]. Further methods are in [`activity`], [`cuts`],
//! [`memory`], [`moved_markers`] and [`moved_series`].

pub(crate) mod activity;
pub(crate) mod cuts;
pub(crate) mod group_commit;
pub(crate) mod memory;
pub(crate) mod moved_markers;
pub(crate) mod moved_series;
pub(crate) mod pending_proposals;
pub(crate) mod replay;
pub(crate) mod sealing;
pub(crate) mod task;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use varve_disk::Disk;
use varve_model::{HashRange, Labels, Matcher, PageBuilder, TenantId, TimeRange};
use varve_runtime::memory::Lease;
use varve_runtime::{Clock, Interrupt};
use varve_wal::{EntryKind, PartitionLog};
use varve_wire::v1::Cardinality;

use self::group_commit::GroupCommit;
use self::pending_proposals::PendingProposals;
use self::replay::replay;
use self::sealing::SealFailure;
use self::task::Shared;
use crate::activity::page::age_at;
use crate::admission::{self, Admission, AppendContext};
use crate::read::cardinality;
use crate::read::label_lookup;
use crate::read::select::Selection;
use crate::read::stats::PartitionStats;
use crate::read::tenant_reader::TenantReader;
use crate::seal::{self, LoadedSeal, Sealer};
use crate::state::decoded_batches::DecodedBatches;
use crate::state::entry::ConfigEntry;
use crate::state::footprint::HeadLeases;
use crate::state::{ApplyResult, ENDED};
use crate::{
    AppendLimits, AppendOutcome, Cut, DiskUse, FamilyMetadata, HeadConfig, HeadError, HeadRead,
    HeadResult, LabelSets, Metrics, Result, SealDigest, SeriesExemplars,
};

/// The head of one ingest partition.
///
/// Dropping it stops the apply task asynchronously, and the next [`Partition::open`] replays the
/// log. [`Partition::close`] also waits for background work, including a seal in progress.
pub struct Partition {
    pub(crate) inner: Arc<Inner>,
    /// The task that applies the log. Dropping the `JoinSet` aborts the task.
    applier: Mutex<JoinSet<()>>,
}

pub(crate) struct Inner {
    pub(crate) shared: Arc<Shared>,
    pub(crate) admission: Admission,
    /// The time to which the ages of the series refer, in milliseconds since the Unix epoch.
    pub(crate) aged_at_ms: AtomicI64,
    /// Held while the ages of the series advance.
    pub(crate) aging: parking_lot::Mutex<()>,
    pub(crate) group_commit: Arc<GroupCommit>,
    pub(crate) log: Arc<dyn PartitionLog>,
    pub(crate) config: HeadConfig,
    pub(crate) clock: Arc<dyn Clock>,
    /// The seal writer, which is locked while a seal is being written.
    pub(crate) sealer: Arc<Mutex<Sealer>>,
    /// A lock that allows only one seal to be proposed at a time.
    pub(crate) sealing: Mutex<()>,
    /// A lock that allows only one cut to be proposed at a time.
    cutting: Mutex<()>,
}

impl Partition {
    /// Opens the partition in `dir`, loading the last seal and replaying the log after it.
    ///
    /// Returns once all entries are applied. An interrupted seal is completed in the background.
    /// Partitions can be opened concurrently; each replays in its own task.
    ///
    /// # Errors
    /// `Corrupt`, with file and offset, if a sealed file is corrupt. Nothing is modified in that
    /// case. `Entry` if the log does not continue from the last seal.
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
        let LoadedSeal { mut state, sealer, markers } = blocking(partition, load).await??;
        let now_ms = clock.now_ms();
        state.follow_format((config.cluster_format)());
        for tenant in state.tenants.values_mut() {
            tenant.estimate_ages(now_ms);
            let expired = tenant.active.advance(age_at(now_ms, tenant.max_time), tenant.max_time);
            tenant.active.remove_expired(&expired, tenant.max_time);
        }
        state.marker_memory = config.marker_memory.clone();
        for (id, markers) in markers {
            state.add_dropped_markers(&id, markers);
        }
        let from = state.applied;
        let (failure, _) = watch::channel(None);
        let (applied, _) = watch::channel(from);
        let shared = Arc::new(Shared {
            partition,
            cluster_format: config.cluster_format,
            leases: HeadLeases::new(&config, &state),
            state: RwLock::new(state),
            applied,
            waiters: PendingProposals::default(),
            offered: DecodedBatches::default(),
            failure,
            seal_failure: parking_lot::Mutex::default(),
            metrics,
        });
        let inner = Arc::new(Inner {
            group_commit: GroupCommit::new(Arc::clone(&shared), Arc::clone(&log)),
            shared,
            admission: Admission::default(),
            aged_at_ms: AtomicI64::new(now_ms),
            aging: parking_lot::Mutex::default(),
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
            let detail =
                format!("the log ends at index {last}, before the last seal at index {from}");
            return Err(HeadError::Entry { index: from, detail });
        }
        if let Some(job) = interrupted {
            inner.begin_seal(inner.sealer().await, job);
        }
        let mut applier = JoinSet::new();
        applier.spawn(task::run(Arc::clone(&inner), events));
        let partition = Self { inner, applier: Mutex::new(applier) };
        partition.estimate_activity();
        partition.stats();
        Ok(Arc::new(partition))
    }

    /// Appends an encoded [`varve_wire::batch::WriteBatch`]. On return, all accepted samples are
    /// durable and visible to every later read. Dropping the future does not cancel the append.
    ///
    /// If the batch is from a server of an HA pair, samples that another server of the tenant has
    /// already sent count as accepted but are not stored again. [`varve_block::ha`] defines which
    /// samples are duplicates.
    ///
    /// The series limits never refuse an active series, including one that an earlier head has
    /// handed over. They are twice as high for a series that returns after it was inactive, so that
    /// new series do not displace it. If the tenant has a series limit, the reference of an inactive
    /// series is reported as unknown, because the check needs its labels.
    ///
    /// # Errors
    /// `Invalid` if the bytes are not a valid batch. `Unavailable` if the log does not accept
    /// entries, or if the samples of the other HA server did not become durable. `HandoverPending`
    /// if a limit would refuse a series that may still be handed over.
    pub async fn append(
        &self,
        batch: Bytes,
        limits: AppendLimits,
        context: AppendContext<'_>,
    ) -> Result<AppendOutcome> {
        admission::append(&self.inner, batch, limits, context).await
    }

    /// Permanently stops the partition from accepting batches, on all replicas. The change is
    /// durable on return.
    ///
    /// # Errors
    /// `Unavailable` if the log does not accept entries.
    pub async fn end(&self) -> Result<()> {
        if !self.has_ended() {
            self.inner.propose(EntryKind::End, Bytes::new()).await?;
        }
        Ok(())
    }

    /// Returns whether the partition has permanently stopped accepting batches. See
    /// [`Partition::end`].
    pub fn has_ended(&self) -> bool {
        self.inner.shared.state.read().next_reference == ENDED
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        *self.inner.shared.applied.borrow()
    }

    /// Returns the error of a read or seal that found a sealed file corrupt, unreadable or missing,
    /// if there was one. The partition keeps running, but reads that need the damaged chunks fail.
    pub fn damage(&self) -> Option<String> {
        let shared = &self.inner.shared;
        let unreadable = shared.state.read().files.all().find_map(|f| f.damage.get().cloned());
        unreadable.or_else(|| match &*shared.seal_failure.lock() {
            Some(SealFailure::Damage(error)) => Some(error.clone()),
            _ => None,
        })
    }

    /// Reads all sealed chunks and verifies their checksums. [`Partition::damage`] then returns any
    /// damage that was found.
    ///
    /// # Errors
    /// Fails only if the runtime is shutting down.
    pub async fn scrub(&self) -> Result<()> {
        self.inner.scrub().await
    }

    /// Returns the error of the last seal, if it failed for a reason other than damage or a full
    /// disk. Only a successful seal frees memory and log space.
    pub fn seal_error(&self) -> Option<String> {
        match &*self.inner.shared.seal_failure.lock() {
            Some(SealFailure::Other(error)) => Some(error.clone()),
            _ => None,
        }
    }

    /// Waits until the entry at `index` has been applied.
    pub async fn wait_applied(&self, index: u64) {
        let mut applied = self.inner.shared.applied.subscribe();
        // Waiting cannot fail, because the channel's sender lives as long as `self`.
        let _ = applied.wait_for(|applied| *applied >= index).await;
    }

    /// Returns the matching series. Their chunks may extend beyond `range`.
    pub fn select(&self, tenant: &TenantId, matchers: &[Matcher], range: TimeRange) -> HeadRead {
        let selection = self.find(tenant, matchers, HashRange::ALL, &Interrupt::default());
        selection.expect("nothing triggers the interrupt").snapshot(range, 0)
    }

    /// Returns the series with the given label sets. Their chunks may extend beyond `range`.
    pub fn lookup(&self, tenant: &TenantId, series: &[Labels], range: TimeRange) -> HeadRead {
        Selection::of_labels(&self.inner.shared, tenant, series).snapshot(range, 0)
    }

    /// Finds the matching series in `hashes`, so that the caller can reserve memory for their
    /// snapshot. Takes constant time if the partition has no series of the tenant in that range.
    ///
    /// # Errors
    /// Fails soon after `interrupt` is triggered.
    pub fn find(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        hashes: HashRange,
        interrupt: &Interrupt,
    ) -> Result<Selection> {
        Selection::new(&self.inner.shared, tenant, matchers, hashes, interrupt)
    }

    fn reader<'a>(&'a self, tenant: &'a TenantId, interrupt: &'a Interrupt) -> TenantReader<'a> {
        TenantReader::new(&self.inner.shared.state, tenant, interrupt)
    }

    /// Returns a hash range that contains all of a tenant's series in this partition, or `None` if
    /// there are no such series.
    pub fn hash_range(&self, tenant: &TenantId) -> Option<HashRange> {
        self.inner.shared.state.read().tenants.get(tenant)?.hash_range()
    }

    /// Returns the label sets of the matching series in `hashes` that have samples in `range`. The
    /// iterator yields them in slices, in no particular order.
    ///
    /// # Errors
    /// Fails soon after `interrupt` is triggered.
    pub fn series(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        hashes: HashRange,
        interrupt: &Interrupt,
    ) -> Result<LabelSets> {
        let references = self.reader(tenant, interrupt).select(matchers, hashes)?;
        Ok(LabelSets::new(Arc::clone(&self.inner.shared), tenant, references, range))
    }

    /// Adds the label names of the matching series to `page`.
    ///
    /// Returns the highest catalog version that contains samples that the head has dropped. See
    /// [`HeadRead::released_at`].
    ///
    /// # Errors
    /// Fails soon after `interrupt` is triggered.
    pub fn label_names(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        page: &mut PageBuilder,
        interrupt: &Interrupt,
    ) -> Result<u64> {
        label_lookup::list(&self.inner.shared, tenant, (None, matchers), range, page, interrupt)
    }

    /// Adds the values of label `name` in the matching series to `page`.
    ///
    /// Returns the highest catalog version that contains samples that the head has dropped. See
    /// [`HeadRead::released_at`].
    ///
    /// # Errors
    /// Fails soon after `interrupt` is triggered.
    pub fn label_values(
        &self,
        tenant: &TenantId,
        name: &str,
        matchers: &[Matcher],
        range: TimeRange,
        page: &mut PageBuilder,
        interrupt: &Interrupt,
    ) -> Result<u64> {
        label_lookup::list(
            &self.inner.shared,
            tenant,
            (Some(name), matchers),
            range,
            page,
            interrupt,
        )
    }

    /// Returns the exemplars in `range` of series that match any selector, sorted by labels. This
    /// method performs blocking I/O to read sealed files.
    ///
    /// # Errors
    /// `TooManyExemplars` if `memory` cannot grow by the size of the result and of its response.
    /// Also fails soon after `interrupt` is triggered.
    pub fn exemplars(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        memory: &Lease,
        interrupt: &Interrupt,
    ) -> Result<HeadResult<SeriesExemplars>> {
        self.reader(tenant, interrupt).exemplars(selectors, range, memory)
    }

    /// Returns metric metadata sorted by family, optionally only for `metric`. Returns at most
    /// `limit` families; 0 means no limit.
    pub fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
        limit: usize,
    ) -> HeadResult<FamilyMetadata> {
        let limit = if limit == 0 { usize::MAX } else { limit };
        crate::read::metadata(&self.inner.shared.state, tenant, metric, limit)
    }

    /// Removes all metric metadata of a tenant. The next seal removes it from the disk.
    ///
    /// # Errors
    /// Fails if the log entry cannot be committed.
    pub async fn remove_metadata(&self, tenant: &TenantId) -> Result<()> {
        let out_of_order_window = match self.inner.shared.state.read().tenants.get(tenant) {
            Some(tenant) if !tenant.metadata.is_empty() => tenant.out_of_order,
            _ => return Ok(()),
        };
        let tenant = tenant.clone();
        let entry =
            ConfigEntry { tenant, out_of_order_window, first_reference: 0, removes_metadata: true };
        self.inner.propose(EntryKind::Config, entry.encode()).await.map(drop)
    }

    /// Returns a tenant's cardinality statistics, with at most `limit` entries per list.
    ///
    /// # Errors
    /// Fails soon after `interrupt` is triggered.
    pub fn cardinality(
        &self,
        tenant: &TenantId,
        limit: usize,
        interrupt: &Interrupt,
    ) -> Result<Cardinality> {
        cardinality::count(&mut self.reader(tenant, interrupt), limit)
    }

    /// Counts the active series of each tenant that has at least `min_series` series. A series is active
    /// if its newest sample is within `within_ms` of the tenant's newest sample.
    pub fn active_series(&self, min_series: usize, within_ms: i64) -> BTreeMap<TenantId, u64> {
        cardinality::active(&self.inner.shared.state, min_series, within_ms)
    }

    /// Writes all in-memory data to files and purges the log up to that point. Also releases (drops
    /// from the head) shipped samples whose retention has expired.
    ///
    /// The seal is durable on return. Does nothing if there were no changes since the last seal.
    /// Dropping the future does not stop the seal.
    ///
    /// # Errors
    /// Fails if the disk is full or returns an error. The partition keeps running without the seal.
    pub async fn seal(&self) -> Result<()> {
        self.seal_shipped_before(self.inner.config.shipped_retention, false).await
    }

    /// Seals the partition like [`Partition::seal`], but drops all shipped samples immediately,
    /// ignoring their retention.
    ///
    /// # Errors
    /// Returns the same errors as [`Partition::seal`].
    pub async fn release(&self) -> Result<()> {
        self.seal_shipped_before(Duration::ZERO, false).await
    }

    /// Seals the partition like [`Partition::seal`], but uses as little disk space as possible.
    ///
    /// This method is intended for a nearly full disk. It drops shipped samples immediately, skips
    /// merging chunks, and drops the labels of removed series sooner.
    ///
    /// # Errors
    /// Returns the same errors as [`Partition::seal`].
    pub async fn seal_low_space(&self) -> Result<()> {
        self.seal_shipped_before(Duration::ZERO, true).await
    }

    async fn seal_shipped_before(&self, age: Duration, low_space: bool) -> Result<()> {
        let due: Vec<Cut> = self.shipped_cuts(age).into_iter().map(|shipped| shipped.cut).collect();
        self.seal_and_release(&due, low_space).await
    }

    /// Seals the partition like [`Partition::seal`], but releases only the shipped cuts in `cuts`.
    /// With `low_space`, uses as little disk space as [`Partition::seal_low_space`].
    ///
    /// # Errors
    /// Returns the same errors as [`Partition::seal`].
    pub async fn seal_and_release(&self, cuts: &[Cut], low_space: bool) -> Result<()> {
        self.inner.seal(cuts, low_space).await
    }

    /// Returns a hash of the head's state at the last seal, which should be equal on all replicas.
    /// Returns `None` if that seal was applied more than `within` ago.
    pub fn digest(&self, within: Duration) -> Option<SealDigest> {
        let now = self.inner.clock.monotonic();
        self.inner.shared.state.read().digest.done_within(within, now)
    }

    /// Returns the partition's current and projected disk usage.
    pub fn disk_use(&self) -> DiskUse {
        DiskUse::of(&self.inner.shared.state.read(), self.inner.log.held_bytes())
    }

    /// Returns the partition's statistics and updates its gauges.
    pub fn stats(&self) -> PartitionStats {
        let stats = self.inner.shared.state.read().stats();
        stats.export(self.inner.shared.partition, &self.inner.shared.metrics);
        stats
    }

    /// Waits until the partition can no longer apply its log and returns the first failure. The
    /// process should then exit and recover.
    pub async fn failed(&self) -> HeadError {
        let mut failure = self.inner.shared.failure.subscribe();
        // Waiting cannot fail, because the channel's sender lives as long as `self`.
        let _ = failure.wait_for(Option::is_some).await;
        self.inner.shared.stopped()
    }

    /// Stops applying the log and waits for a seal in progress to finish. The partition's directory
    /// and log can then be reopened.
    pub async fn close(&self) {
        self.applier.lock().await.shutdown().await;
        drop(self.inner.sealer().await);
    }
}

impl Inner {
    /// Appends an entry and waits until it is durable and applied.
    pub(crate) async fn propose(&self, kind: EntryKind, payload: Bytes) -> Result<ApplyResult> {
        let (shared, log) = (Arc::clone(&self.shared), Arc::clone(&self.log));
        // Propose in a separate task, which is not canceled with the caller.
        let task = tokio::spawn(async move {
            let applied = shared.waiters.append(&*log, kind, payload).await?;
            applied.await.map_err(|_| shared.stopped())
        });
        task.await.map_err(|_| self.shared.stopped())?
    }
}

pub(crate) fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX / 4)
}

/// Runs file I/O on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    partition: u32,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    varve_runtime::spawn_blocking(work).await.map_err(|error| HeadError::Stopped {
        partition,
        reason: format!("file I/O task did not finish: {error}"),
    })
}
