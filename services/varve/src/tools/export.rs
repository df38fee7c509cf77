//! `varve tools export`: history as blocks of Prometheus' format.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use clap::Args;
use prometheus::Registry;
use varve_bucket::{Bucket, Catalog};
use varve_migrate::export::{Export, ExportOptions};
use varve_migrate::{Place, Scratch};
use varve_model::TenantId;
use varve_model::date::Civil;
use varve_promql::parse::{Options, parse_metric_selector};
use varve_runtime::SystemClock;
use varve_runtime::config::HumanDuration;
use varve_tsdb::StartTimestamps;
use varve_tsdb::block::BlockMeta;

use crate::cli::{Failure, RunFlags, print};
use crate::config::Config;

/// `varve tools export …`
#[derive(Debug, Args)]
pub(crate) struct ExportFlags {
    /// The folder or bucket that the blocks go into, such as the data folder of
    /// a Prometheus or the bucket of a Thanos.
    to: String,
    /// Whose history.
    #[arg(long, default_value = TenantId::ANONYMOUS)]
    tenant: String,
    /// The first moment, in RFC 3339 or seconds since the epoch [default: all].
    #[arg(long)]
    start: Option<String>,
    /// The moment before which it ends [default: all].
    #[arg(long)]
    end: Option<String>,
    /// Which series, such as '{namespace="shop"}' [default: all].
    #[arg(long = "match")]
    selector: Option<String>,
    /// The length of a block. Prometheus wants at most a tenth of its retention.
    #[arg(long, default_value = "1d")]
    block_duration: HumanDuration,
    /// An external label, such as cluster=eu1; Thanos wants at least one.
    #[arg(long, value_name = "NAME=VALUE")]
    external_label: Vec<String>,
    /// Write start timestamps, in chunks that Prometheus reads from 3.16 on, and
    /// Thanos does not.
    #[arg(long)]
    start_timestamps: bool,
    #[command(flatten)]
    flags: RunFlags,
}

/// Exports; one line a block.
pub(super) fn run(flags: ExportFlags) -> Result<(), Failure> {
    let config = flags.flags.config()?;
    let options = options(&flags)?;
    tokio::runtime::Runtime::new()?.block_on(export(&flags.to, options, &config))
}

fn options(flags: &ExportFlags) -> Result<ExportOptions, Failure> {
    let time = |text: &Option<String>| text.as_deref().map(varve_api::parse_time).transpose();
    let matchers = match &flags.selector {
        Some(selector) => parse_metric_selector(selector, &Options::default())
            .map_err(|error| format!("--match {selector:?}: {error}"))?,
        None => Vec::new(),
    };
    let label = |label: &String| -> Result<(String, String), Failure> {
        let pair = label.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) =
            pair.ok_or_else(|| format!("--external-label {label:?} is not NAME=VALUE"))?;
        Ok((name.to_owned(), value.to_owned()))
    };
    let external_labels: BTreeMap<_, _> =
        flags.external_label.iter().map(label).collect::<Result<_, _>>()?;
    let block_ms = flags.block_duration.as_ms();
    if block_ms <= 0 {
        return Err("--block-duration must be longer than 0".into());
    }
    let starts = match flags.start_timestamps {
        true => StartTimestamps::Kept,
        false => StartTimestamps::Dropped,
    };
    let (start, end) = (time(&flags.start)?, time(&flags.end)?);
    let tenant = TenantId::new(&flags.tenant)?;
    Ok(ExportOptions { tenant, start, end, matchers, block_ms, external_labels, starts })
}

async fn export(to: &str, options: ExportOptions, config: &Config) -> Result<(), Failure> {
    if !to.contains("://") {
        std::fs::create_dir_all(Path::new(to)).map_err(|error| format!("create {to}: {error}"))?;
    }
    let to = Place::open(to, &config.bucket.client)?;
    let bucket = Bucket::open(&config.bucket_url(), &config.bucket.client, &Registry::new())?;
    let catalog = Catalog::open(bucket, Arc::new(SystemClock), config.catalog.clone())?;
    let (tenant, newest) = (&options.tenant, catalog.refresh(&options.tenant).await?);
    if newest.version() == 0 {
        return Err(format!("tenant {tenant} has shipped nothing to this bucket (--tenant)").into());
    }
    if newest.raw_horizon() > options.start.unwrap_or(i64::MIN) {
        let expired = minute(newest.raw_horizon());
        print(&format!("raw samples up to {expired} have expired, and rollups are left out"))?;
    }
    let scratch = Scratch::create(&config.data_dir.join("export"))?;
    let export = Export::new(catalog, Arc::new(SystemClock), scratch, to, options);
    let (mut blocks, mut samples) = (0, 0);
    let written = |meta: &BlockMeta| {
        (blocks, samples) = (blocks + 1, samples + meta.stats.num_samples);
        let stats = meta.stats;
        // Who closes the pipe wants no progress; the work goes on.
        let _ = print(&format!(
            "{}: from {}, {} series, {} samples",
            meta.ulid,
            minute(meta.min_time),
            stats.num_series,
            stats.num_samples
        ));
    };
    let missing = Arc::new(export).run(written).await?;
    print(&format!("{samples} samples exported in {blocks} blocks"))?;
    for block in &missing {
        let why = block.set_aside.as_deref().unwrap_or_default();
        print(&format!("left out {}, {} samples: {why}", block.id, block.samples))?;
    }
    match missing.len() {
        0 => Ok(()),
        n => Err(format!("{n} blocks cannot be read: their samples are missing").into()),
    }
}

/// A time in milliseconds, to the minute.
fn minute(ms: i64) -> String {
    let t = Civil::from_unix(ms.div_euclid(1000));
    format!("{:04}-{:02}-{:02}T{:02}:{:02}Z", t.year, t.month, t.day, t.hour, t.minute)
}
