//! `varve tools export`: writes a tenant's data as Prometheus TSDB blocks.

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use varve_model::TimeRange;
use varve_model::date::CivilTime;
use varve_runtime::SystemClock;
use varve_tsdb::block::BlockMeta;

use super::{CommandError, Context};
use crate::export::{Export, ExportOptions};
use crate::table::utc;
use crate::{Location, Scratch};

/// Exports to `destination`, a directory or a bucket URL, and prints one line for each block.
///
/// # Errors
/// Fails if the tenant has no matching samples, if a part of the time range has only rollups and
/// `raw_only` is not set, or if reading or writing fails. Also fails, after exporting everything
/// else, if quarantined blocks overlap the time range.
pub fn export(
    context: Context,
    destination: &str,
    options: ExportOptions,
    raw_only: bool,
) -> LocalBoxFuture<'_, Result<(), CommandError>> {
    Box::pin(async move {
        let Context { catalog, bucket_client, data_dir, print, .. } = context;
        let destination =
            Location::create(destination, &bucket_client, catalog.bucket(), &options.tenant)
                .await?;
        let (tenant, latest) = (&options.tenant, catalog.refresh(&options.tenant).await?);
        if latest.version() == 0 {
            return Err(
                format!("tenant {tenant} has no blocks in this bucket; check --tenant").into()
            );
        }
        let range =
            TimeRange::new(options.start.unwrap_or(i64::MIN), options.end.unwrap_or(i64::MAX));
        let rollups = latest.blocks(range).await?.into_iter().filter_map(|block| {
            let is_selected = options.selectors.iter().any(|one| block.may_match(one, &range));
            let end = match block.is_derived_rollup() {
                true => block.max_time.min(latest.raw_horizon()),
                false => block.max_time,
            };
            (block.resolution > 0 && is_selected && end > range.start.max(block.min_time - 1))
                .then_some(end)
        });
        if let Some(end) = rollups.max().filter(|_| !raw_only) {
            return Err(format!(
                "the export would lack periods up to {} that have only rollups. Export them with \
                 --format parquet --resolution 1h, omit them with --start {}, or pass --raw-only",
                utc(end),
                utc(end + 999)
            )
            .into());
        }
        let scratch = Scratch::create(&data_dir.join("export"))?;
        let export = Export::new(catalog, Arc::new(SystemClock), scratch, destination, options);
        let (mut blocks, mut samples) = (0, 0);
        let on_block = |meta: &BlockMeta| {
            (blocks, samples) = (blocks + 1, samples + meta.stats.num_samples);
            let stats = meta.stats;
            // A failure to print progress does not stop the export.
            let _ = print(&format!(
                "{}: from {}, {} series, {} samples",
                meta.ulid,
                format_minute(meta.min_time),
                stats.num_series,
                stats.num_samples
            ));
        };
        let quarantined = Arc::new(export).run(on_block).await?;
        print(&format!("{samples} samples exported in {blocks} blocks"))?;
        for block in &quarantined {
            let reason = block.quarantine_reason.as_deref().unwrap_or_default();
            print(&format!("skipped {}, {} samples: {reason}", block.id, block.samples))?;
        }
        match quarantined.len() {
            0 if samples == 0 => {
                Err("found no raw samples to export; check --match, --start and --end".into())
            }
            0 => Ok(()),
            n => Err(format!("{n} blocks cannot be read; the export lacks their samples").into()),
        }
    })
}

/// Formats milliseconds since the epoch as a UTC time with minute precision.
fn format_minute(ms: i64) -> String {
    let t = CivilTime::from_unix(ms.div_euclid(1000));
    format!("{:04}-{:02}-{:02}T{:02}:{:02}Z", t.year, t.month, t.day, t.hour, t.minute)
}
