//! Flags and wiring of `varve tools`, `varve backup` and `varve restore`. The commands are
//! implemented in `varve-migrate`.

pub(crate) mod backup;
mod bucket;
mod compare;
mod export;
mod import;
mod repair;
pub(crate) mod restore;
mod undo_import;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use clap::Subcommand;
use futures::FutureExt;
use prometheus::Registry;
use varve_bucket::{Bucket, BucketConfig, Catalog, Objstore};
use varve_cluster::{LocalNetwork, Pool, activate_stored_format};
use varve_config::Config;
use varve_migrate::Ingesters;
use varve_migrate::commands::Context;
use varve_migrate::import::TenantCheck;
use varve_model::shell::quote;
use varve_model::{METRIC_NAME, Matcher, TimeRange, format};
use varve_promql::parse::{Options, parse_metric_selector};
use varve_runtime::config::Settings;
use varve_runtime::{Clock, SystemClock};

use crate::cli::{Failure, print, print_warning};
use crate::run::BucketTableStore;

/// Subcommands of `varve tools`.
#[derive(Debug, Subcommand)]
pub(crate) enum ToolsCommand {
    /// Import data from Prometheus, Thanos, Mimir or Cortex blocks, or from a running
    /// Prometheus or VictoriaMetrics server. An import only fills gaps in the stored series. An
    /// interrupted import resumes when it is run again, and `undo-import` reverts it.
    Import(Box<import::ImportFlags>),
    /// Remove the samples that an import has added, unless compaction has merged them with
    /// other data.
    UndoImport(undo_import::UndoImportFlags),
    /// Export data as TSDB blocks for Prometheus and Thanos, or as plain Parquet files for
    /// analytics tools. An interrupted Parquet export resumes when it is run again.
    Export(export::ExportFlags),
    /// Compare the results of Grafana dashboards, or raw samples, on two servers.
    Compare(compare::CompareFlags),
    /// Fill the gaps of a Prometheus server from its own storage. Run the command beside that server,
    /// once or continuously. It can be repeated safely.
    Repair(repair::RepairFlags),
    /// Maintain the bucket.
    Bucket {
        #[command(subcommand)]
        command: bucket::BucketCommand,
    },
}

impl ToolsCommand {
    /// Runs the command to completion.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        block_on(match self {
            Self::Import(flags) => import::run(*flags).boxed_local(),
            Self::UndoImport(flags) => undo_import::run(flags).boxed_local(),
            Self::Export(flags) => export::run(flags).boxed_local(),
            Self::Compare(flags) => compare::run(flags).boxed_local(),
            Self::Repair(flags) => repair::run(flags).boxed_local(),
            Self::Bucket { command } => bucket::run(command).boxed_local(),
        })
    }
}

/// Runs a command to completion.
pub(crate) fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    crate::failpoints::configure()?;
    crate::allocator::runtime()?.block_on(command)
}

/// Opens the configured bucket and its catalog for a command that commits to the catalog. The
/// command then writes the cluster's format.
async fn writing_context(config: &Config) -> Result<Context, Failure> {
    check_may_write(config)?;
    let context = context(config)?;
    cluster_format(&context).await?;
    Ok(context)
}

fn check_may_write(config: &Config) -> Result<(), Failure> {
    if config.bucket.client.single_writer {
        return Err("this command writes to the bucket, but bucket.client.single_writer allows only the server to do so".into());
    }
    Ok(())
}

/// Makes this process write the cluster's format, and returns that format. A bucket without a
/// cluster will get the newest format.
async fn cluster_format(context: &Context) -> Result<u32, Failure> {
    let store = BucketTableStore(context.catalog.bucket().clone());
    let is_unused = activate_stored_format(&store).await?;
    Ok(if is_unused { format::supported() } else { format::active() })
}

