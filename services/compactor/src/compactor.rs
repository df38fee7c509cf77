//! The compactor's main loop, which processes all tenants periodically or on request.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{Notify, Semaphore};
use ulid::Ulid;
use varve_bucket::catalog::{Catalog, gc};
use varve_model::{Error, TenantId, TimeRange, format};
use varve_runtime::memory::{MemoryPool, MemoryUse};
use varve_runtime::{Clock, ShutdownToken, Watchdog};

use crate::agreement::Publication;
use crate::damage::{QuarantinedBlock, Recheck};
use crate::health::Findings;
use crate::metrics::Metrics;
use crate::ownership::Ownership;
use crate::rollups::Densities;
use crate::tenant_locks::TenantLocks;
use crate::tenant_run::{TenantRun, Trigger};
use crate::{Config, MembershipFn, RetentionSource};

/// How long a run that keeps committing jobs may take before it counts as stalled. The duration of
/// a run depends on the pending work, and not on `compactor.interval`.
const LONGEST_RUN: Duration = Duration::from_secs(6 * 3600);

/// A function that makes the ingesters ship a tenant's samples in a time range. If it succeeds, the
/// catalog has all acknowledged samples of that range.
pub type ShipFn =
    Arc<dyn Fn(TenantId, TimeRange) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// A function that returns the periods of a tenant's recorded losses, including acknowledged losses.
pub type LostPeriodsFn = Arc<dyn Fn(&TenantId) -> Vec<TimeRange> + Send + Sync>;

/// Maintains the blocks in the bucket: compaction, rollups, retention and garbage collection.
pub struct Compactor {
    pub(crate) config: Config,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) retentions: Arc<dyn RetentionSource>,
    pub(crate) ship: ShipFn,
    pub(crate) lost_periods: LostPeriodsFn,
    /// The source of the active cluster format. Tests replace it, because the format is global.
    pub(crate) cluster_format: fn() -> u32,
    pub(crate) scratch: PathBuf,
    pub(crate) metrics: Metrics,
    pub(crate) tenant_locks: TenantLocks,
    /// Limits the number of concurrent compactions.
    pub(crate) compactions: Semaphore,
    /// Notified after each committed job.
    pub(crate) job_committed: Notify,
    /// The memory for the read buffers and the labels of compactions.
    pub(crate) buffers: MemoryPool,
    /// Held during a scan of large labels outside a compaction.
    pub(crate) large_scan: tokio::sync::Mutex<()>,
    /// The sources of each merge whose labels do not fit in memory.
    pub(crate) oversized_merges: Mutex<HashSet<Vec<Ulid>>>,
    pub(crate) densities: Densities,
    pub(crate) node: String,
    pub(crate) ownership: Ownership,
    /// The retention settings in the bucket, as of the last read.
    pub(crate) publications: Mutex<Vec<Publication>>,
    /// The earliest time of the next step of the scrub, in milliseconds since the epoch.
    pub(crate) scrub_due_ms: AtomicI64,
    pub(crate) findings: Mutex<Findings>,
    /// The error of each block that a compaction could not read, although its checksums are
    /// correct.
    pub(crate) failed_once: Mutex<HashMap<Ulid, String>>,
    pub(crate) rechecks: Mutex<HashMap<Ulid, Recheck>>,
    /// The number of consecutive runs in which the size limit has postponed a removal.
    pub(crate) postponed_evictions: AtomicU32,
}

/// The dependencies of a [`Compactor`].
pub struct Deps {
    /// A description of this node that is unique and stays the same across restarts.
    pub node: String,
    /// The place of this compactor among the live compactors.
    pub membership: MembershipFn,
    /// The catalogs of all tenants.
    pub catalog: Arc<Catalog>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// The retention settings of each tenant.
    pub retentions: Arc<dyn RetentionSource>,
    /// The function that ships late samples before the raw samples of their days expire.
    pub ship: ShipFn,
    /// The losses that the cluster has recorded.
    pub lost_periods: LostPeriodsFn,
    /// A directory for blocks that are being written. [`start`] removes its contents.
    pub scratch: PathBuf,
    /// The registry for the compactor's metrics.
    pub registry: Registry,
}

