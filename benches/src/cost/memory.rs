//! Measures memory per active series.
//!
//! Each run sends 45 simulated minutes of samples at a constant rate that is faster than real time.
//! There are three scenarios: the pods never change, 10% of them are replaced per hour, or all are
//! replaced at once.
//!
//! Varve writes its in-memory samples to local files every ten simulated minutes, and uploads all
//! data to the bucket once.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::bench::{Bench, log_progress};
use super::plot;
use super::process::{self, RssSampler};
use super::report::Report;
use super::server::Server;
use super::setup::Kind;

/// Length of a run, in simulated seconds. `ROLLOUT_AT_SECONDS` and `SHIP_AT_SECONDS` are also in
/// simulated seconds.
const RUN_SECONDS: u64 = 45 * 60;
const ROLLOUT_AT_SECONDS: u64 = 22 * 60;
const SHIP_AT_SECONDS: u64 = 32 * 60;

/// Parameters of the memory benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Number of active series.
    #[arg(long, default_value_t = 100_000)]
    pub series: u32,
    /// Scrape interval, in seconds of simulated time.
    #[arg(long, default_value_t = 15)]
    pub interval: u64,
    /// Samples sent per second. The 45 simulated minutes take 2700 / interval × series / rate
    /// seconds.
    #[arg(long, default_value_t = 130_000.0)]
    pub rate: f64,
    /// Series churn patterns to test, one run each.
    #[arg(long, value_delimiter = ',', default_value = "steady,churn,rollout")]
    pub changes: Vec<Change>,
}

impl Params {
    /// Returns the ratio of simulated time to real time.
    fn speed(&self) -> f64 {
        self.rate * self.interval as f64 / f64::from(self.series)
    }
}

/// How the set of series changes during a run.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Change {
    /// The series do not change.
    Steady,
    /// 10% of the pods are replaced per hour.
    Churn,
    /// All pods are replaced at once.
    Rollout,
}

impl Change {
    fn name(self) -> &'static str {
        match self {
            Self::Steady => "steady",
            Self::Churn => "10%/h churn",
            Self::Rollout => "full rollout",
        }
    }

    fn flags(self, interval: u64) -> Vec<String> {
        match self {
            Self::Steady => vec![],
            Self::Churn => vec!["--churn".to_owned(), "0.1".to_owned()],
            Self::Rollout => {
                vec!["--rollout".to_owned(), (ROLLOUT_AT_SECONDS / interval).to_string()]
            }
        }
    }

    /// Returns the ratio of active series to scraped series at the end of a run. A series is active
    /// if it has a sample in the last 20 minutes.
    fn active(self) -> f64 {
        match self {
            Self::Churn => 1.0 + 0.1 / 3.0,
            _ => 1.0,
        }
    }
}

/// The resident memory of one run, in bytes. `points` has the time series to plot, as pairs of
/// seconds and megabytes.
struct MemoryUsage {
    before: u64,
    peak: u64,
    loaded: u64,
    settled: u64,
    points: Vec<(f64, f64)>,
}

