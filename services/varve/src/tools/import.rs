//! Flags of `varve tools import`.

use clap::Args;
use varve_migrate::commands::{ImportSource, RemoteRead, Retention, import};
use varve_migrate::import::ImportOptions;
use varve_model::TenantId;
use varve_runtime::{Files, configure_failpoints_from_env};

use super::{parse_selector, writing_context};
use crate::cli::{Failure, RunFlags};

/// Flags of `varve tools import`.
#[derive(Debug, Args)]
pub(crate) struct ImportFlags {
    /// A Prometheus data directory, any directory of blocks, the URL of a Thanos,
    /// Mimir or Cortex bucket, or the URL of a running Prometheus server.
    source: String,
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
    /// Label that distinguishes the replicas of an HA pair, such as replica. The
    /// label is dropped and the replicas' series are merged.
    #[arg(long)]
    replica_label: Option<String>,
    /// Also import Thanos' downsampled blocks for time ranges without raw samples.
    /// Their values are approximations, so their series get this label, with the
    /// value 5m or 1h.
    #[arg(long)]
    downsampled_label: Option<String>,
    /// Number of blocks to import concurrently.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    #[command(flatten)]
    flags: RunFlags,
}

pub(super) async fn run(flags: ImportFlags) -> Result<(), Failure> {
    configure_failpoints_from_env()?;
    let config = flags.flags.config()?;
    let overrides = config.overrides(&mut Files::default(), crate::cli::print_warning)?;
    let tenant = flags.tenant.as_deref().map(TenantId::new).transpose()?;
    let anonymous = TenantId::anonymous();
    let limits = overrides.tenant(tenant.as_ref().unwrap_or(&anonymous));
    let source = source(&flags, &limits.ha_replica_labels)?;
    let options = ImportOptions {
        tenant,
        replica_label: flags.replica_label,
        downsampled_label: flags.downsampled_label,
        jobs: flags.jobs,
    };
    let retention = |tenant: &TenantId| {
        let limits = overrides.tenant(tenant);
        Retention { total: limits.retention, raw: limits.raw_retention }
    };
    import(writing_context(&config)?, source, options, &retention).await
}

fn source(flags: &ImportFlags, replica_labels: &[String]) -> Result<ImportSource, Failure> {
    let ImportFlags { source, start, end, selector, .. } = flags;
    if !source.starts_with("http://") && !source.starts_with("https://") {
        if start.is_some() || end.is_some() || selector.is_some() {
            return Err(
                "--start, --end and --match apply only to a Prometheus server (http://…); \
                        blocks are imported whole"
                    .into(),
            );
        }
        return Ok(ImportSource::Blocks(source.clone()));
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
    let (url, dropped_labels) = (source.clone(), replica_labels.to_vec());
    Ok(ImportSource::Server(RemoteRead { url, start, end, matchers, dropped_labels }))
}
