//! Imports Prometheus, Thanos, Mimir and Cortex blocks, or the data of a running server, into
//! Varve's bucket.
//!
//! ```text
//! find ─▶ plan ─▶ check ─▶ for each job:  read ─▶ sort ─▶ fill gaps ─▶ one block per day ─▶ commit
//!                                                             ▲
//!                                             stored samples, from ingesters and blocks
//! ```
//!
//! Downsampled blocks become one imported rollup per job instead (`downsampled.rs`).
//!
//! A job is one source block, or the blocks of several replicas that cover the same days. Each job
//! is committed atomically under a unique key, in the same way as a cut that an ingester ships. The
//! catalog accepts each key only once, so an interrupted import can be resumed and concurrent
//! imports of the same source create no duplicates.
//!
//! Each run has an ID, which its blocks record. `undo.rs` finds the blocks by this ID.

mod checks;
mod consequence;
mod deleted;
mod downsampled;
mod earlier_imports;
mod find;
pub(crate) mod gaps;
mod job;
mod label_sample;
mod limits;
mod merges;
mod options;
mod origins;
mod partial_windows;
mod periods;
mod plan;
mod progress;
mod read;
mod relabel;
mod remote_write;
mod same_samples;
mod series_scan;
mod server;
mod source;
pub(crate) mod stored;
mod streams;
pub(crate) mod undo;
mod victoria;
mod write;

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::{BoxFuture, LocalBoxFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use ulid::Ulid;
use varve_bucket::Catalog;
use varve_model::{Error, Labels, TenantId, TimeRange};
use varve_runtime::{Clock, SystemClock, random_bytes, random_fraction, spawn_blocking};

pub use self::consequence::Consequence;
use self::deleted::PastDeletions;
pub use self::find::SourceBlock;
use self::job::Destination;
pub use self::job::Job;
pub use self::limits::{ExceededLimit, Retention, TenantLimits};
pub use self::options::{ImportOptions, JOB_MEMORY};
use self::origins::Origins;
pub use self::plan::{Plan, PlannedStream, SkippedBlock};
use self::progress::Progress;
use self::read::MAX_TIME;
use self::relabel::Relabeling;
pub use self::remote_write::RemoteWriteChoice;
pub use self::server::Server;
pub use self::source::Source;
use self::streams::Stream;
use crate::error::Result;
use crate::{Ingesters, MigrateError, Scratch};

/// A function that fails if samples must not be imported into a tenant.
pub type TenantCheck = Box<dyn Fn(TenantId) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// A function that returns the limits of a tenant.
pub type LimitsFn<'a> = &'a dyn Fn(TenantId) -> LocalBoxFuture<'a, Result<TenantLimits, Error>>;

/// An import. It writes directly to the bucket and is safe to run whether or not Varve is running.
pub struct Import {
    id: Ulid,
    source: Source,
    catalog: Catalog,
    /// The command-line flag that selects the bucket of `catalog`.
    bucket_flag: String,
    ingesters: Ingesters,
    check_tenant: TenantCheck,
    scratch: Scratch,
    options: ImportOptions,
    progress: Progress,
}

/// The amount of data in a job.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Number of new raw samples.
    pub samples: u64,
    /// Number of new downsampled windows.
    pub windows: u64,
    /// Number of samples and windows that were dropped, because Varve or another replica has them.
    pub duplicates: u64,
    /// Number of samples and windows that were dropped, because a deletion covers them.
    pub deleted: u64,
    /// Number of partly filled rollup windows that lack samples of the job. The windows cannot change,
    /// because their raw samples have expired.
    pub partial_windows: u64,
}

/// The outcome of a job.
#[derive(Debug)]
pub enum Outcome {
    /// The job's new samples were committed to the catalog, or counted in a dry run.
    Imported(Counts),
    /// The job had already been imported.
    AlreadyImported,
    /// The job failed, and none of its samples were committed.
    Failed(MigrateError),
}

impl Import {
    /// Creates an import from `source` into the bucket of `catalog`, which `bucket_flag` selects in
    /// suggested commands. Each job calls `check_tenant` when it starts and before it commits.
    pub fn new(
        source: Source,
        catalog: Catalog,
        bucket_flag: String,
        ingesters: Ingesters,
        check_tenant: TenantCheck,
        scratch: Scratch,
        mut options: ImportOptions,
    ) -> Self {
        let TimeRange { start, end } = options.range;
        // Leave space for window arithmetic. Samples beyond `MAX_TIME` still cause an error.
        options.range = TimeRange::new(start.max(-2 * MAX_TIME), end.min(2 * MAX_TIME));
        let (id, progress) = (new_id(SystemClock.now_ms()), Progress::default());
        Self {
            id,
            source,
            catalog,
            bucket_flag,
            ingesters,
            check_tenant,
            scratch,
            options,
            progress,
        }
    }

    /// Returns the ID with which this import can be undone.
    pub fn id(&self) -> Ulid {
        self.id
    }

