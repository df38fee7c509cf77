//! Import: blocks of Prometheus, Thanos, Mimir and Cortex become Varve's.
//!
//! ```text
//! find ─▶ plan ─▶ one job after the other:  read ─▶ sort ─▶ write a block a day ─▶ upload ─▶ commit
//! ```
//!
//! A job is one source block, or those of several replicas that share days. It
//! is committed as a whole, like a cut that an ingester ships: the catalog takes
//! the same cut once, so an import that was killed goes on where it was, and
//! several at once double nothing.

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
use varve_runtime::{Clock, random_share, spawn_blocking};

pub use self::find::SourceBlock;
pub use self::plan::{Job, LeftOut, Plan};
use crate::error::Result;
use crate::{ExchangeError, Place, Scratch};

/// What is to be imported, and how.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// Of a source that has tenants, only this one; of one that has none, whose
    /// the blocks become (`anonymous` unless set).
    pub tenant: Option<TenantId>,
    /// The label in which replicas of one Prometheus differ: it is dropped, and
    /// of their samples one series is made.
    pub replica_label: Option<String>,
    /// Blocks that Thanos has downsampled are taken, too, where their raw samples
    /// are gone. What they hold are approximations, so their series get this
    /// label, whose value is the length of a window: `5m` or `1h`.
    pub downsampled_label: Option<String>,
    /// Jobs at once, at least one. Each takes some 200 MiB, and the strings of
    /// its blocks' indexes.
    pub jobs: usize,
}

/// An import. It needs no running Varve, and disturbs none.
pub struct Import {
    source: Place,
    catalog: Catalog,
    clock: Arc<dyn Clock>,
    scratch: Scratch,
    options: ImportOptions,
    /// Series that have been read, of all jobs.
    series: AtomicU64,
}

/// What became of a job.
#[derive(Debug)]
pub enum Outcome {
    /// Its samples are in the catalog now.
    Imported {
        /// Samples that were written.
        samples: u64,
        /// Blocks that were made.
        blocks: usize,
    },
    /// It had been imported before.
    Before,
    /// It was left out, and why.
    Failed(ExchangeError),
}

impl Import {
    /// An import from `source` into the bucket of `catalog`.
    pub fn new(
        source: Place,
        catalog: Catalog,
        clock: Arc<dyn Clock>,
        scratch: Scratch,
        options: ImportOptions,
    ) -> Self {
        Self { source, catalog, clock, scratch, options, series: AtomicU64::new(0) }
    }

    /// Looks what the source has. Reads the `meta.json` of each block.
    ///
    /// # Errors
    /// When the source cannot be read, or holds no blocks.
    pub async fn plan(&self) -> Result<Plan> {
        let found = find::find(&self.source, self.options.tenant.as_ref()).await?;
        Ok(Plan::new(found, &self.options))
    }

    /// Does the jobs of a plan, and tells of each as it ends. One that fails
    /// holds up no other.
    pub async fn run(self: Arc<Self>, mut jobs: Vec<Job>, mut ended: impl FnMut(&Job, Outcome)) {
        // Several imports at once begin at different places.
        let begin = (jobs.len() as f64 * random_share()) as usize % jobs.len().max(1);
        jobs.rotate_left(begin);
        let one = |job: Job| {
            let import = Arc::clone(&self);
            async move {
                let outcome = import.import(&job).await.unwrap_or_else(Outcome::Failed);
                (job, outcome)
            }
        };
        let mut all = stream::iter(jobs).map(one).buffer_unordered(self.options.jobs.max(1));
        while let Some((job, outcome)) = all.next().await {
            ended(&job, outcome);
        }
    }

    /// Series that have been read up to now.
    pub fn series_read(&self) -> u64 {
        self.series.load(Ordering::Relaxed)
    }

    async fn import(self: Arc<Self>, job: &Job) -> Result<Outcome> {
        if self.catalog.refresh(&job.tenant).await?.has_cut(job.cut()).await? {
            return Ok(Outcome::Before);
        }
        let (job, runtime) = (job.clone(), Handle::current());
        spawn_blocking(move || {
            let folder = self.scratch.folder()?;
            let read = self.read(&job, folder.path())?;
            self.write(&job, read, &runtime)
        })
        .await?
    }
}
