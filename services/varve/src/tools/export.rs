//! Flags of `varve tools export`.

use std::path::PathBuf;

use clap::Args;
use varve_migrate::commands::export;
use varve_migrate::export::ExportOptions;
use varve_model::TenantId;
use varve_runtime::config::HumanDuration;
use varve_tsdb::StartTimestamps;

use super::{context, other_bucket, parse_external_labels, parse_selector};
use crate::cli::{Failure, RunFlags};

/// Flags of `varve tools export`.
#[derive(Debug, Args)]
pub(crate) struct ExportFlags {
    /// Directory or bucket URL to write the blocks to, such as a Prometheus data
    /// directory or a Thanos bucket.
    #[arg(required_unless_present = "destination_objstore_config_file")]
    destination: Option<String>,
    /// Path of a Thanos objstore.yml that describes the destination and its credentials.
    #[arg(long, conflicts_with = "destination")]
    destination_objstore_config_file: Option<PathBuf>,
    /// Tenant to export.
    #[arg(long, default_value = TenantId::ANONYMOUS)]
    tenant: String,
    /// Start of the time range (inclusive), in RFC 3339 or seconds since the epoch
    /// [default: the oldest sample].
    #[arg(long)]
    start: Option<String>,
    /// End of the time range (exclusive) [default: after the newest sample].
    #[arg(long)]
    end: Option<String>,
    /// Selector of the series to export, such as '{namespace="shop"}' [default: all series].
    #[arg(long = "match")]
    selector: Option<String>,
    /// Time range of each block. For Prometheus, use at most a tenth of its retention.
    #[arg(long, default_value = "1d")]
    block_duration: HumanDuration,
    /// External label of the blocks, such as cluster=eu1. Thanos requires at least one.
    #[arg(long, value_name = "NAME=VALUE")]
    external_label: Vec<String>,
    /// Write start timestamps. Only Prometheus 3.16 and later can read the resulting
    /// chunks; Thanos cannot.
    #[arg(long)]
    start_timestamps: bool,
    #[command(flatten)]
    flags: RunFlags,
}

pub(super) async fn run(flags: ExportFlags) -> Result<(), Failure> {
    let config = flags.flags.config()?;
    let options = options(&flags)?;
    let (mut context, mut destination) = (context(&config)?, flags.destination.unwrap_or_default());
    if let Some(path) = &flags.destination_objstore_config_file {
        (destination, context.bucket_client) = other_bucket(path, &config)?;
    }
    export(context, &destination, options).await
}

fn options(flags: &ExportFlags) -> Result<ExportOptions, Failure> {
    let time = |text: &Option<String>| text.as_deref().map(varve_api::parse_time).transpose();
    let matchers = flags.selector.as_deref().map(parse_selector).transpose()?.unwrap_or_default();
    let external_labels = parse_external_labels(&flags.external_label)?;
    let block_ms = flags.block_duration.as_ms();
    if block_ms <= 0 {
        return Err("--block-duration must be greater than 0".into());
    }
    let starts = match flags.start_timestamps {
        true => StartTimestamps::Kept,
        false => StartTimestamps::Dropped,
    };
    let (start, end) = (time(&flags.start)?, time(&flags.end)?);
    let tenant = TenantId::new(&flags.tenant)?;
    Ok(ExportOptions { tenant, start, end, matchers, block_ms, external_labels, starts })
}
