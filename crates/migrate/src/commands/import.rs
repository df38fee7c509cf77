//! `varve tools import`: imports Prometheus TSDB blocks, or data from a running Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use varve_model::TenantId;
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, SystemClock};

use super::{CommandError, Context, PrintFn, RemoteRead};
use crate::import::{Import, ImportOptions, Job, Outcome, Plan, SkippedBlock, TenantCheck};
use crate::{Ingesters, Location, Scratch};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The source of an import.
#[derive(Debug)]
pub enum ImportSource {
    /// A directory or bucket URL that contains blocks. Blocks are imported whole.
    Blocks(String),
    /// A running Prometheus server.
    Server(RemoteRead),
}

/// The limits of a tenant that affect an import.
#[derive(Clone, Debug)]
pub struct TenantLimits {
    /// The retention period of all data. 0 is unlimited.
    pub retention: HumanDuration,
    /// The period after which only rollups are kept. 0 is unlimited.
    pub raw_retention: HumanDuration,
    /// The replica labels, which remote write drops.
    pub ha_replica_labels: Vec<String>,
}

/// Imports `source`. Prints the destination and any warnings first, then the progress, and finally
/// the skipped blocks and a summary.
///
/// # Errors
/// Fails if the source cannot be read. Also fails, after importing everything else, if a
/// planned block could not be imported. Running the import again resumes it.
pub async fn import(
    context: Context,
    source: ImportSource,
    ingesters: Ingesters,
    check_tenant: TenantCheck,
    options: ImportOptions,
    limits: &dyn Fn(&TenantId) -> TenantLimits,
) -> Result<(), CommandError> {
    let Context { catalog, bucket_flag, bucket_client, data_dir, print } = context;
    let scratch = Scratch::create(&data_dir.join("import"))?;
    // This scratch directory holds the data that is downloaded from a server until it is imported.
    let fetched = Scratch::create(&data_dir.join("fetch"))?;
    let (name, location) = match &source {
        ImportSource::Blocks(path) => (path, Location::open(path, &bucket_client)?),
        ImportSource::Server(server) => {
            server.fetch(fetched.path(), print).await?;
            (&server.url, Location::Dir(fetched.path().to_owned()))
        }
    };
    let (url, dry_run) = (catalog.bucket().url().to_owned(), options.dry_run);
    let import = Arc::new(Import::new(
        location,
        catalog,
        ingesters,
        check_tenant,
        &SystemClock,
        scratch,
        options,
    ));
    let Plan { jobs, mut skipped } = import.plan(|tenant| limits(tenant).ha_replica_labels).await?;
    let blocks = || jobs.iter().flat_map(|job| &job.blocks);
    let series = blocks().map(|block| block.meta.stats.num_series).sum();
    print(&format!("{name}: {} blocks to import", blocks().count()))?;
    for tenant in jobs.iter().map(|job| &job.tenant).collect::<BTreeSet<_>>() {
        print(&format!("destination: tenant {tenant} in bucket {url}"))?;
    }
    print(&match dry_run {
        true => "dry run: nothing is written to the bucket".to_owned(),
        false => format!("import ID: {}", import.id()),
    })?;
    let mut warnings = retention_warnings(&jobs, limits);
    warnings.extend(import.warnings(&jobs).await);
    for warning in warnings {
        print(&format!("warning: {warning}"))?;
    }

    let mut progress = Progress { total_jobs: jobs.len(), ..Progress::default() };
    let work = Arc::clone(&import).run(jobs, |job, outcome| {
        // A failure to print progress does not stop the import.
        let _ = print(&progress.record(job, outcome));
    });
    tokio::select! {
        () = work => {}
        never = report_series_read(&import, series, print) => match never? {},
    }
    let Progress { samples, duplicates, deleted, imported, already_imported, failed, .. } =
        progress;
    let failures = failed.len();
    skipped.extend(failed);
    for SkippedBlock { path, reason } in &skipped {
        print(&format!("skipped {path}: {reason}"))?;
    }
    if duplicates > 0 {
        print(&format!("{duplicates} samples repeat a scrape that Varve or another replica has"))?;
    }
    if deleted > 0 {
        print(&format!(
            "{deleted} samples were omitted because a deletion covers them; pass \
             --restore-deleted to import them"
        ))?;
    }
    print(&format!(
        "{samples} samples {} from {imported} blocks; {already_imported} already imported, \
         {} skipped",
        if dry_run { "would be imported" } else { "imported" },
        skipped.len()
    ))?;
    if samples > 0 && !dry_run {
        let id = import.id();
        print(&format!("to undo this import: varve tools undo-import {id} {bucket_flag}"))?;
    }
    match failures {
        0 => Ok(()),
        n => Err(format!("failed to import {n} blocks; run the command again to retry").into()),
    }
}

