//! Measures the storage and query cost of a long history.
//!
//! A cluster's history is generated once as Prometheus blocks. Every server is populated from these
//! blocks, so all have the same samples. The blocks and the server data stay in the temporary
//! directory for later runs.
//!
//! ```text
//! dataset ─▶ populate ─┬▶ months ──┬─ runner ◀─ queries ─┐
//!                      ├▶ rollups ─┘                     ├▶ report
//!                      ├▶ rate_interval ─▶ runner ───────┤
//!                      ├▶ compactors ─▶ bytes ───────────┤
//!                      ├▶ imports ───────────────────────┤
//!                      └▶ cold ──────────────────────────┘
//! ```

mod bytes;
mod cold;
mod compactors;
mod dataset;
mod imports;
mod months;
pub(super) mod populate;
mod queries;
mod rate_interval;
mod report;
mod rollups;
mod runner;
mod thanos;

use std::io;

use self::dataset::Dataset;
use super::bench::{Bench, log_progress};
use super::setup::Kind;
use crate::load::kube::POD_SERIES;

/// Parameters of the history benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Parts to measure. The report keeps earlier results of the other parts.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "compactors,grafana,months,rollups,rate-interval,bytes,cold-month,cold-year,imports"
    )]
    pub parts: Vec<Part>,
    /// Series counts to test. The parts other than months and bytes use the first count.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
    pub series: Vec<u32>,
    /// Length of the history, in days. Thanos needs at least 14 to downsample to one hour.
    #[arg(long, default_value_t = 30)]
    pub days: u32,
    /// Number of series in the long history, which is queried only from one-hour rollups.
    #[arg(long, default_value_t = 10_000)]
    pub long_series: u32,
    /// Length of the long history, in days.
    #[arg(long, default_value_t = 364)]
    pub long_days: u32,
    /// Number of active series in the long history whose pods are replaced daily.
    #[arg(long, default_value_t = 400)]
    pub churning_series: u32,
    /// Number of pods in the rate-interval part. Each pod has 12 request counters.
    #[arg(long, default_value_t = 20)]
    pub rate_pods: u32,
    /// Number of active series in the imports part.
    #[arg(long, default_value_t = 3000)]
    pub import_series: u32,
    /// Number of warm repetitions of each query. Queries slower than about one second are
    /// repeated fewer times.
    #[arg(long, default_value_t = 5)]
    pub repetitions: usize,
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
    /// A query over 90 days with Grafana's `$__rate_interval`.
    RateInterval,
    /// Stored size of raw samples and rollups.
    Bytes,
    /// First queries over a month on a bucket with latency, compared with Thanos.
    ColdMonth,
    /// First queries over a year on a bucket with latency, compared with Thanos.
    ColdYear,
    /// Imports of raw blocks, compared with the vmctl in the directory of VictoriaMetrics.
    Imports,
    /// Queries over a month with the steps and ranges that Grafana chooses by default.
    Grafana,
}

impl Part {
    /// All parts, in report order.
    const ALL: [Self; 9] = [
        Self::Grafana,
        Self::Months,
        Self::Rollups,
        Self::RateInterval,
        Self::ColdMonth,
        Self::ColdYear,
        Self::Compactors,
        Self::Bytes,
        Self::Imports,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Compactors => "compactors",
            Self::Months => "months",
            Self::Rollups => "rollups",
            Self::RateInterval => "rate-interval",
            Self::Bytes => "bytes",
            Self::ColdMonth => "cold-month",
            Self::ColdYear => "cold-year",
            Self::Imports => "imports",
            Self::Grafana => "grafana",
        }
    }
}

impl Params {
    /// Returns a dataset of one month with a 60 s scrape interval. Each block covers one day, as
    /// after compaction in Prometheus.
    fn month(&self, series: u32) -> Dataset {
        Dataset {
            series,
            interval: 60,
            days: self.days,
            block_hours: 24,
            daily_churn: false,
            metric_suffix: "",
        }
    }

    /// Returns a month with the first series count, whose pods are replaced daily.
    fn churning_month(&self) -> Dataset {
        Dataset { daily_churn: true, ..self.month(self.shipped().series) }
    }

    /// Returns a month for each series count, and the month with daily churn.
    fn months(&self) -> impl Iterator<Item = Dataset> {
        self.series.iter().map(|series| self.month(*series)).chain([self.churning_month()])
    }

    /// Returns a dataset of about one year whose pods are replaced daily.
    fn churning_year(&self) -> Dataset {
        let series = self.churning_series;
        Dataset { series, interval: 120, days: self.long_days, ..self.churning_month() }
    }

    /// Returns a dataset of one month with a 30 s scrape interval. Each block covers two hours,
    /// like the blocks that ingesters upload.
    fn shipped(&self) -> Dataset {
        let series = self.series.first().copied().unwrap_or(1000);
        Dataset { interval: 30, block_hours: 2, ..self.month(series) }
    }

    /// Returns a dataset of about one year with three scrapes per hour.
    ///
    /// With three scrapes, a one-hour rollup stores as many samples as it would for a frequently
    /// scraped counter. A higher scrape rate would only add raw data.
    fn long(&self) -> Dataset {
        Dataset { interval: 1200, days: self.long_days, ..self.month(self.long_series) }
    }

    /// Returns 90 days of request counters with a 30 s scrape interval.
    fn quarter(&self) -> Dataset {
        let month = self.month(self.rate_pods * POD_SERIES as u32);
        Dataset { interval: 30, days: 90, metric_suffix: "_http_requests_total", ..month }
    }
}

/// Runs the requested parts, and updates the report after each.
///
/// # Errors
/// Fails if a process fails, or if Varve's results differ from Prometheus' results.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let builds = &bench.only(Kind::is_varve);
    for part in &params.parts {
        log_progress(&format!("{}: started", part.name()));
        let sections = match part {
            Part::Compactors => compactors::run(builds, params),
            Part::Months => months::run(bench, params),
            Part::Grafana => months::run_as_grafana(bench, params),
            Part::Imports => imports::run(bench, params),
            Part::Rollups => rollups::run(builds, params),
            Part::RateInterval => rate_interval::run(builds, params),
            Part::Bytes => bytes::run(bench, params),
            Part::ColdMonth => cold::run(builds, &params.churning_month()),
            Part::ColdYear => cold::run(builds, &params.churning_year()),
        }?;
        report::write(bench, *part, &sections)?;
        log_progress(&format!("{}: report written", part.name()));
    }
    Ok(())
}
