//! `varve tools export --format parquet`: exports day by day and reports the progress.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::runtime::Handle;
use varve_runtime::spawn_blocking;

use super::{CommandError, Context, PrintFn};
use crate::parquet_export::{DayOutcome, ParquetExport, ParquetOptions};
use crate::{Ingesters, Location};

const PROGRESS_TEMPLATE: &str = "{elapsed_precise} [{bar:24}] {pos}/{len} days {wide_msg}";
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// Exports to `destination`, a directory or a bucket URL, and prints one line for each day. Shows a
/// progress bar if standard error is a terminal. Without `ingesters`, only the bucket is read.
///
/// # Errors
/// Fails if the options are invalid, if the destination holds a different export, or if reading or
/// writing fails. Also fails, after exporting everything else, if a day is incomplete.
pub fn export_parquet(
    context: Context,
    destination: String,
    ingesters: Option<Ingesters>,
    options: ParquetOptions,
) -> LocalBoxFuture<'static, Result<(), CommandError>> {
    Box::pin(async move {
        options.validate()?;
        let Context { catalog, bucket_client, data_dir, print, .. } = context;
        let location =
            Location::create(&destination, &bucket_client, catalog.bucket(), &options.tenant)
                .await?;
        let (tenant, source) = (&options.tenant, catalog.bucket().url());
        print(&format!("exporting tenant {tenant} from {source} to {location}"))?;
        if ingesters.is_none() {
            print("samples that ingesters have not shipped are omitted (--bucket-only)")?;
        }
        let runtime = Handle::current();
        let run = move || {
            let scratch = data_dir.join("export");
            let open = ParquetExport::open(catalog, ingesters, &scratch, location, options);
            let export = runtime.block_on(open)?;
            runtime.block_on(export_days(&export, print))
        };
        spawn_blocking(run).await?
    })
}

async fn export_days(export: &ParquetExport, print: PrintFn) -> Result<(), CommandError> {
    let days = export.days().await?;
    if days.is_empty() {
        return Err(
            "found no samples to export; check --tenant, --match, --start, --end and the bucket"
                .into(),
        );
    }
    export.claim_destination().await?;
    let style = ProgressStyle::with_template(PROGRESS_TEMPLATE)?.progress_chars("=> ");
    let bar = ProgressBar::new(days.len() as u64).with_style(style);
    bar.enable_steady_tick(REDRAW_INTERVAL);
    let (mut rows, mut incomplete_days) = (0, 0);
    for day in &days {
        bar.set_message(format!("{day}: reading"));
        let on_rows = |rows: u64| bar.set_message(format!("{day}: {rows} rows"));
        let status = match Box::pin(export.export_day(*day, &on_rows)).await? {
            DayOutcome::Unchanged(record) => {
                rows += record.rows;
                format!("{} rows, already exported", record.rows)
            }
            DayOutcome::Written { record, kept_rows } => {
                rows += record.rows;
                incomplete_days += usize::from(!record.is_complete());
                let mut status = format!("{} rows", record.rows);
                if kept_rows > 0 {
                    status +=
                        &format!(", including {kept_rows} archived rows that Varve no longer has");
                }
                if !record.quarantined_blocks.is_empty() {
                    let ids = record.quarantined_blocks.join(", ");
                    status += &format!(", without the quarantined blocks {ids}");
                }
                if let Some(needed) = record.omitted_resolution {
                    status += &format!(", without downsampled series; use --resolution {needed}");
                }
                status
            }
            DayOutcome::Expired { available, archived_rows } => {
                rows += archived_rows;
                incomplete_days += 1;
                format!("skipped, because only rollups remain; use --resolution {available}")
            }
        };
        bar.inc(1);
        // `suspend` holds the lock that `position` needs.
        let line = format!("[{}/{}] {day}: {status}", bar.position(), days.len());
        bar.suspend(|| print(&line))?;
    }
    bar.finish_and_clear();
    print(&format!("rows in the export: {rows}"))?;
    match incomplete_days {
        0 => Ok(()),
        n => Err(format!("the export lacks samples on {n} of {} days", days.len()).into()),
    }
}
