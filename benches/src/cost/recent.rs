//! Measures the cost of queries over the last hour.
//!
//! The benchmark loads one hour of samples so that Varve's ingester is in a typical state. The
//! first 50 minutes have been written to local files (sealed) in ten-minute periods, and the last
//! ten minutes are still in memory.
//!
//! It then runs the [`PANELS`] queries over that hour, and the label requests that Grafana sends
//! for dashboard variables.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use super::bench::{Bench, log_progress};
use super::dashboards::{PANELS, Panel};
use super::query_result::QueryResult;
use super::server::Server;
use super::setup::{Kind, Setup};
use super::timing::{Timing, geometric_mean};
use crate::clock::{HOUR_MS, now_ms};

/// The time range of the samples that Varve writes to local files in one step (a seal), in seconds.
const SEAL_PERIOD_SECONDS: u32 = 600;
/// Interval between seals while the first five periods are loaded.
const SEAL_SECONDS: u64 = 3;
const LABEL_ENDPOINTS: [&str; 3] = ["labels", "label/__name__/values", "label/pod/values"];

/// Parameters of the last-hour benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series.
    #[arg(long, default_value_t = 20_000)]
    pub series: u32,
    /// Scrape interval and query step, in seconds. Must divide ten minutes evenly.
    #[arg(long, default_value_t = 15)]
    pub interval: u32,
    /// Make Varve ship the first half of the hour before it is queried.
    #[arg(long)]
    pub half_shipped: bool,
    /// Number of warm repetitions of each query.
    #[arg(long, default_value_t = 9)]
    pub repetitions: usize,
}

/// Loads the data, runs the queries, and writes the report.
///
/// # Errors
/// Fails if a server fails, or if Varve's results differ from Prometheus' results.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let (timings, step) = (measure(bench, params)?, params.interval);
    let name = if params.half_shipped { "cost-recent-half-shipped" } else { "cost-recent" };
    let mut report = bench.report(name, "Query cost for the last hour");
    report.notes.push(format!(
        "The data is {} series, covering one hour at {step} s. The query step is {step} s. Varve \
         has sealed five ten-minute periods{}; the last period is open. All servers run at the \
         same time and are queried in turn, with results caches disabled. Latencies are medians \
         of {} repetitions.",
        params.series,
        if params.half_shipped { " and shipped three of them" } else { "" },
        params.repetitions
    ));
    let names: Vec<&str> = bench.servers.iter().map(|kind| kind.name()).collect();
    for (name, theirs) in names.iter().zip(&timings).skip(1) {
        report.notes.push(format!(
            "{} relative to {name}: {}.",
            names[0],
            ratios(&timings[0], theirs)
        ));
    }
    report.header.push("Query".to_owned());
    report.header.extend(names.iter().map(|name| format!("{name} (ms)")));
    for (i, text) in PANELS.iter().map(|panel| panel.expr).chain(LABEL_ENDPOINTS).enumerate() {
        let mut row = vec![format!("`{}`", text.replace('|', "\\|"))];
        row.extend(timings.iter().map(|all| format!("{:.1}", 1e3 * all[i].warm())));
        report.rows.push(row);
    }
    log_progress(&report.notes.join("\n"));
    report.write(&bench.results)
}

/// Starts and loads the servers, and returns the timings of each: first the [`PANELS`], and then
/// the label requests.
fn measure(bench: &Bench, params: Params) -> io::Result<Vec<Vec<Timing>>> {
    let end_ms = now_ms() / 60_000 * 60_000;
    let servers = bench.servers.iter().map(|kind| start_and_load(bench, params, *kind, end_ms));
    let servers = servers.collect::<io::Result<Vec<Server>>>()?;
    let (start, end) = ((end_ms - HOUR_MS) / 1000, end_ms / 1000);
    let step = params.interval;
    let panels = PANELS.map(|panel| (panel.expr, Panel { step, ..panel }.path(end_ms, 1)));
    let label_requests = LABEL_ENDPOINTS
        .map(|endpoint| (endpoint, format!("/api/v1/{endpoint}?start={start}&end={end}")));
    let queries = [&panels[..], &label_requests].concat();
    panels.iter().try_for_each(|(expr, path)| compare(&servers, expr, path))?;
    let mut timings = vec![vec![Timing::default(); queries.len()]; servers.len()];
    for round in 0..=params.repetitions {
        for (i, (_, path)) in queries.iter().enumerate() {
            for index in (0..servers.len()).map(|offset| (offset + i + round) % servers.len()) {
                timings[index][i].measure(&servers[index], path)?;
            }
        }
    }
    Ok(timings)
}

fn start_and_load(bench: &Bench, params: Params, kind: Kind, end_ms: i64) -> io::Result<Server> {
    let setup =
        Setup { caches: false, ..bench.setup(kind, "recent") }.with_seal_interval(SEAL_SECONDS);
    let mut server = Server::start(setup.clone())?;
    for period in 0..6 {
        if kind.is_varve() && period == 5 {
            server.stop()?;
            server = Server::open(setup.clone().with_seal_interval(3600))?;
        }
        let flags = [
            format!("--series={}", params.series),
            format!("--start={}", end_ms - HOUR_MS),
            format!("--interval={}", params.interval),
            format!("--skip={}", period * SEAL_PERIOD_SECONDS / params.interval),
            format!("--scrapes={}", (period + 1) * SEAL_PERIOD_SECONDS / params.interval),
        ];
        Bench::wait_for_load(bench.start_load(&server.write_url(), &flags)?)?;
        match (kind, period) {
            (Kind::Varve | Kind::Baseline, 2) if params.half_shipped => server.flush()?,
            (Kind::Varve | Kind::Baseline, ..5) => sleep(Duration::from_secs(SEAL_SECONDS)),
            (Kind::Victoria, 5) => server.flush()?,
            _ => {}
        }
    }
    server.wait_idle(Duration::from_secs(60));
    Ok(server)
}

/// Checks that all servers other than VictoriaMetrics return the same result.
fn compare(servers: &[Server], expr: &str, path: &str) -> io::Result<()> {
    let exact = servers.iter().filter(|server| server.setup.kind != Kind::Victoria);
    let results = exact.map(|server| QueryResult::parse(&server.get(path)?.body));
    for pair in results.collect::<io::Result<Vec<QueryResult>>>()?.windows(2) {
        let difference = pair[0].difference(&pair[1]);
        // `topk` may break ties either way.
        if (difference.series > 0 || difference.points > 0.0) && !expr.starts_with("topk") {
            return Err(io::Error::other(format!(
                "{expr}: the servers returned different results: {difference:?}"
            )));
        }
    }
    Ok(())
}

/// Describes the latency and CPU time of one server relative to another.
fn ratios(ours: &[Timing], theirs: &[Timing]) -> String {
    let latency_ratios: Vec<f64> =
        ours.iter().zip(theirs).map(|(a, b)| a.warm() / b.warm()).collect();
    let (panels, label_requests) = latency_ratios.split_at(PANELS.len());
    let cpu = |all: &[Timing]| all[..PANELS.len()].iter().map(Timing::cpu).sum::<f64>();
    format!(
        "panel latency **{:.2}×** (geometric mean; worst panel {:.2}×), panel CPU time {:.2}×, \
         label request latency {:.2}×",
        geometric_mean(panels.iter().copied()),
        panels.iter().copied().fold(0.0, f64::max),
        cpu(ours) / cpu(theirs),
        geometric_mean(label_requests.iter().copied()),
    )
}