/// The changes that a compactor run made to a tenant's blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionSummary {
    /// The blocks that were replaced.
    pub replaced: Vec<Ulid>,
    /// The blocks that were created.
    pub created: Vec<Ulid>,
    /// The blocks that were found unreadable and quarantined.
    pub quarantined: Vec<QuarantinedBlock>,
    /// The blocks that were removed by retention.
    pub expired: Vec<Ulid>,
}

/// An error from [`start`].
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The metrics are already registered.
    #[error("failed to register compactor metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// The scratch directory could not be cleared or created.
    #[error("failed to clear directory {path}: {source}")]
    Scratch {
        /// The path of the directory.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
}

/// Creates a compactor and clears its scratch directory. Call [`Compactor::run`] to start the
/// periodic work.
pub fn start(config: Config, deps: Deps) -> Result<Compactor, StartError> {
    let Deps {
        node,
        membership,
        catalog,
        clock,
        retentions,
        ship,
        lost_periods,
        scratch,
        registry,
    } = deps;
    let metrics = Metrics::new(&registry)?;
    let emptied = match std::fs::remove_dir_all(&scratch) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => std::fs::create_dir_all(&scratch),
    };
    let path = scratch.display().to_string();
    emptied.map_err(|source| StartError::Scratch { path, source })?;
    let (tenant_locks, compactions) =
        (TenantLocks::default(), Semaphore::new(config.compaction_concurrency));
    metrics.last_success.set(clock.now_ms() as f64 / 1000.0);
    Ok(Compactor {
        node,
        cluster_format: format::active,
        ownership: Ownership::new(membership),
        publications: Mutex::default(),
        scrub_due_ms: AtomicI64::new(0),
        job_committed: Notify::new(),
        findings: Mutex::default(),
        failed_once: Mutex::default(),
        rechecks: Mutex::default(),
        large_scan: tokio::sync::Mutex::new(()),
        oversized_merges: Mutex::default(),
        densities: Densities::default(),
        postponed_evictions: AtomicU32::new(0),
        buffers: MemoryPool::of_process(MemoryUse::Compactions, config.max_buffer_memory.0),
        config,
        catalog,
        clock,
        retentions,
        ship,
        lost_periods,
        scratch,
        metrics,
        tenant_locks,
        compactions,
    })
}

