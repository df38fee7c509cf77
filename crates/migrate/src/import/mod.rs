//! Imports Prometheus, Thanos, Mimir and Cortex blocks into Varve's bucket.
//!
//! ```text
//! find ─▶ plan ─▶ for each job:  read ─▶ sort ─▶ write one block per day ─▶ upload ─▶ commit
//! ```
//!
//! A job is one source block, or the blocks of several replicas that cover the same days. Each job
//! is committed atomically under a unique key, in the same way as a cut that an ingester ships. The
//! catalog accepts each key only once, so an interrupted import can be resumed and concurrent
//! imports create no duplicates.

mod downsampled;
mod find;
mod plan;
mod read;
mod replicas;
mod write;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::stream::{self, StreamExt};
use tokio::runtime::Handle;
use varve_bucket::Catalog;
use varve_model::TenantId;
use varve_runtime::{Clock, random_fraction, spawn_blocking};

pub use self::find::SourceBlock;
pub use self::plan::{Job, Plan, SkippedBlock};
use crate::error::Result;
use crate::{Location, MigrateError, Scratch};

/// Options for an [`Import`].
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// If the source has one directory per tenant, only this tenant is imported. Otherwise, all
    /// blocks are imported into this tenant, which defaults to `anonymous`.
    pub tenant: Option<TenantId>,
    /// The label that distinguishes the replicas of an HA pair. It is dropped, and the replicas'
    /// samples are deduplicated into one series.
    pub replica_label: Option<String>,
    /// The label that marks series from Thanos' downsampled blocks, with the value `5m` or `1h`. If
    /// set, downsampled blocks are imported for time ranges that have no finer block. Their values
    /// are approximations.
    pub downsampled_label: Option<String>,
    /// Number of concurrent jobs; 0 is treated as 1. Each needs about 200 MiB of memory plus the
    /// symbol tables of its blocks.
    pub jobs: usize,
}

/// An import. It writes directly to the bucket and is safe to run whether or not Varve is running.
pub struct Import {
    source: Location,
    catalog: Catalog,
    clock: Arc<dyn Clock>,
    scratch: Scratch,
    options: ImportOptions,
    /// Number of series read so far, over all jobs.
    series: AtomicU64,
}

/// The outcome of a job.
#[derive(Debug)]
pub enum Outcome {
    /// The job's samples were committed to the catalog.
    Imported {
        /// Number of samples read from the source blocks.
        samples: u64,
        /// Number of blocks created.
        blocks: usize,
    },
    /// The job had already been imported.
    AlreadyImported,
    /// The job failed, and none of its samples were committed.
    Failed(MigrateError),
}

impl Import {
    /// Creates an import from `source` into the bucket of `catalog`.
    pub fn new(
        source: Location,
        catalog: Catalog,
        clock: Arc<dyn Clock>,
        scratch: Scratch,
        options: ImportOptions,
    ) -> Self {
        Self { source, catalog, clock, scratch, options, series: AtomicU64::new(0) }
    }

    /// Reads the `meta.json` of each source block and groups the blocks into jobs.
    ///
    /// # Errors
    /// Fails if the source cannot be read or contains no blocks.
    pub async fn plan(&self) -> Result<Plan> {
        let blocks = find::find(&self.source, self.options.tenant.as_ref()).await?;
        Ok(Plan::new(blocks, &self.options))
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
        let run_job = |job: Job| {
            let import = Arc::clone(&self);
            async move {
                let outcome = import.import(&job).await.unwrap_or_else(Outcome::Failed);
                (job, outcome)
            }
        };
        let mut all = stream::iter(jobs).map(run_job).buffer_unordered(self.options.jobs.max(1));
        while let Some((job, outcome)) = all.next().await {
            on_finished(&job, outcome);
        }
    }

    /// Returns the number of series read so far.
    pub fn series_read(&self) -> u64 {
        self.series.load(Ordering::Relaxed)
    }

    async fn import(self: Arc<Self>, job: &Job) -> Result<Outcome> {
        if self.catalog.refresh(&job.tenant).await?.has_cut(job.cut()).await? {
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
