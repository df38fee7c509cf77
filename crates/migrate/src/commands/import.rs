//! `varve tools import`: imports Prometheus TSDB blocks, or data from a running server.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::LocalBoxFuture;

use super::import_report::{Totals, print_plan, print_progress};
use super::resume::ResumeFile;
use super::{CommandError, Context};
use crate::import::{Import, ImportOptions, LimitsFn, Plan, Server, Source, TenantCheck};
use crate::{Endpoint, Ingesters, Location, MigrateError, Scratch};

/// The source of an import.
#[derive(Debug)]
pub enum ImportSource {
    /// A directory or bucket URL that contains blocks.
    Blocks(String),
    /// A running Prometheus or VictoriaMetrics server. The import needs a bounded time range.
    Server(Box<Endpoint>),
}

/// Imports `source`. Prints the plan first, then the progress, and finally
/// the skipped blocks and a summary. On return, queries include the imported samples.
///
/// # Errors
/// Fails without changing the bucket if the plan is refused. Also fails, after importing
/// everything else, if a planned block could not be imported. Running the import again resumes it.
pub fn import(
    context: Context,
    source: ImportSource,
    ingesters: Ingesters,
    check_tenant: TenantCheck,
    options: ImportOptions,
    limits: LimitsFn<'_>,
) -> LocalBoxFuture<'_, Result<(), CommandError>> {
    Box::pin(async move {
        let Context { catalog, bucket_flag, bucket_client, data_dir, print } = context;
        let scratch = Scratch::create(&data_dir.join("import"))?;
        let (url, dry_run, mut resume) = (catalog.bucket().url().to_owned(), options.dry_run, None);
        let source = match source {
            ImportSource::Blocks(path) => Source::Blocks(Location::open(&path, &bucket_client)?),
            ImportSource::Server(endpoint) => {
                let file = ResumeFile::open(&data_dir, &endpoint, &options)?;
                let run_id = resume.insert(file).run_id.clone();
                Source::Server(Box::new(Server::connect(*endpoint, &options, run_id).await?))
            }
        };
        // Running queriers can use their cached catalog for this long.
        let staleness = ingesters.reachable.first().map(|_| catalog.config().max_staleness.0);
        let (name, is_reimport) = (source.to_string(), options.reimport);
        let has_unknown_labels = source.added_labels().is_none();
        let import =
            Import::new(source, catalog, bucket_flag, ingesters, check_tenant, scratch, options);
        let import = Arc::new(import);
        let mut plan = import.plan(limits).await?;
        let blocks: usize = plan.streams.iter().map(|stream| stream.blocks).sum();
        print(&format!("{name}: {blocks} blocks to import"))?;
        print_plan(&plan.streams, print)?;
        if has_unknown_labels {
            print(
                "series also get any external labels of the server; failed to read these labels \
                 from /api/v1/status/config",
            )?;
        }
        for tenant in plan.streams.iter().map(|stream| &stream.tenant).collect::<BTreeSet<_>>() {
            print(&format!("destination: tenant {tenant} in bucket {url}"))?;
        }
        if plan.refusals.is_empty() {
            print("checking the series of the source")?;
            import.check(&mut plan).await?;
        }
        let Plan { jobs, skipped, notes, refusals, .. } = plan;
        let note = |text: &String| print(&format!("note: {text}"));
        notes.iter().try_for_each(note)?;
        if !refusals.is_empty() {
            return Err(MigrateError::Refused(refusals).into());
        }
        print(&match dry_run {
            true => "dry run: nothing is written to the bucket".to_owned(),
            false => format!("import ID: {}", import.id()),
        })?;

        let mut totals = Totals { jobs: jobs.len(), is_reimport, ..Totals::default() };
        let work = Arc::clone(&import).run(jobs, |job, outcome| {
            // A failure to print progress does not stop the import.
            let _ = print(&totals.record(job, outcome));
        });
        tokio::select! {
            () = work => {}
            never = print_progress(&import, print) => match never? {},
        }
        import.source_notes().iter().try_for_each(note)?;
        totals.print(&skipped, dry_run, print)?;
        let Totals { counts, already_imported, failed, .. } = totals;
        if counts.samples + counts.windows > 0 && !dry_run {
            tokio::time::sleep(staleness.unwrap_or_default()).await;
            print(&format!("to undo this import: {}", import.undo_command([&import.id()])))?;
        }
        if !failed.is_empty() {
            let blocks = failed.len();
            let skip =
                if resume.is_some() { "" } else { ", or omit a damaged block with --skip-block" };
            return Err(format!(
                "failed to import {blocks} blocks; run the command again to retry{skip}"
            )
            .into());
        }
        resume.map(ResumeFile::remove).transpose()?;
        match counts.samples + counts.windows + counts.duplicates + counts.deleted {
            0 if already_imported == 0 => {
                Err(format!("{name} has no matching samples; check --match, --start and --end")
                    .into())
            }
            _ => Ok(()),
        }
    })
}
