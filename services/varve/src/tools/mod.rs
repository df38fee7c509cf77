//! Flags and wiring of `varve tools`. The commands are implemented in `varve-migrate`.

mod compare;
mod export;
mod import;

use std::sync::Arc;

use clap::Subcommand;
use prometheus::Registry;
use varve_bucket::{Bucket, Catalog};
use varve_migrate::commands::{Context, rebuild_catalogs};
use varve_model::{Matcher, TenantId};
use varve_promql::parse::{Options, parse_metric_selector};
use varve_runtime::SystemClock;

use crate::cli::{Failure, RunFlags, print};
use crate::config::Config;

/// Subcommands of `varve tools`.
#[derive(Debug, Subcommand)]
pub(crate) enum ToolsCommand {
    /// Import data from Prometheus, Thanos, Mimir or Cortex blocks, or from a running
    /// Prometheus server. An interrupted import resumes when it is run again.
    Import(import::ImportFlags),
    /// Export data as TSDB blocks that Prometheus and Thanos can read.
    Export(export::ExportFlags),
    /// Run the queries of Grafana dashboards on two servers and list the differences.
    Compare(compare::CompareFlags),
    /// Maintain the bucket.
    Bucket {
        #[command(subcommand)]
        command: BucketCommand,
    },
}

/// Subcommands of `varve tools bucket`.
#[derive(Debug, Subcommand)]
pub(crate) enum BucketCommand {
    /// Rebuild the catalog from the blocks in the bucket.
    RebuildCatalog {
        /// Comma-separated tenants to rebuild [default: all tenants].
        #[arg(long, value_delimiter = ',')]
        tenants: Vec<String>,
        #[command(flatten)]
        flags: RunFlags,
    },
}

impl ToolsCommand {
    /// Runs the command to completion.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        let runtime = tokio::runtime::Runtime::new()?;
        match self {
            Self::Import(flags) => runtime.block_on(import::run(flags)),
            Self::Export(flags) => runtime.block_on(export::run(flags)),
            Self::Compare(flags) => runtime.block_on(compare::run(flags)),
            Self::Bucket { command: BucketCommand::RebuildCatalog { tenants, flags } } => {
                runtime.block_on(rebuild(&flags.config()?, &tenants))
            }
        }
    }
}

async fn rebuild(config: &Config, tenants: &[String]) -> Result<(), Failure> {
    let tenants = tenants.iter().map(|name| TenantId::new(name)).collect::<Result<_, _>>()?;
    rebuild_catalogs(context(config)?, tenants).await
}

/// Opens the configured bucket and its catalog.
fn context(config: &Config) -> Result<Context, Failure> {
    let bucket = Bucket::open(&config.bucket_url(), &config.bucket.client, &Registry::new())?;
    Ok(Context {
        catalog: Catalog::open(bucket, Arc::new(SystemClock), config.catalog.clone())?,
        bucket_client: config.bucket.client.clone(),
        data_dir: config.data_dir.clone(),
        print,
    })
}

/// Parses the value of `--match`.
fn parse_selector(selector: &str) -> Result<Vec<Matcher>, Failure> {
    parse_metric_selector(selector, &Options::default())
        .map_err(|error| format!("invalid --match {selector:?}: {error}").into())
}
