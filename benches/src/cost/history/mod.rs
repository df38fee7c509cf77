//! Measures the storage and query cost of a long history.
//!
//! A cluster's history is generated once as Prometheus blocks. Every server is populated from these
//! blocks, so all have the same samples. The blocks and the server data stay in the temporary
//! directory for later runs.
//!
//! ```text
//! dataset ─▶ populate ─┬▶ months ──┬─ runner ◀─ queries ─┐
//!                      ├▶ rollups ─┘                     ├▶ report
//!                      └▶ compactors ─▶ bytes ───────────┘
//! ```
//!
//! [`builds`] uses the same modules to compare two builds of Varve.

pub mod builds;
mod bytes;
mod compactors;
mod dataset;
mod months;
mod populate;
mod queries;
mod report;
mod rollups;
mod runner;
mod thanos;

use std::io;
use std::path::PathBuf;

use self::dataset::Dataset;
use super::bench::{Bench, log_progress};

/// Parameters of the history benchmark.
#[derive(Clone, Debug)]
pub struct Params {
    /// Parts to measure in this run.
    pub parts: Vec<Part>,
    /// Series counts to test. The rollups and compactors parts use the first count.
    pub series: Vec<u32>,
    /// Length of the history, in days.
    pub days: u32,
    /// Number of series in the long history, which is queried only from rollups.
    pub long_series: u32,
    /// Length of the long history, in days.
    pub long_days: u32,
    /// Number of warm repetitions of each query.
    pub repetitions: usize,
    /// Path of the Thanos binary.
    pub thanos: PathBuf,
}

/// A part of the benchmark that can run separately. The report keeps earlier results of the other
/// parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Compaction and rollups, compared with the Thanos compactor.
    Compactors,
    /// Queries over a month, compared with VictoriaMetrics and Prometheus.
    Months,
    /// Queries served from rollups, over a month and over a year.
    Rollups,
    /// Stored size of raw samples and rollups.
    Bytes,
}

impl Part {
    /// All parts, in report order.
    const ALL: [Self; 4] = [Self::Months, Self::Rollups, Self::Compactors, Self::Bytes];

    fn name(self) -> &'static str {
        match self {
            Self::Compactors => "compactors",
            Self::Months => "months",
            Self::Rollups => "rollups",
            Self::Bytes => "bytes",
        }
    }
}

impl Params {
    /// Returns a dataset of one month with a 60 s scrape interval. Each block covers one day, as
    /// after compaction in Prometheus.
    fn month(&self, series: u32) -> Dataset {
        Dataset { series, interval: 60, days: self.days, block_hours: 24, daily_churn: false }
    }

    /// Returns a dataset of one month with a 30 s scrape interval. Each block covers two hours,
    /// like the blocks that ingesters upload.
    fn shipped(&self) -> Dataset {
        let series = self.series.first().copied().unwrap_or(1000);
        Dataset { series, interval: 30, days: self.days, block_hours: 2, daily_churn: false }
    }

    /// Returns a dataset of about one year with three scrapes per hour.
    ///
    /// With three scrapes, a one-hour rollup stores as many samples as it would for a frequently
    /// scraped counter. A higher scrape rate would only add raw data.
    fn long(&self) -> Dataset {
        Dataset {
            series: self.long_series,
            interval: 1200,
            days: self.long_days,
            block_hours: 24,
            daily_churn: false,
        }
    }
}

/// Runs the requested parts, and updates the report after each.
///
/// # Errors
/// Fails if a process fails, or if Varve's results differ from Prometheus' results.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    for part in &params.parts {
        log_progress(&format!("{}: started", part.name()));
        let sections = match part {
            Part::Compactors => compactors::run(bench, params),
            Part::Months => months::run(bench, params),
            Part::Rollups => rollups::run(bench, params),
            Part::Bytes => bytes::run(bench, params),
        }?;
        report::write(bench, params, *part, &sections)?;
        log_progress(&format!("{}: report written", part.name()));
    }
    Ok(())
}
