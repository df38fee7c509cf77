//! `varve tools import`: history from blocks of Prometheus' format.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use prometheus::Registry;
use varve_bucket::{Bucket, Catalog};
use varve_migrate::import::{Import, ImportOptions, Job, LeftOut, Outcome, Plan};
use varve_migrate::{Place, Scratch};
use varve_model::TenantId;
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, Files, SystemClock, configure_failpoints_from_env};

use super::fetch::{Part, is_server};
use crate::cli::{Failure, RunFlags, print};
use crate::config::Config;

/// How often it is told how far the work has come.
const PROGRESS: Duration = Duration::from_secs(10);

/// `varve tools import …`
#[derive(Debug, Args)]
pub(crate) struct ImportFlags {
    /// A data folder of Prometheus, any folder of blocks, the URL of a bucket of
    /// Thanos, Mimir or Cortex, or that of a Prometheus.
    source: String,
    #[command(flatten)]
    part: Part,
    /// Whose the history becomes [default: anonymous]. Of a source with a folder
    /// for each tenant, only this one's is taken.
    #[arg(long)]
    tenant: Option<String>,
    /// The label in which replicas of one Prometheus differ, such as replica:
    /// one series is made of theirs.
    #[arg(long)]
    replica_label: Option<String>,
    /// Take blocks that Thanos has downsampled, too, where raw samples are gone.
    /// What they hold are approximations, so their series get this label, with
    /// the value 5m or 1h.
    #[arg(long)]
    downsampled_label: Option<String>,
    /// Blocks that are imported at once.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    #[command(flatten)]
    flags: RunFlags,
}

/// Imports. What is left out is named at the end; the command fails when a
/// block is that should not be.
pub(super) fn run(flags: ImportFlags) -> Result<(), Failure> {
    configure_failpoints_from_env()?;
    let config = flags.flags.config()?;
    tokio::runtime::Runtime::new()?.block_on(import(flags, &config))
}

async fn import(flags: ImportFlags, config: &Config) -> Result<(), Failure> {
    let bucket = Bucket::open(&config.bucket_url(), &config.bucket.client, &Registry::new())?;
    let catalog = Catalog::open(bucket, Arc::new(SystemClock), config.catalog.clone())?;
    let scratch = Scratch::create(&config.data_dir.join("import"))?;
    // Holds what was read from a server until it is imported.
    let fetched = Scratch::create(&config.data_dir.join("fetch"))?;
    let tenant = flags.tenant.as_deref().map(TenantId::new).transpose()?;
    let source = if is_server(&flags.source) {
        let limits = config.overrides(&mut Files::default())?;
        let limits = limits.tenant(tenant.as_ref().unwrap_or(&TenantId::anonymous())).clone();
        flags.part.fetch(&flags.source, &limits.ha_replica_labels, fetched.path()).await?;
        Place::Folder(fetched.path().to_owned())
    } else {
        flags.part.refuse()?;
        Place::open(&flags.source, &config.bucket.client)?
    };
    let options = ImportOptions {
        tenant,
        replica_label: flags.replica_label,
        downsampled_label: flags.downsampled_label,
        jobs: flags.jobs,
    };
    let import = Arc::new(Import::new(source, catalog, Arc::new(SystemClock), scratch, options));
    let Plan { jobs, mut left_out } = import.plan().await?;
    let series = jobs.iter().flat_map(|job| &job.blocks).map(|b| b.meta.stats.num_series).sum();
    print(&format!("{}: {} blocks to import", flags.source, blocks(&jobs)))?;
    for line in expired(&jobs, config)? {
        print(&line)?;
    }

    let mut done = Done { of: jobs.len(), ..Done::default() };
    let work = Arc::clone(&import).run(jobs, |job, outcome| done.note(job, outcome));
    tokio::select! {
        () = work => {}
        never = tell(&import, series) => match never? {},
    }
    let failed = done.failed.len();
    left_out.extend(done.failed);
    for LeftOut { path, why } in &left_out {
        print(&format!("left out {path}: {why}"))?;
    }
    let Done { samples, imported, before, .. } = done;
    print(&format!(
        "{samples} samples imported from {imported} blocks; {before} had been imported before, \
         {} left out",
        left_out.len()
    ))?;
    match failed {
        0 => Ok(()),
        n => {
            Err(format!("{n} blocks could not be imported; repeat the command to try again").into())
        }
    }
}

fn blocks(jobs: &[Job]) -> usize {
    jobs.iter().map(|job| job.blocks.len()).sum()
}

/// What the retentions of tenants say of blocks that are about to come.
fn expired(jobs: &[Job], config: &Config) -> Result<Vec<String>, Failure> {
    let (overrides, now) = (config.overrides(&mut Files::default())?, SystemClock.now_ms());
    let mut old: BTreeMap<(&TenantId, Fate), (HumanDuration, usize)> = BTreeMap::new();
    for block in jobs.iter().flat_map(|job| &job.blocks) {
        let limits = overrides.tenant(&block.tenant);
        let age = now.saturating_sub(block.meta.max_time);
        let fates = [(Fate::Dropped, limits.retention), (Fate::RolledUp, limits.raw_retention)];
        let is_past = |(_, keep): &(_, HumanDuration)| (1..=age).contains(&keep.as_ms());
        if let Some((fate, keep)) = fates.into_iter().find(is_past) {
            old.entry((&block.tenant, fate)).or_insert((keep, 0)).1 += 1;
        }
    }
    let lines = old.into_iter().map(|((tenant, fate), (keep, blocks))| match fate {
        Fate::Dropped => format!(
            "tenant {tenant} keeps samples for {keep}: {blocks} blocks are older, and what they \
             hold goes with the next round of a compactor (limit retention)"
        ),
        Fate::RolledUp => format!(
            "tenant {tenant} keeps raw samples for {keep}: {blocks} blocks are older, and will be \
             kept as rollups only; a series keeps the windows that it has (limit raw_retention)"
        ),
    });
    Ok(lines.collect())
}

/// What becomes of a block that is older than a retention.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Dropped,
    RolledUp,
}

/// Says now and then how far the work has come.
async fn tell(import: &Import, series: u64) -> Result<std::convert::Infallible, Failure> {
    loop {
        tokio::time::sleep(PROGRESS).await;
        print(&format!("{} of {series} series read", import.series_read()))?;
    }
}

/// What was done.
#[derive(Default)]
struct Done {
    of: usize,
    ended: usize,
    samples: u64,
    imported: usize,
    before: usize,
    failed: Vec<LeftOut>,
}

impl Done {
    fn note(&mut self, job: &Job, outcome: Outcome) {
        self.ended += 1;
        let (name, blocks) = (job.name(), job.blocks.len());
        let what = match outcome {
            Outcome::Imported { samples, .. } => {
                self.samples += samples;
                self.imported += blocks;
                format!("{samples} samples")
            }
            Outcome::Before => {
                self.before += blocks;
                "imported before".to_owned()
            }
            Outcome::Failed(error) => {
                let why = error.to_string();
                self.failed.push(LeftOut { path: name.clone(), why: why.clone() });
                why
            }
        };
        // Who closes the pipe wants no progress; the work goes on.
        let _ = print(&format!("{} of {}: {name}: {what}", self.ended, self.of));
    }
}
