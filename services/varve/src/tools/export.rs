//! Flags of `varve tools export`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use varve_bucket::Catalog;
use varve_config::Config;
use varve_migrate::commands::{export, export_parquet};
use varve_migrate::export::ExportOptions;
use varve_migrate::parquet_export::ParquetOptions;
use varve_model::rollup::Resolution;
use varve_model::{DAY_MS, Matcher, TenantId, TimeRange};
use varve_querier::record_export;
use varve_runtime::config::HumanDuration;
use varve_tsdb::StartTimestamps;

use super::bucket::check_no_loss;
use super::{context, ingesters, other_bucket, parse_external_labels, parse_selector, parse_time};
use crate::cli::{Failure, RunFlags, print_warning};

/// The file format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Tsdb,
    Parquet,
}

/// Flags of `varve tools export`.
#[derive(Debug, Args)]
pub(crate) struct ExportFlags {
    /// Directory or bucket URL to write to, such as a Prometheus data
    /// directory or a Thanos bucket.
    #[arg(required_unless_present = "destination_objstore_config_file")]
    destination: Option<String>,
    /// Path of a Thanos objstore.yml that describes the destination and its credentials.
    #[arg(long, conflicts_with = "destination")]
    destination_objstore_config_file: Option<PathBuf>,
    /// File format: Prometheus TSDB blocks, or one plain Parquet file per day.
    #[arg(long, value_enum, default_value_t = Format::Tsdb)]
    format: Format,
    /// Tenant to export.
    #[arg(long, default_value = TenantId::ANONYMOUS)]
    tenant: String,
    /// Start of the time range (inclusive), as a UTC date, in RFC 3339 or in seconds since the
    /// epoch [default: the oldest sample].
    #[arg(long)]
    start: Option<String>,
    /// End of the time range (exclusive) [default: after the newest sample].
    #[arg(long)]
    end: Option<String>,
    /// Selector of the series to export, such as '{namespace="shop"}'. Repeat the flag to export
    /// the series that match any selector [default: all series].
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    /// Resolution of a Parquet export: raw for one row per sample, or 5m or 1h for one row per
    /// window. As in PromQL, windows exclude --start and include --end [default: raw].
    #[arg(long, value_parser = parse_resolution)]
    resolution: Option<Resolution>,
    /// Omit the samples that ingesters have not shipped. Use this flag for a Parquet export if
    /// Varve is stopped or unreachable. A TSDB export always omits these samples, but without this
    /// flag it fails if they are older than an --end in the past.
    #[arg(long)]
    bucket_only: bool,
    /// Time range of each TSDB block. For Prometheus, use at most a tenth of its retention
    /// [default: 1d].
    #[arg(long)]
    block_duration: Option<HumanDuration>,
    /// External label of the blocks, such as cluster=eu1. Thanos requires at least one.
    #[arg(long, value_name = "NAME=VALUE")]
    external_label: Vec<String>,
    /// Write start timestamps. Only Prometheus 3.16 and later can read the resulting
    /// chunks; Thanos cannot.
    #[arg(long)]
    start_timestamps: bool,
    /// Omit the periods that have only rollups from a TSDB export, instead of failing.
    #[arg(long)]
    raw_only: bool,
    #[command(flatten)]
    flags: RunFlags,
}

pub(super) async fn run(flags: ExportFlags) -> Result<(), Failure> {
    let config = flags.flags.config()?;
    check_format_flags(&flags)?;
    let options = options(&flags)?;
    let (mut context, mut destination) = (context(&config)?, flags.destination.unwrap_or_default());
    if let Some(path) = &flags.destination_objstore_config_file {
        (destination, context.bucket_client) = other_bucket(path, &config)?;
    }
    let range = super::parse_range(flags.start.as_deref(), flags.end.as_deref(), i64::MAX)?;
    let (catalog, ExportOptions { tenant, start, end, selectors, .. }) =
        (context.catalog.clone(), options.clone());
    check_no_loss(&config, catalog.bucket(), &tenant, range).await?;
    let outcome = if flags.format == Format::Tsdb {
        if !flags.bucket_only {
            check_shipped(&config, &catalog, &options).await?;
        }
        export(context, &destination, options, flags.raw_only).await
    } else {
        let (tenant, selectors) = (tenant.clone(), selectors.clone());
        let resolution = flags.resolution.unwrap_or_default();
        let options = ParquetOptions { tenant, start, end, selectors, resolution };
        let ingesters = match flags.bucket_only {
            true => None,
            false => Some(ingesters(&config, catalog.bucket()).await?),
        };
        export_parquet(context, destination, ingesters, options).await
    };
    // A failed export has also delivered samples, unless its tenant does not exist.
    if outcome.is_ok() || catalog.refresh(&tenant).await.is_ok_and(|at| at.block_count() > 0) {
        record_use(&config, &catalog, &tenant, &selectors).await;
    }
    outcome?;
    // The cluster may have recorded a loss during the export.
    check_no_loss(&config, catalog.bucket(), &tenant, range).await
}

