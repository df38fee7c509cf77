//! `varve tools export`: writes a tenant's data as Prometheus TSDB blocks.

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use varve_block::BlockEntry;
use varve_model::TimeRange;
use varve_model::date::CivilTime;
use varve_runtime::SystemClock;
use varve_tsdb::block::BlockMeta;

use super::{CommandError, Context};
use crate::export::{Export, ExportOptions};
use crate::{Location, Scratch};

/// Exports to `destination`, a directory or a bucket URL, and prints one line for each block.
///
/// # Errors
/// Fails if the tenant has no matching samples, or if reading or writing fails. Also fails, after
/// exporting everything else, if quarantined blocks overlap the time range.
pub fn export(
    context: Context,
    destination: &str,
    options: ExportOptions,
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
        if latest.raw_horizon() > options.start.unwrap_or(i64::MIN) {
            let horizon = format_minute(latest.raw_horizon());
            print(&format!("raw samples up to {horizon} have expired; rollups are not exported"))?;
        }
        let range =
            TimeRange::new(options.start.unwrap_or(i64::MIN), options.end.unwrap_or(i64::MAX));
        if latest.blocks(range).await?.iter().any(BlockEntry::is_imported_rollup) {
            print(
                "imported downsampled data is exported only with --format parquet --resolution 1h",
            )?;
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