/// Measures each server with each churn pattern and writes the report.
///
/// # Errors
/// Fails if a run fails.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let Params { series, interval, rate, ref changes } = *params;
    let name = format!("cost-memory-{series}");
    let mut report = bench.report(&name, "Memory per active series");
    report.notes = vec![format!(
        "The load is {series} series with {} scrapes at {interval} s, sent at {:.1} times real \
         time (up to {rate:.0} samples per second). Varve seals every 10 simulated minutes, \
         ships all data at minute {}, and keeps shipped samples for 5 more minutes. The peers \
         follow their own schedules. The rollout is at minute {}. RSS is sampled every 200 ms. \
         \"Loaded\" is the mean of the last 5 s under load, and \"settled\" is the mean of the \
         last 5 s of a 30 s idle period. A series is active if it has a sample in the last 20 \
         minutes.",
        RUN_SECONDS / interval,
        params.speed(),
        SHIP_AT_SECONDS / 60,
        ROLLOUT_AT_SECONDS / 60,
    )];
    report.header = [
        "Scenario",
        "Server",
        "Initial RSS (MB)",
        "Peak (MB)",
        "Loaded (MB)",
        "Settled (MB)",
        "Peak (B/series)",
        "Loaded (B/series)",
        "Settled (B/series)",
    ]
    .map(str::to_owned)
    .to_vec();
    let mut groups = Vec::new();
    for (run_index, change) in changes.iter().copied().enumerate() {
        let (mut lines, mut bars) = (Vec::new(), vec![None; bench.servers.len()]);
        for kind in bench.rotated_servers(run_index) {
            let usage = measure(bench, kind, change, params)?;
            let active = f64::from(series) * change.active();
            row(&mut report, kind, change, &usage, active);
            if let Some(at) = bench.servers.iter().position(|k| *k == kind) {
                bars[at] = Some(usage.peak as f64 / active);
            }
            lines.push((kind.name().to_owned(), usage.points));
        }
        groups.push((change.name().to_owned(), bars));
        let title = format!("RSS in MB, {series} series, {}", change.name());
        let file = format!("{name}-{run_index}.svg");
        report.plots.push((file, plot::lines(&title, "s", &lines)));
    }
    let names: Vec<String> = bench.servers.iter().map(|k| k.name().to_owned()).collect();
    let bars = plot::bars("Peak RSS in bytes per active series", &names, &groups);
    report.plots.insert(0, (format!("{name}.svg"), bars));
    report.write(&bench.results)
}

fn measure(bench: &Bench, kind: Kind, change: Change, params: &Params) -> io::Result<MemoryUsage> {
    let speed = params.speed();
    let real_seconds = |simulated: f64| ((simulated / speed) as u64).max(1);
    let setup = bench.setup(kind, "memory").with_seal_interval(real_seconds(600.0));
    let retention = format!("{}s", real_seconds(300.0));
    let setup = setup.with(json!({"ingester": {"shipped_retention": retention}}));
    let mut server = Server::start(setup)?;
    let pid = server.process.pid();
    let before = process::memory(pid, "VmRSS").unwrap_or(0);
    let sampler = RssSampler::start(pid);
    let started = Instant::now();
    let mut flags = change.flags(params.interval);
    for (flag, value) in [
        ("--series", params.series.to_string()),
        ("--interval", params.interval.to_string()),
        ("--scrapes", (RUN_SECONDS / params.interval).to_string()),
        ("--speed", speed.to_string()),
    ] {
        flags.extend([flag.to_owned(), value]);
    }
    let load = bench.start_load(&server.write_url(), &flags)?;
    if kind.is_varve() {
        let due = Duration::from_secs_f64(SHIP_AT_SECONDS as f64 / speed);
        std::thread::sleep(due.saturating_sub(started.elapsed()));
        server.flush()?;
    }
    Bench::wait_for_load(load)?;
    let ended = started.elapsed();
    std::thread::sleep(Duration::from_secs(30));
    server.process.check_running()?;
    let peak = process::memory(pid, "VmHWM").unwrap_or(0).max(sampler.peak());
    let samples = sampler.finish();
    let mean = |end: Duration| {
        let begin = end.saturating_sub(Duration::from_secs(5));
        let within =
            || samples.iter().filter(|(at, _)| (begin..=end).contains(at)).map(|(_, rss)| rss);
        within().sum::<u64>() / (within().count() as u64).max(1)
    };
    let last = samples.last().map_or(ended, |(at, _)| *at);
    let points = samples.iter().map(|(at, rss)| (at.as_secs_f64(), *rss as f64 / 1e6)).collect();
    let usage = MemoryUsage { before, peak, loaded: mean(ended), settled: mean(last), points };
    server.discard()?;
    Ok(usage)
}

fn row(report: &mut Report, kind: Kind, change: Change, usage: &MemoryUsage, active: f64) {
    let megabytes = |bytes: u64| format!("{:.0}", bytes as f64 / 1e6);
    let per_series = |bytes: u64| format!("{:.0}", bytes as f64 / active);
    let row = vec![
        change.name().to_owned(),
        kind.name().to_owned(),
        megabytes(usage.before),
        megabytes(usage.peak),
        megabytes(usage.loaded),
        megabytes(usage.settled),
        per_series(usage.peak),
        per_series(usage.loaded),
        per_series(usage.settled),
    ];
    log_progress(&row.join(" | "));
    report.rows.push(row);
}