/// Opens the configured bucket and its catalog.
fn context(config: &Config) -> Result<Context, Failure> {
    let bucket = Bucket::open(&config.bucket_url(), &config.bucket_client(), &Registry::new())?;
    let bucket_flag = match &config.bucket.objstore_config_file {
        Some(path) => format!("--objstore-config-file {}", quote(&path.to_string_lossy())),
        None => format!("--bucket-url {}", quote(bucket.url())),
    };
    Ok(Context {
        catalog: Catalog::open(bucket, Arc::new(SystemClock), config.catalog.clone())?,
        bucket_flag,
        bucket_client: config.bucket_client().for_second_bucket(&config.bucket_url()),
        data_dir: config.data_dir.clone(),
        print,
    })
}

/// Returns the pool for a command's calls to the nodes.
fn pool(config: &Config) -> Result<Pool, Failure> {
    let tls = &config.rpc.tls;
    let connector = tls.is_enabled().then(|| tls.connector()).transpose();
    let pool = Pool::new(config.rpc.clone(), Arc::new(LocalNetwork::new()));
    Ok(pool.encrypted(connector.map_err(|e| format!("rpc.tls: {e}"))?))
}

/// Connects to the ingesters of the cluster that uses `bucket`.
async fn ingesters(config: &Config, bucket: &Bucket) -> Result<Ingesters, Failure> {
    Ok(Ingesters::connect(pool(config)?, Box::new(BucketTableStore(bucket.clone()))).await)
}

/// Returns the check that `bucket` records no deletion of a tenant.
fn tenant_check(bucket: &Bucket) -> TenantCheck {
    let bucket = bucket.clone();
    Box::new(move |tenant| {
        let bucket = bucket.clone();
        Box::pin(async move { varve_tenants::check_not_deleted(&bucket, &tenant).await })
    })
}

/// Reads the objstore file of an import source or an export destination. Returns its URL and its
/// client settings, which have none of the provider options of Varve's bucket.
fn other_bucket(path: &Path, config: &Config) -> Result<(String, BucketConfig), Failure> {
    let Settings { value: objstore, warnings } =
        Objstore::read(path, &mut config.variables.clone())?;
    warnings.iter().for_each(|warning| print_warning(warning));
    let (options, storage_class) = Default::default();
    let base = BucketConfig { options, storage_class, ..config.bucket.client.clone() };
    Ok((objstore.url().to_owned(), objstore.client(&base)))
}

/// Parses the value of a time flag: a UTC date, an RFC 3339 time or seconds since the epoch.
pub(crate) fn parse_time(flag: &str, text: &str) -> Result<i64, Failure> {
    varve_api::parse_admin_time(text, SystemClock.now_ms())
        .map_err(|cause| format!("invalid {flag} {text:?}: {cause}").into())
}

/// Parses the values of `--start`, which is inclusive, and of `--end`, which is exclusive.
fn parse_range(
    start: Option<&str>,
    end: Option<&str>,
    default_end: i64,
) -> Result<TimeRange, Failure> {
    let start = start.map_or(Ok(i64::MIN), |text| parse_time("--start", text))?;
    let end = end.map_or(Ok(default_end), |text| parse_time("--end", text))?;
    if start >= end {
        return Err("--start must be before --end".into());
    }
    Ok(TimeRange::new(start.saturating_sub(1), end - 1))
}

/// Parses the value of a selector flag.
fn parse_selector(flag: &str, selector: &str) -> Result<Vec<Matcher>, Failure> {
    parse_metric_selector(selector, &Options::default())
        .map_err(|error| format!("invalid {flag} {selector:?}: {error}").into())
}

/// Parses the values of `--external-label`.
fn parse_external_labels(values: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let mut labels = BTreeMap::new();
    for label in values {
        let invalid = |cause: &str| format!("invalid --external-label {label:?}: {cause}");
        let pair = label.split_once('=').filter(|(n, v)| !n.is_empty() && !v.is_empty());
        let (name, value) = pair.ok_or_else(|| invalid("expected NAME=VALUE"))?;
        if name == METRIC_NAME {
            return Err(invalid("the metric name cannot be an external label").into());
        }
        if labels.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(invalid("the label is specified twice").into());
        }
    }
    Ok(labels)
}