/// The effect of retention on an imported block.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Expiry {
    Deleted,
    RolledUp,
}

/// Returns warnings about blocks that are older than a retention period, one for each tenant and
/// period.
fn retention_warnings(jobs: &[Job], limits: &dyn Fn(&TenantId) -> TenantLimits) -> Vec<String> {
    let now = SystemClock.now_ms();
    let mut expired: BTreeMap<(&TenantId, Expiry), (HumanDuration, usize)> = BTreeMap::new();
    for block in jobs.iter().flat_map(|job| &job.blocks) {
        let TenantLimits { retention, raw_retention, .. } = limits(&block.tenant);
        let age = now.saturating_sub(block.meta.max_time);
        let periods = [(Expiry::Deleted, retention), (Expiry::RolledUp, raw_retention)];
        let is_exceeded = |(_, period): &(_, HumanDuration)| (1..=age).contains(&period.as_ms());
        if let Some((expiry, period)) = periods.into_iter().find(is_exceeded) {
            expired.entry((&block.tenant, expiry)).or_insert((period, 0)).1 += 1;
        }
    }
    let warnings = expired.into_iter().map(|((tenant, expiry), (period, blocks))| match expiry {
        Expiry::Deleted => format!(
            "tenant {tenant} keeps samples for {period}: {blocks} blocks are older, and the \
             compactor will delete their samples (see the `retention` limit)"
        ),
        Expiry::RolledUp => format!(
            "tenant {tenant} keeps raw samples for {period}: {blocks} blocks are older, and will \
             be kept as rollups only; existing rollup windows are not changed (see the \
             `raw_retention` limit)"
        ),
    });
    warnings.collect()
}

/// Periodically prints the number of series read. Returns only if printing fails.
async fn report_series_read(
    import: &Import,
    total: u64,
    print: PrintFn,
) -> Result<Infallible, CommandError> {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        print(&format!("{} of {total} series read", import.series_read()))?;
    }
}

/// Totals over the finished jobs. `imported` and `already_imported` count source blocks.
#[derive(Default)]
struct Progress {
    total_jobs: usize,
    finished_jobs: usize,
    samples: u64,
    duplicates: u64,
    deleted: u64,
    imported: usize,
    already_imported: usize,
    failed: Vec<SkippedBlock>,
}

impl Progress {
    /// Records the outcome of a job and returns its progress line.
    fn record(&mut self, job: &Job, outcome: Outcome) -> String {
        self.finished_jobs += 1;
        let (name, blocks) = (job.name(), job.blocks.len());
        let result = match outcome {
            Outcome::Imported { samples, duplicates, deleted } => {
                self.deleted += deleted;
                self.duplicates += duplicates;
                self.samples += samples;
                self.imported += blocks;
                format!("{samples} samples")
            }
            Outcome::AlreadyImported => {
                self.already_imported += blocks;
                "already imported".to_owned()
            }
            Outcome::Failed(error) => {
                self.failed.push(SkippedBlock { path: name.clone(), reason: error.to_string() });
                error.to_string()
            }
        };
        format!("{} of {}: {name}: {result}", self.finished_jobs, self.total_jobs)
    }
}
