//! The public API of one ingest partition's head.
//!
//! Every change goes through the log and is applied by [`task`]. Reads take a snapshot under a short
//! lock. Sealing is implemented in [`sealing`]. Further methods are in [`activity`], [`memory`] and
//! [`moved_series`].

pub(crate) mod activity;
pub(crate) mod group_commit;
pub(crate) mod memory;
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
use varve_runtime::Clock;
use varve_runtime::memory::Lease;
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
use crate::seal::{self, LoadedSeal, Sealer};
use crate::state::decoded_batches::DecodedBatches;
use crate::state::entry::{ConfigEntry, CutEntry, ShippedEntry};
use crate::state::footprint::HeadLeases;
use crate::state::{ApplyResult, ENDED};
use crate::{
    AppendLimits, AppendOutcome, Cut, CutKey, CutRead, DiskUse, FamilyMetadata, HeadConfig,
    HeadError, HeadRead, HeadResult, LabelSets, Metrics, Result, SealDigest, SeriesExemplars,
};
use crate::{ReleasedCuts, ShippedCut};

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
        let LoadedSeal { mut state, sealer } = blocking(partition, load).await??;
        let now_ms = clock.now_ms();
        state.follow_format((config.cluster_format)());
        for tenant in state.tenants.values_mut() {
            tenant.estimate_ages(now_ms);
            let expired = tenant.active.advance(age_at(now_ms, tenant.max_time), tenant.max_time);
            tenant.active.remove_expired(&expired, tenant.max_time);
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
        self.find(tenant, matchers, HashRange::ALL).snapshot(range, 0)
    }

    /// Returns the series with the given label sets. Their chunks may extend beyond `range`.
    pub fn lookup(&self, tenant: &TenantId, series: &[Labels], range: TimeRange) -> HeadRead {
        Selection::of_labels(&self.inner.shared, tenant, series).snapshot(range, 0)
    }

    /// Finds the matching series in `hashes`, so that the caller can reserve memory for their
    /// snapshot. Takes constant time if the partition has no series of the tenant in that range.
    pub fn find(&self, tenant: &TenantId, matchers: &[Matcher], hashes: HashRange) -> Selection {
        Selection::new(&self.inner.shared, tenant, matchers, hashes)
    }

    /// Returns a hash range that contains all of a tenant's series in this partition, or `None` if
    /// there are no such series.
    pub fn hash_range(&self, tenant: &TenantId) -> Option<HashRange> {
        self.inner.shared.state.read().tenants.get(tenant)?.hash_range()
    }

    /// Returns the label sets of the matching series in `hashes` that have samples in `range`. The
    /// iterator yields them in slices, in no particular order.
    pub fn series(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        hashes: HashRange,
    ) -> LabelSets {
        LabelSets::new(Arc::clone(&self.inner.shared), tenant, matchers, range, hashes)
    }

    /// Adds the label names of the matching series to `page`.
    ///
    /// Returns the highest catalog version that contains samples that the head has dropped. See
    /// [`HeadRead::released_at`].
    pub fn label_names(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        page: &mut PageBuilder,
    ) -> u64 {
        label_lookup::list(&self.inner.shared, tenant, (None, matchers), range, page)
    }

    /// Adds the values of label `name` in the matching series to `page`.
    ///
    /// Returns the highest catalog version that contains samples that the head has dropped. See
    /// [`HeadRead::released_at`].
    pub fn label_values(
        &self,
        tenant: &TenantId,
        name: &str,
        matchers: &[Matcher],
        range: TimeRange,
        page: &mut PageBuilder,
    ) -> u64 {
        label_lookup::list(&self.inner.shared, tenant, (Some(name), matchers), range, page)
    }

    /// Returns the exemplars in `range` of series that match any selector, sorted by labels. This
    /// method performs blocking I/O to read sealed files.
    ///
    /// # Errors
    /// `TooManyExemplars` if `memory` cannot grow by the size of the result and of its response.
    pub fn exemplars(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        memory: &Lease,
    ) -> Result<HeadResult<SeriesExemplars>> {
        let read = self.inner.shared.state.read().exemplars(tenant, selectors, range);
        read.decode(memory)
    }

    /// Returns metric metadata sorted by family, optionally only for `metric`. Returns at most
    /// `limit` families; 0 means no limit.
    pub fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
        limit: usize,
    ) -> HeadResult<FamilyMetadata> {
        self.inner.shared.state.read().metadata(tenant, metric, limit)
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
    pub fn cardinality(&self, tenant: &TenantId, limit: usize) -> Cardinality {
        cardinality::count(&self.inner.shared.state, tenant, limit)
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

    /// Returns the unreleased cuts that were shipped at least `age` ago, oldest window first.
    pub fn shipped_cuts(&self, age: Duration) -> Vec<ShippedCut> {
        let latest_ms = self.inner.clock.now_ms().saturating_sub(millis(age));
        let mut cuts = self.inner.shared.state.read().windows.shipped();
        cuts.retain(|shipped| shipped.shipped_ms <= latest_ms);
        cuts
    }

    /// Returns the released cuts of each tenant that has any.
    pub fn released_cuts(&self) -> BTreeMap<TenantId, ReleasedCuts> {
        let state = self.inner.shared.state.read();
        let released = state.tenants.iter().filter(|(_, tenant)| tenant.released_at > 0);
        released
            .map(|(id, tenant)| {
                let recent = tenant.released_cuts.clone();
                (id.clone(), ReleasedCuts { version: tenant.released_at, recent })
            })
            .collect()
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

    /// Returns the windows that are due to be cut at `now_ms`, oldest first.
    pub fn due(&self, now_ms: i64) -> Vec<CutKey> {
        let after = regular_cut_delay(&self.inner.config);
        let state = self.inner.shared.state.read();
        let max_time = state.max_time().unwrap_or(i64::MIN);
        let uncut = state.windows.by_end.iter().filter(|(_, w)| w.uncut > 0);
        let due = uncut.filter(|(end, window)| match window.cuts.last() {
            None => end.saturating_add(after) <= max_time.max(now_ms),
            Some(last) => self.inner.may_cut_again((**end, last.at_ms), now_ms),
        });
        due.map(|(end, _)| CutKey { window_end: *end }).collect()
    }

    /// Returns the windows that have samples that are not in any cut yet, oldest first.
    pub fn uncut(&self) -> Vec<CutKey> {
        let state = self.inner.shared.state.read();
        let uncut = state.windows.by_end.iter().filter(|(_, w)| w.uncut > 0);
        uncut.map(|(end, _)| CutKey { window_end: *end }).collect()
    }

    /// Creates a cut from the samples of a window that are not in a cut yet. Returns `None` if
    /// there are no such samples, or if the window was cut too recently and `force` is not set.
    pub async fn cut(&self, window_end: i64, force: bool) -> Result<Option<Cut>> {
        let inner = &self.inner;
        let _one = inner.cutting.lock().await;
        let now = inner.clock.now_ms();
        let number = {
            let state = inner.shared.state.read();
            let window = state.windows.by_end.get(&window_end);
            let Some(window) = window.filter(|w| w.uncut > 0) else { return Ok(None) };
            let too_soon =
                window.cuts.last().filter(|c| !inner.may_cut_again((window_end, c.at_ms), now));
            if too_soon.is_some() && !force {
                return Ok(None);
            }
            // Derive the cut number from the clock, so that a head that lost its disk does not
            // reuse a number. The clock counts milliseconds, so even many cuts in quick succession
            // cannot push the numbers far ahead of it.
            let clock = u64::try_from(now).unwrap_or(0);
            clock.max(state.windows.last_number.saturating_add(1))
        };
        let entry = CutEntry { window_end, number, at_ms: now };
        match inner.propose(EntryKind::Cut, entry.encode()).await? {
            ApplyResult::Cut(cut) => Ok(cut),
            _ => Err(inner.shared.stopped()),
        }
    }

    /// Returns the tenants that have samples or exemplars in a cut, sorted.
    pub fn cut_tenants(&self, cut: &Cut) -> Vec<TenantId> {
        cut.tenants(&self.inner.shared.state)
    }

    /// Returns a tenant's series in a cut, in the order in which blocks store them. The same cut
    /// always yields the same contents.
    ///
    /// # Errors
    /// `NoCut` if the cut does not exist or has been released.
    pub fn cut_series(&self, cut: &Cut, tenant: &TenantId) -> Result<CutRead> {
        CutRead::new(Arc::clone(&self.inner.shared), *cut, tenant.clone())
    }

    /// Returns the cuts that have not been shipped, oldest window first. After a restart they must
    /// be shipped again, with the same number and contents.
    pub fn unfinished_cuts(&self) -> Vec<Cut> {
        self.inner.shared.state.read().windows.unfinished()
    }

    /// Durably records that the blocks of a cut are committed to the catalog. `versions` maps each
    /// tenant to the catalog version that added its block. The samples stay readable until they are
    /// released. A later call replaces the versions, for example with [`crate::NOT_IN_CATALOG`].
    ///
    /// # Errors
    /// `NoCut` if the cut does not exist. `NotShipped` if `versions` lacks a tenant that has
    /// samples in the cut.
    pub async fn shipped(&self, cut: &Cut, versions: BTreeMap<TenantId, u64>) -> Result<()> {
        let Cut { window_end, number, .. } = *cut;
        {
            let state = self.inner.shared.state.read();
            let cut_state = state.windows.find(window_end, number);
            let cut_state = cut_state.ok_or(HeadError::NoCut { window_end, number })?;
            if cut_state.released
                || cut_state.shipped.as_ref().is_some_and(|s| s.versions == versions)
            {
                return Ok(());
            }
        }
        if let Some(tenant) = self.cut_tenants(cut).into_iter().find(|t| !versions.contains_key(t))
        {
            return Err(HeadError::NotShipped { window_end, number, tenant });
        }
        let at_ms = self.inner.clock.now_ms();
        let entry = ShippedEntry { window_end, number, at_ms, versions };
        self.inner.propose(EntryKind::Shipped, entry.encode()).await?;
        Ok(())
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

    /// Returns whether a window may be cut again. An early cut does not postpone the regular one.
    fn may_cut_again(&self, (window_end, last_ms): (i64, i64), now_ms: i64) -> bool {
        let regular_ms = window_end.saturating_add(regular_cut_delay(&self.config));
        let late_ms = last_ms.saturating_add(millis(self.config.late_cut_interval));
        now_ms >= if last_ms < regular_ms { late_ms.min(regular_ms) } else { late_ms }
    }
}

/// Returns the time from the end of a window to its regular cut, in milliseconds.
fn regular_cut_delay(config: &HeadConfig) -> i64 {
    millis(config.cut_delay) + cut_offset(config)
}

/// Returns how long this partition's cuts are delayed within `cut_spread`, in milliseconds. The
/// offset is a Fibonacci hash of the partition number, so it never changes.
pub(crate) fn cut_offset(config: &HeadConfig) -> i64 {
    let hash = u64::from(config.partition).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
    i64::try_from(hash).unwrap_or(0) % millis(config.cut_spread).max(1)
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
