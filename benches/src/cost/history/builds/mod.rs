//! Compares the history queries of two builds of Varve, with VictoriaMetrics and Thanos as peers.
//!
//! Each part contributes rows to a summary table, and sections with its measurements. The results
//! of a part are printed and saved when it finishes.

mod build;
mod cold;
mod warm;

use std::io;
use std::path::PathBuf;
use std::time::Instant;

use clap::ValueEnum;

use self::build::Build;
use super::dataset::Dataset;
use super::report::{Section, cells, markdown};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::machine;
use crate::cost::report::table;

/// Parameters of the comparison.
#[derive(Clone, Debug)]
pub struct Params {
    /// Path of the earlier Varve binary.
    pub baseline: PathBuf,
    /// Parts to measure in this run.
    pub parts: Vec<Part>,
    /// Number of active series in the 30-day datasets.
    pub series: u32,
    /// Number of active series in the 365-day dataset.
    pub year_series: u32,
    /// Number of series in the last hour.
    pub recent_series: u32,
    /// Number of warm repetitions of each query.
    pub repetitions: usize,
    /// Path of the Thanos binary.
    pub thanos: PathBuf,
}

/// A part of the comparison that can run separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Warm queries over 30 days, compared with VictoriaMetrics.
    Warm,
    /// Queries on one-hour rollups, compared with raw samples.
    Rollups,
    /// First queries over 30 days on a bucket with latency, compared with Thanos.
    ColdMonth,
    /// First queries over 365 days on a bucket with latency, compared with Thanos.
    ColdYear,
    /// Queries over the last hour, compared with VictoriaMetrics.
    Recent,
    /// Stored size of raw samples and default rollups.
    Bytes,
}

impl Params {
    /// Returns a dataset of 30 days with a 60 s scrape interval.
    fn month(&self, daily_churn: bool) -> Dataset {
        Dataset { series: self.series, interval: 60, days: 30, block_hours: 24, daily_churn }
    }

    /// Returns a dataset of 30 days with a 30 s scrape interval, in two-hour blocks.
    fn dense_month(&self) -> Dataset {
        Dataset { interval: 30, block_hours: 2, ..self.month(false) }
    }

    /// Returns a dataset of 365 days whose pods are replaced daily.
    fn year(&self) -> Dataset {
        Dataset { series: self.year_series, interval: 120, days: 365, ..self.month(true) }
    }
}

/// The inputs of every part.
struct Comparison<'a> {
    bench: &'a Bench,
    params: &'a Params,
    /// The baseline and the new build.
    builds: [Build; 2],
}

/// The results of one part.
#[derive(Default)]
struct Outcome {
    summary: Vec<Vec<String>>,
    sections: Vec<Section>,
}

impl Outcome {
    /// Adds a summary row with the values of the baseline and the new build.
    fn summarize(&mut self, measurement: &str, data: &str, values: [f64; 2], decimals: usize) {
        let [baseline, new] = values.map(|value| format!("{value:.decimals$}"));
        self.summary.push(cells([measurement, data, &baseline, &new]));
    }
}

/// Runs the requested parts, and updates the report after each.
///
/// # Errors
/// Fails if a process fails, or if two servers return different results.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let builds = [Build::new("Baseline", &params.baseline)?, Build::new("New", &bench.varve)?];
    let comparison = Comparison { bench, params, builds };
    for part in &params.parts {
        let started = Instant::now();
        let outcome = match part {
            Part::Warm => warm::months(&comparison),
            Part::Rollups => warm::rollups(&comparison),
            Part::ColdMonth => cold::run(&comparison, &params.month(true)),
            Part::ColdYear => cold::run(&comparison, &params.year()),
            Part::Recent => warm::last_hour(&comparison),
            Part::Bytes => warm::stored_bytes(&comparison),
        }?;
        let details = markdown(bench, &outcome.sections);
        log_progress(&format!("\n{details}{}", table(&summary_header(), &outcome.summary)));
        log_progress(&format!("{part:?}: finished in {:.0} s", started.elapsed().as_secs_f64()));
        std::fs::write(
            comparison.results_path(*part),
            serde_json::to_vec(&(outcome.summary, details))?,
        )?;
        comparison.write_report()?;
    }
    Ok(())
}

fn summary_header() -> Vec<String> {
    cells(["Measurement", "Data", "Baseline", "New"])
}

impl Comparison<'_> {
    /// Returns the file that saves the results of a part for this pair of binaries.
    fn results_path(&self, part: Part) -> PathBuf {
        let [baseline, new] = &self.builds;
        self.bench.temp.join(format!("builds-{}-{}-{part:?}.json", baseline.digest, new.digest))
    }

    /// Writes the report from all saved parts.
    fn write_report(&self) -> io::Result<()> {
        let mut report = self.bench.report("history-builds", "History queries of two builds");
        report.environment.push(format!("Thanos: {}", machine::version(&self.params.thanos)));
        report.notes.push(
            "The data is Kubernetes-like (11 labels) and is generated once as Prometheus blocks. \
             Unless pods are replaced daily, a third of them are replaced per month. Each build \
             imports and compacts the blocks itself. All servers use their default settings, with \
             results caches disabled."
                .to_owned(),
        );
        report.header = summary_header();
        let paths = Part::value_variants().iter().map(|part| self.results_path(*part));
        for path in paths.filter(|path| path.exists()) {
            let (summary, details): (Vec<Vec<String>>, String) =
                serde_json::from_slice(&std::fs::read(path)?)?;
            report.rows.extend(summary);
            report.sections.push(details);
        }
        report.write(&self.bench.results)
    }
}
