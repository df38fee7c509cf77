//! Flags of `varve tools import`.

use std::path::PathBuf;

use clap::Args;
use varve_migrate::commands::{ImportSource, RemoteRead, TenantLimits, import};
use varve_migrate::import::{ImportOptions, TenantCheck};
use varve_model::{METRIC_NAME, TenantId};
use varve_runtime::Files;

use super::{
    context, ingesters, other_bucket, parse_external_labels, parse_selector, writing_context,
};
use crate::cli::{Failure, RunFlags};

/// Flags of `varve tools import`.
#[derive(Debug, Args)]
pub(crate) struct ImportFlags {
    /// A Prometheus data directory, any directory of blocks, the URL of a Thanos,
    /// Mimir or Cortex bucket, or the URL of a running Prometheus server.
    #[arg(required_unless_present = "source_objstore_config_file")]
    source: Option<String>,
    /// Path of a Thanos objstore.yml that describes the source and its credentials.
    #[arg(long, conflicts_with = "source")]
    source_objstore_config_file: Option<PathBuf>,
    /// Start of the time range (inclusive) to read from a Prometheus server, in
    /// RFC 3339 or seconds since the epoch.
    #[arg(long)]
    start: Option<String>,
    /// End of the time range (exclusive) to read from a Prometheus server.
    #[arg(long)]
    end: Option<String>,
    /// Selector of the series to read from a Prometheus server, such as
    /// '{namespace="shop"}' [default: all series].
    #[arg(long = "match")]
    selector: Option<String>,
    /// Tenant to import into [default: anonymous]. If the source has a directory
    /// for each tenant, only this tenant is imported.
    #[arg(long)]
    tenant: Option<String>,
    /// Label to add to each series that lacks it, such as cluster=eu1. A Prometheus
    /// data directory does not contain the server's external_labels, so repeat this
    /// flag for each of them.
    #[arg(long, value_name = "NAME=VALUE")]
    external_label: Vec<String>,
    /// Label that distinguishes the replicas of an HA pair, such as replica. The
    /// label is dropped and the replicas' series are merged. Can be repeated. The
    /// tenant's ha_replica_labels always apply.
    #[arg(long)]
    replica_label: Vec<String>,
    /// Also import Thanos' downsampled blocks for time ranges without raw samples.
    /// Their values are approximations, so their series get this label, with the
    /// value 5m or 1h.
    #[arg(long)]
    downsampled_label: Option<String>,
    /// Also import the samples that an earlier deletion covers, such as corrected
    /// samples. By default, these samples are omitted.
    #[arg(long)]
    restore_deleted: bool,
    /// Number of blocks to import concurrently.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Read the source and report the destination, warnings and sample counts,
    /// without changing the bucket.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    flags: RunFlags,
}

pub(super) async fn run(flags: ImportFlags) -> Result<(), Failure> {
    let config = flags.flags.config()?;
    let overrides = config.overrides(&mut Files::default(), crate::cli::print_warning)?;
    let tenant = flags.tenant.as_deref().map(TenantId::new).transpose()?;
    let file = flags.source_objstore_config_file.as_deref();
    let (url, client) = file.map(|path| other_bucket(path, &config)).transpose()?.unzip();
    let source = source(url.or(flags.source.clone()).unwrap_or_default(), &flags)?;
    if flags.replica_label.iter().any(|name| name == METRIC_NAME) {
        return Err("invalid --replica-label: the metric name cannot be a replica label".into());
    }
    let options = ImportOptions {
        tenant,
        external_labels: parse_external_labels(&flags.external_label)?,
        replica_labels: flags.replica_label,
        downsampled_label: flags.downsampled_label,
        restore_deleted: flags.restore_deleted,
        jobs: flags.jobs,
        dry_run: flags.dry_run,
    };
    let limits = |tenant: &TenantId| {
        let limits = overrides.tenant(tenant);
        TenantLimits {
            retention: limits.retention,
            raw_retention: limits.raw_retention,
            ha_replica_labels: limits.ha_replica_labels.clone(),
        }
    };
    let mut context =
        if flags.dry_run { context(&config)? } else { writing_context(&config).await? };
    if let Some(client) = client {
        context.bucket_client = client;
    }
    let ingesters = ingesters(&config, context.catalog.bucket()).await?;
    let bucket = context.catalog.bucket().clone();
    let check_tenant: TenantCheck = Box::new(move |tenant| {
        let bucket = bucket.clone();
        Box::pin(async move { varve_tenants::check_not_deleted(&bucket, &tenant).await })
    });
    import(context, source, ingesters, check_tenant, options, &limits).await
}

fn source(source: String, flags: &ImportFlags) -> Result<ImportSource, Failure> {
    let ImportFlags { start, end, selector, .. } = flags;
    if !source.starts_with("http://") && !source.starts_with("https://") {
        if start.is_some() || end.is_some() || selector.is_some() {
            return Err(
                "--start, --end and --match apply only to a Prometheus server (http://…); \
                        blocks are imported whole"
                    .into(),
            );
        }
        return Ok(ImportSource::Blocks(source));
    }
    let (Some(start), Some(end)) = (start, end) else {
        return Err("importing from a Prometheus server requires --start and --end".into());
    };
    let (start, end) = (varve_api::parse_time(start)?, varve_api::parse_time(end)?);
    if start >= end {
        return Err("--start must be before --end".into());
    }
    // Remote read requires a matcher, so the default is one that matches every series.
    let matchers = parse_selector(selector.as_deref().unwrap_or(r#"{__name__=~".+"}"#))?;
    Ok(ImportSource::Server(RemoteRead { url: source, start, end, matchers }))
}