impl Compactor {
    /// Performs this compactor's share of the work every `compactor.interval` until shutdown.
    /// Interrupting a run is safe, because the next run finds the remaining work.
    pub fn run(&self, token: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::select! {
                () = token.cancelled() => {}
                () = self.run_periodically() => {}
                () = self.publish_periodically() => {}
                () = self.scrub_periodically() => {}
            }
        })
    }

    pub(crate) async fn run_periodically(&self) {
        let watchdog = Watchdog::start("compaction", self.config.interval.0, Duration::ZERO);
        loop {
            tokio::time::sleep(self.config.interval.0).await;
            let result = tokio::select! {
                result = self.compact_share() => result,
                never = self.report_commits(&watchdog) => match never {},
            };
            match result {
                Ok(_) => {
                    watchdog.completed();
                    self.metrics.last_success.set(self.clock.now_ms() as f64 / 1000.0);
                }
                Err(error) => {
                    watchdog.failed(&error);
                    tracing::warn!(%error, "compactor run failed, retrying at the next interval");
                }
            }
        }
    }

    /// Reports each committed job to `watchdog`, so that a long run is not taken for a hanging one.
    async fn report_commits(&self, watchdog: &Watchdog) -> Infallible {
        loop {
            self.job_committed.notified().await;
            watchdog.advanced(LONGEST_RUN);
        }
    }

    /// Performs all due work for `tenant`, or for all tenants if it is `None`. This includes the
    /// jobs of other compactors.
    ///
    /// With `force`, all blocks of each day are compacted, including today's. The result omits
    /// tenants without changes.
    ///
    /// # Errors
    /// Returns the first error after finishing all other work. Completed work is not rolled back.
    pub fn compact(
        &self,
        tenant: Option<TenantId>,
        force: bool,
    ) -> BoxFuture<'_, Result<BTreeMap<TenantId, CompactionSummary>, Error>> {
        self.process(tenant, Trigger::Request { force })
    }

    /// Performs one periodic run.
    pub(crate) async fn compact_share(
        &self,
    ) -> Result<BTreeMap<TenantId, CompactionSummary>, Error> {
        self.ownership.start_run();
        self.process(None, Trigger::Interval).await
    }

    fn process(
        &self,
        tenant: Option<TenantId>,
        trigger: Trigger,
    ) -> BoxFuture<'_, Result<BTreeMap<TenantId, CompactionSummary>, Error>> {
        Box::pin(async move {
            self.check_clock().await?;
            self.read_publications().await?;
            let is_all_tenants = tenant.is_none();
            let tenants = match tenant {
                Some(tenant) => vec![tenant],
                None => self.catalog.tenants().await?,
            };
            let results = stream::iter(tenants.clone()).map(|tenant| async move {
                let summary = self.process_tenant(&tenant, trigger).await;
                let reported = self.report_damage(&tenant).await;
                (tenant, summary.and_then(|summary| reported.map(|()| summary)))
            });
            let mut results = results.buffer_unordered(self.config.tenant_concurrency.max(1));
            let (mut all, mut first_error) = (BTreeMap::new(), None);
            while let Some((tenant, summary)) = results.next().await {
                let outcome = if summary.is_ok() { "ok" } else { "error" };
                self.metrics.rounds.with_label_values(&[outcome]).inc();
                match summary {
                    Ok(summary) if summary == CompactionSummary::default() => {}
                    Ok(summary) => drop(all.insert(tenant, summary)),
                    Err(error) => {
                        tracing::warn!(%tenant, %error, "failed to process tenant");
                        let text = format!("tenant {tenant}: {error}");
                        first_error.get_or_insert(Error::new(error.kind, text));
                    }
                }
            }
            if is_all_tenants {
                self.enforce_bucket_size(&tenants, &mut all).await?;
            }
            first_error.map_or(Ok(all), Err)
        })
    }

    async fn process_tenant(
        &self,
        tenant: &TenantId,
        trigger: Trigger,
    ) -> Result<CompactionSummary, Error> {
        let mut days = self.tenant_locks.lock(tenant).await;
        let mut run = TenantRun::new(trigger);
        self.catalog.recover(tenant).await?;
        let released = self.release_intact(tenant, run.is_forced()).await;
        let split = self.split_rollups_at_cutoffs(tenant, &mut run).await;
        let split = split.and(self.split_expiring_weeks(tenant, &mut run).await);
        run.summary.expired = self.expire(tenant).await?;
        let compacted = self.compact_days(tenant, &mut days, &mut run).await;
        let mut rolled = self.erase_and_roll_up(tenant, false, &mut run).await;
        if run.is_postponed {
            let erased = self.erase_and_roll_up(tenant, true, &mut run).await;
            let compacted = self.compact_days(tenant, &mut days, &mut run).await;
            rolled = rolled.and(erased).and(compacted);
        }
        match self.merge_weeks(tenant, &mut run).await {
            Ok(false) => {}
            // The rollups of a merged week are outdated if the merge has included late samples.
            Ok(true) => rolled = rolled.and(self.erase_and_roll_up(tenant, false, &mut run).await),
            Err(error) => rolled = rolled.and(Err(error)),
        }
        let expired = self.expire_by_resolution(tenant, &mut run).await;
        self.report_failed_jobs(tenant, run.failed.take());
        let report = gc::collect(&self.catalog, tenant).await?;
        self.metrics.deleted.inc_by(report.manifests + report.leaves + report.files);
        let measured = self.measure_stored_bytes(tenant).await;
        self.process_stranded(tenant, report.stranded, &run).await?;
        released
            .and(split)
            .and(compacted)
            .and(rolled)
            .and(expired)
            .and(measured)
            .map(|()| run.summary)
    }
}