    /// Returns the command that undoes `imports`.
    pub fn undo_command<'a>(&self, imports: impl IntoIterator<Item = &'a Ulid>) -> String {
        let ids: Vec<String> = imports.into_iter().map(Ulid::to_string).collect();
        format!("varve tools undo-import {} {}", ids.join(" "), self.bucket_flag)
    }

    /// Reads the `meta.json` of each source block and groups the blocks into jobs. The jobs may run
    /// only if the plan has no refusals after [`Self::check`].
    ///
    /// # Errors
    /// Fails if the source cannot be read or contains no blocks, or if the bucket is unavailable.
    pub async fn plan(&self, limits: LimitsFn<'_>) -> Result<Plan> {
        let dirs = self.source.blocks(self.options.tenant.as_ref()).await?;
        let mut plan = Plan { accepted: self.options.accepted.clone(), ..Plan::default() };
        if let Source::Server(server) = &self.source {
            server.describe_relabeling(&mut plan);
        }
        let streams = streams::select(dirs, &self.options, &mut plan);
        let mut destinations = HashMap::new();
        for stream @ Stream { tenant, .. } in &streams {
            if !destinations.contains_key(tenant) {
                let limits = limits(tenant.clone()).await.map_err(MigrateError::Tenant)?;
                if let rules @ 1.. = limits.write_relabel_configs.len() {
                    plan.notes.push(format!(
                        "applying {rules} write_relabel_configs of tenant {tenant}; to import the \
                         series unchanged, pass --ignore-tenant-relabeling, with --reimport if they \
                         were already imported"
                    ));
                }
                let destination = self.destination(stream, limits).await?;
                self.check_source_tenants(&destination, &mut plan).await?;
                destinations.insert(tenant.clone(), destination);
            }
        }
        let added = self.source.added_labels().unwrap_or_else(Labels::empty);
        plan.add_streams(&streams, &added, &self.options, &destinations);
        for of_tenant in streams.chunk_by(|a, b| a.tenant == b.tenant) {
            let destination = &destinations[&of_tenant[0].tenant];
            self.find_other_sources(destination, of_tenant, &mut plan).await?;
        }
        for jobs in plan.jobs.chunk_by(|a, b| a.tenant == b.tenant) {
            plan.refusals.extend(self.check_earlier_imports(jobs).await?);
        }
        Ok(plan)
    }

    async fn destination(
        &self,
        Stream { tenant, source_tenant, .. }: &Stream,
        limits: TenantLimits,
    ) -> Result<Destination> {
        Ok(Destination {
            tenant: tenant.clone(),
            source_tenant: source_tenant.clone(),
            retentions: limits.retentions.as_slice().into(),
            relabeling: Arc::new(Relabeling::new(&self.options, limits)),
            undone: self.catalog.undo_records(tenant).await?,
            restored: match self.options.restore_deleted {
                true => PastDeletions::read(&self.catalog, tenant).await?,
                false => PastDeletions::default(),
            },
            origins: Origins::list(&self.catalog, tenant).await?,
            reimport: self.options.reimport.then_some(self.id),
        })
    }

    /// Runs `jobs` and calls `on_finished` as each one ends. A failed job does not affect the
    /// others.
    pub async fn run(self: Arc<Self>, jobs: Vec<Job>, mut on_finished: impl FnMut(&Job, Outcome)) {
        jobs.iter().for_each(|job| self.progress.plan(job));
        // Start at a random job, so that concurrent imports rarely work on the same one.
        let begin = (jobs.len() as f64 * random_fraction()) as usize;
        let mut order: Vec<usize> = (begin..jobs.len()).chain(0..begin).collect();
        // Neighbors cannot run together, so take every second job first.
        order.sort_by_key(|index| index % 2);
        let mut pending: Vec<&Job> = order.into_iter().map(|index| &jobs[index]).collect();
        let (mut running, mut results) = (Vec::<&Job>::new(), FuturesUnordered::new());
        let space = self.scratch.free_bytes().unwrap_or(u64::MAX);
        loop {
            while running.len() < self.options.jobs.max(1)
                && let Some(at) = pending.iter().position(|job| job.can_join(&running, space))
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

    /// Returns the estimated share of the work that is done, from 0 to 1.
    pub fn progress(&self) -> f64 {
        self.progress.share()
    }

    /// Returns notes about the data that the jobs have read.
    pub fn source_notes(&self) -> Vec<String> {
        match &self.source {
            Source::Blocks(_) => Vec::new(),
            Source::Server(server) => server.notes(),
        }
    }

    async fn import(self: Arc<Self>, job: &Job) -> Result<Outcome> {
        (self.check_tenant)(job.tenant.clone()).await.map_err(MigrateError::Tenant)?;
        if self.catalog.refresh(&job.tenant).await?.has_cut(job.cut).await? {
            self.progress.cancel(job);
            return Ok(Outcome::AlreadyImported);
        }
        let job = job.clone();
        spawn_blocking(move || {
            let dir = self.scratch.create_dir()?;
            let mut progress = self.progress.start(&job);
            let read = self.read(&job, dir.path(), &mut progress)?;
            self.write(&job, read, &mut progress)
        })
        .await?
    }
}

/// Returns a new ID for an import.
pub(crate) fn new_id(now_ms: i64) -> Ulid {
    Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), u128::from_le_bytes(random_bytes()))
}
