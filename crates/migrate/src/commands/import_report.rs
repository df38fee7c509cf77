//! The output of an import: its plan, its progress and its summary.

use std::convert::Infallible;
use std::time::Duration;

use indicatif::HumanBytes;
use tokio::time::Instant;
use varve_model::rollup::Resolution;
use varve_runtime::config::HumanDuration;

use super::{CommandError, PrintFn};
use crate::endpoint::label_text;
use crate::import::{Counts, Import, Job, Outcome, PlannedStream, SkippedBlock};
use crate::table::{self, utc};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Prints a table with one row for each stream and resolution.
pub(super) fn print_plan(streams: &[PlannedStream], print: PrintFn) -> Result<(), CommandError> {
    let header = ["STREAM", "RESOLUTION", "FROM", "TO", "BLOCKS", "SIZE", "TENANT", "LABELS"];
    let row = |stream: &PlannedStream| {
        let times = stream.times.as_slice();
        [
            label_text(&stream.source_labels),
            stream.resolution.to_string(),
            utc(times[0].start + 1),
            utc(times[times.len() - 1].end + 1),
            stream.blocks.to_string(),
            if stream.bytes > 0 { HumanBytes(stream.bytes).to_string() } else { "-".to_owned() },
            stream.tenant.to_string(),
            label_text(&stream.labels),
        ]
    };
    let rows: Vec<_> =
        [header.map(str::to_owned)].into_iter().chain(streams.iter().map(row)).collect();
    table::lines(&rows).try_for_each(|line| print(&line))
}

/// Periodically prints the progress and the remaining time. Returns only if printing fails.
pub(super) async fn print_progress(
    import: &Import,
    print: PrintFn,
) -> Result<Infallible, CommandError> {
    let started = Instant::now();
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let done = import.progress();
        if done > 0.0 {
            let minutes = (started.elapsed().as_secs_f64() / 60.0 * (1.0 - done) / done).ceil();
            let left = HumanDuration::from_secs(60 * u64::from((minutes as u32).max(1)));
            print(&format!("{:.1}% done, about {left} left", 100.0 * done))?;
        }
    }
}

/// Totals over the finished jobs. `imported` and `already_imported` count source blocks.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) jobs: usize,
    pub(super) is_reimport: bool,
    /// Whether a finished job has read downsampled blocks.
    pub(super) has_windows: bool,
    pub(super) finished_jobs: usize,
    pub(super) counts: Counts,
    pub(super) imported: usize,
    pub(super) already_imported: usize,
    pub(super) failed: Vec<SkippedBlock>,
}

impl Totals {
    /// Records the outcome of a job and returns its progress line.
    pub(super) fn record(&mut self, job: &Job, outcome: Outcome) -> String {
        self.finished_jobs += 1;
        self.has_windows |= job.resolution != Resolution::Raw;
        let (name, blocks) = (job.name(), job.blocks.len());
        let result = match outcome {
            Outcome::Imported(counts) => {
                self.counts.deleted += counts.deleted;
                self.counts.duplicates += counts.duplicates;
                self.counts.samples += counts.samples;
                self.counts.windows += counts.windows;
                self.counts.partial_windows += counts.partial_windows;
                self.imported += blocks;
                amount(counts)
            }
            Outcome::AlreadyImported => {
                self.already_imported += blocks;
                "already imported".to_owned()
            }
            Outcome::Failed(error) => {
                self.failed.push(SkippedBlock { path: name.clone(), reason: error.to_string() });
                error.to_string()
            }
        };
        format!("{} of {}: {name}: {result}", self.finished_jobs, self.jobs)
    }

    /// Prints the blocks that were not imported, and the totals.
    pub(super) fn print(
        &self,
        skipped: &[SkippedBlock],
        dry_run: bool,
        print: PrintFn,
    ) -> Result<(), CommandError> {
        let Self { counts, imported, already_imported, failed, .. } = self;
        for SkippedBlock { path, reason } in skipped.iter().chain(failed) {
            print(&format!("skipped {path}: {reason}"))?;
        }
        let Counts { duplicates, deleted, partial_windows, .. } = *counts;
        let unit = if self.has_windows { "samples or windows" } else { "samples" };
        if duplicates > 0 {
            print(&format!("{duplicates} {unit} repeat data that Varve or another replica has"))?;
        }
        if deleted > 0 {
            print(&format!(
                "{deleted} {unit} were omitted because a deletion covers them; pass \
                 --restore-deleted to import them"
            ))?;
        }
        if *already_imported > 0 && !self.is_reimport {
            print(
                "to restore imported samples that retention has since removed, pass --reimport; after a \
                 deletion or a purge, pass --restore-deleted",
            )?;
        }
        let incomplete = match partial_windows {
            0 => String::new(),
            n => format!("; incomplete: queries ignore the samples in {n} partly filled windows"),
        };
        print(&format!(
            "{} {} from {imported} blocks; {already_imported} already imported, {} skipped{incomplete}",
            amount(*counts),
            if dry_run { "would be imported" } else { "imported" },
            skipped.len() + failed.len()
        ))
    }
}

fn amount(Counts { samples, windows, .. }: Counts) -> String {
    match windows {
        0 => format!("{samples} samples"),
        _ => format!("{windows} downsampled windows and {samples} samples"),
    }
}
