//! Imports Prometheus, Thanos, Mimir and Cortex blocks into Varve's bucket.
//!
//! ```text
//! find ─▶ plan ─▶ for each job:  read ─▶ sort ─▶ fill gaps ─▶ one block per day ─▶ commit
//!                                                    ▲
//!                                    stored samples, from ingesters and blocks
//! ```
//!
//! A job is one source block, or the blocks of several replicas that cover the same days. Each job
//! is committed atomically under a unique key, in the same way as a cut that an ingester ships. The
//! catalog accepts each key only once, so an interrupted import can be resumed and concurrent
//! imports of the same source create no duplicates.
//!
//! Each run has an ID, which its blocks record. `undo.rs` finds the blocks by this ID.

mod deleted;
mod downsampled;
mod find;
mod gaps;
mod label_sample;
mod plan;
mod read;
mod relabel;
mod stored;
pub(crate) mod undo;
mod uploads;
mod warnings;
mod write;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::runtime::Handle;
use ulid::Ulid;
use varve_bucket::Catalog;
use varve_model::{Error, TenantId};
use varve_runtime::{Clock, random_bytes, random_fraction, spawn_blocking};

use self::deleted::PastDeletions;
pub use self::find::SourceBlock;
use self::plan::Destination;
pub use self::plan::{Job, Plan, SkippedBlock};
use self::relabel::Relabeling;
use crate::error::Result;
use crate::{Ingesters, Location, MigrateError, Scratch};

/// A function that fails if samples must not be imported into a tenant.
pub type TenantCheck = Box<dyn Fn(TenantId) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// Options for an [`Import`].
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// If the source has one directory per tenant, only this tenant is imported. Otherwise, all
    /// blocks are imported into this tenant, which defaults to `anonymous`.
    pub tenant: Option<TenantId>,
    /// Labels to add to each series that lacks them, like `external_labels` in Prometheus. They
    /// replace the blocks' external labels of the same name.
    pub external_labels: BTreeMap<String, String>,
    /// Labels that distinguish the replicas of an HA pair, in addition to the tenant's replica
    /// labels. They are dropped, and the replicas' samples are deduplicated into one series.
    pub replica_labels: Vec<String>,
    /// The label that marks series from Thanos' downsampled blocks, with the value `5m` or `1h`. If
    /// set, downsampled blocks are imported for time ranges that have no finer block. Their values
    /// are approximations.
    pub downsampled_label: Option<String>,
    /// Whether samples that were deleted from Varve are imported.
    pub restore_deleted: bool,
    /// Number of concurrent jobs; 0 is treated as 1. Each needs up to about 350 MiB of memory plus
    /// the symbol tables of its blocks.
    pub jobs: usize,
    /// Whether to count the samples that would be imported, without writing to the bucket.
    pub dry_run: bool,
}

/// An import. It writes directly to the bucket and is safe to run whether or not Varve is running.
pub struct Import {
    id: Ulid,
    source: Location,
    catalog: Catalog,
    ingesters: Ingesters,
    check_tenant: TenantCheck,
    scratch: Scratch,
    options: ImportOptions,
    /// Number of series read so far, over all jobs.
    series: AtomicU64,
}

/// The outcome of a job.
#[derive(Debug)]
pub enum Outcome {
    /// The job's new samples were committed to the catalog, or counted in a dry run.
    Imported {
        /// Number of new samples.
        samples: u64,
        /// Number of samples that were dropped, because Varve or another replica has their scrape.
        duplicates: u64,
        /// Number of samples that were dropped, because a deletion covers them.
        deleted: u64,
    },
    /// The job had already been imported.
    AlreadyImported,
    /// The job failed, and none of its samples were committed.
    Failed(MigrateError),
}

impl Import {
    /// Creates an import from `source` into the bucket of `catalog`. Each job calls `check_tenant`
    /// when it starts and before it commits.
    pub fn new(
        source: Location,
        catalog: Catalog,
        ingesters: Ingesters,
        check_tenant: TenantCheck,
        clock: &dyn Clock,
        scratch: Scratch,
        options: ImportOptions,
    ) -> Self {
        let (id, series) = (new_id(clock.now_ms()), AtomicU64::new(0));
        Self { id, source, catalog, ingesters, check_tenant, scratch, options, series }
    }

    /// Returns the ID with which this import can be undone.
    pub fn id(&self) -> Ulid {
        self.id
    }

    /// Reads the `meta.json` of each source block and groups the blocks into jobs.
    /// `replica_labels` returns the `ha_replica_labels` of a tenant.
    ///
    /// # Errors
    /// Fails if the source cannot be read or contains no blocks, or if the bucket is unavailable.
    pub async fn plan(&self, replica_labels: impl Fn(&TenantId) -> Vec<String>) -> Result<Plan> {
        let blocks = find::find(&self.source, self.options.tenant.as_ref()).await?;
        let mut destinations = HashMap::new();
        for SourceBlock { tenant, .. } in blocks.iter().flatten() {
            if !destinations.contains_key(tenant) {
                let relabeling = Arc::new(Relabeling::new(&self.options, replica_labels(tenant)));
                let undone = undo::markers(&self.catalog, tenant).await?;
                let restored = match self.options.restore_deleted {
                    true => PastDeletions::read(&self.catalog, tenant).await?,
                    false => PastDeletions::default(),
                };
                destinations.insert(tenant.clone(), Destination { relabeling, undone, restored });
            }
        }
        Ok(Plan::new(blocks, &self.options, &destinations))
    }

    /// Runs `jobs` and calls `on_finished` as each one ends. A failed job does not affect the
    /// others.
    pub async fn run(
        self: Arc<Self>,
        mut jobs: Vec<Job>,
        mut on_finished: impl FnMut(&Job, Outcome),
    ) {
        // Start at a random job, so that concurrent imports rarely work on the same one.
        let begin = (jobs.len() as f64 * random_fraction()) as usize % jobs.len().max(1);
        jobs.rotate_left(begin);
        let mut pending: Vec<&Job> = jobs.iter().collect();
        let (mut running, mut results) = (Vec::<&Job>::new(), FuturesUnordered::new());
        loop {
            // Neighboring jobs never run together, so that the later job sees the other's samples.
            while running.len() < self.options.jobs.max(1)
                && let Some(at) =
                    pending.iter().position(|job| !running.iter().any(|r| r.is_near(job)))
            {
                let (job, import) = (pending.remove(at), Arc::clone(&self));
                running.push(job);
                results.push(async move { (job, import.import(job).await) });
            }
            let Some((job, result)) = results.next().await else { return };
            running.retain(|other| !std::ptr::eq(*other, job));
            on_finished(job, result.unwrap_or_else(Outcome::Failed));
        }
    }

    /// Returns the number of series read so far.
    pub fn series_read(&self) -> u64 {
        self.series.load(Ordering::Relaxed)
    }

    async fn import(self: Arc<Self>, job: &Job) -> Result<Outcome> {
        (self.check_tenant)(job.tenant.clone()).await.map_err(MigrateError::Tenant)?;
        if self.catalog.refresh(&job.tenant).await?.has_cut(job.cut).await? {
            return Ok(Outcome::AlreadyImported);
        }
        let (job, runtime) = (job.clone(), Handle::current());
        spawn_blocking(move || {
            let dir = self.scratch.create_dir()?;
            let read = self.read(&job, dir.path())?;
            self.write(&job, read, &runtime)
        })
        .await?
    }
}

/// Returns a new ID for an import.
fn new_id(now_ms: i64) -> Ulid {
    Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), u128::from_le_bytes(random_bytes()))
}