/// Fails if a running cluster has not shipped all selected samples before an end in the past. Without
/// such an end, a TSDB export ends with the shipped samples.
async fn check_shipped(
    config: &Config,
    catalog: &Catalog,
    ExportOptions { tenant, start, end, selectors, .. }: &ExportOptions,
) -> Result<(), Failure> {
    let Some(end) = end.filter(|end| *end <= catalog.now_ms()) else { return Ok(()) };
    let range = TimeRange::new(start.map_or(i64::MIN, |ms| ms - 1), end - 1);
    let ingesters = ingesters(config, catalog.bucket()).await?;
    if ingesters.is_any_reachable()
        && ingesters.has_unshipped(catalog, (tenant, range), selectors).await?
    {
        return Err("the export would lack samples before --end that have not been shipped; send \
             POST /api/v1/admin/ship first, or omit them with --bucket-only"
            .into());
    }
    Ok(())
}

/// Keeps the exported metrics off the list of unused metrics. An export needs only read access to the
/// bucket, so an ingester stores the record if this process may not.
async fn record_use(
    config: &Config,
    catalog: &Catalog,
    tenant: &TenantId,
    selectors: &[Vec<Matcher>],
) {
    let bucket = catalog.bucket();
    let Err(error) = record_export(bucket, tenant, selectors, catalog.now_ms()).await else {
        return;
    };
    if let Ok(ingesters) = ingesters(config, bucket).await
        && ingesters.record_export(tenant, selectors).await
    {
        return;
    }
    print_warning(&format!(
        "failed to record the export as a use of its metrics: {error}; allow writes to the bucket or \
         connections to the ingesters, or these metrics can be listed as unused"
    ));
}

/// Rejects the flags that have no effect on the selected format.
fn check_format_flags(flags: &ExportFlags) -> Result<(), Failure> {
    let tsdb_flags = [
        ("--block-duration", flags.block_duration.is_some()),
        ("--external-label", !flags.external_label.is_empty()),
        ("--start-timestamps", flags.start_timestamps),
        ("--raw-only", flags.raw_only),
    ];
    match (flags.format, tsdb_flags.iter().find(|(_, is_set)| *is_set)) {
        (Format::Parquet, Some((flag, _))) => Err(format!("{flag} requires --format tsdb").into()),
        (Format::Tsdb, _) if flags.resolution.is_some() => {
            Err("--resolution requires --format parquet".into())
        }
        _ => Ok(()),
    }
}

fn parse_resolution(text: &str) -> Result<Resolution, &'static str> {
    Resolution::ALL.into_iter().find(|r| r.to_string() == text).ok_or("expected raw, 5m or 1h")
}

fn options(flags: &ExportFlags) -> Result<ExportOptions, Failure> {
    let time = |flag, text: &Option<String>| text.as_ref().map(|t| parse_time(flag, t)).transpose();
    let selectors = match flags.selectors.as_slice() {
        [] => vec![Vec::new()],
        texts => {
            texts.iter().map(|text| parse_selector("--match", text)).collect::<Result<_, _>>()?
        }
    };
    let external_labels = parse_external_labels(&flags.external_label)?;
    let block_ms = flags.block_duration.map_or(DAY_MS, |duration| duration.as_ms());
    if block_ms <= 0 {
        return Err("--block-duration must be greater than 0".into());
    }
    let starts = match flags.start_timestamps {
        true => StartTimestamps::Kept,
        false => StartTimestamps::Dropped,
    };
    let (start, end) = (time("--start", &flags.start)?, time("--end", &flags.end)?);
    if start.zip(end).is_some_and(|(start, end)| start >= end) {
        return Err("--start must be before --end".into());
    }
    let tenant = TenantId::new(&flags.tenant)?;
    Ok(ExportOptions { tenant, start, end, selectors, block_ms, external_labels, starts })
}
