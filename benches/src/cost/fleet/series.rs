//! Runs one server with millions of active series through its whole life cycle.

use std::io;
use std::time::Instant;

use serde_json::Value;

use crate::clock::now_ms;
use crate::cost::bench::{Bench, log_progress};
use crate::cost::dashboards::instant_path;
use crate::cost::figures::{self, Figures};
use crate::cost::server::Server;

const INTERVAL_SECONDS: i64 = 60;
const SCRAPES: i64 = 7;
/// The query that counts all active series.
pub(super) const COUNT_QUERY: &str = "count({__name__=~\".+\"})";
const TOP_QUERY: &str = "topk(10, count by (__name__) ({__name__=~\".+\"}))";
/// The phases: a name, a range of scrapes, and Varve's concurrent administrative requests.
const PHASES: [(&str, [i64; 2], &[&str]); 4] = [
    ("Scrape 1", [0, 1], &[]),
    ("Scrapes 2 and 3", [1, 3], &[]),
    ("Scrapes 4 to 6", [3, 6], &["ship"]),
    ("Scrape 7", [6, SCRAPES], &["ship", "compact?force=true"]),
];

/// Parameters of the fleet series benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of active series.
    #[arg(long, default_value_t = 10_000_000)]
    pub series: u32,
}

/// Measures each server and writes the report.
///
/// # Errors
/// Fails if a server fails or refuses samples. A failed query only appears in the report.
pub fn run(bench: &Bench, Params { series }: Params) -> io::Result<()> {
    let mut report = bench.report("fleet-series", "Life cycle of millions of series");
    report.notes.push(format!(
        "Each server has default settings. It receives {SCRAPES} scrapes of {series} series as fast \
         as it accepts them, with 10% churn per hour. Varve ships during the fourth scrape, and \
         ships and compacts during the seventh. The server then runs two queries over all series, \
         and restarts after `kill -9`. A dash means that a query failed."
    ));
    figures::compare(bench, report, |kind| {
        let mut server = Server::start(bench.default_setup(kind, "fleet-series"))?;
        let (end_ms, mut figures) = (now_ms(), Figures::default());
        for (name, scrapes, operations) in PHASES {
            let flags = load_flags(series, scrapes, SCRAPES, end_ms);
            let (before, load) =
                (server.process.cpu(), bench.start_load(&server.write_url(), &flags)?);
            let mut operations = operations.iter().filter(|_| kind.is_varve());
            let outcome = operations
                .try_for_each(|name| server.post(&format!("/api/v1/admin/{name}")).map(drop));
            let load = outcome.and(Bench::wait_for_load(load))?;
            figures.add(format!("{name}: CPU (s)"), (server.process.cpu() - before).as_secs_f64());
            figures.add(format!("{name}: slowest write (s)"), load.number("request_seconds_max"));
            figures.add(format!("{name}: p99 of writes (s)"), load.number("request_seconds_p99"));
            figures.add(format!("{name}: retries"), load.number("retries"));
            figures.add(format!("{name}: peak RSS (MB)"), server.process.peak_megabytes());
        }
        for expr in [COUNT_QUERY, TOP_QUERY] {
            let (value, seconds) = query(&server, expr, end_ms);
            figures.add(format!("`{expr}`: first value"), value);
            figures.add(format!("`{expr}`: latency (s)"), seconds);
        }
        figures.add("Peak RSS with queries (MB)", server.process.peak_megabytes());
        figures.add("Restart: time until ready (s)", server.restart()?.as_secs_f64());
        figures.add("Restart: CPU (s)", server.process.cpu().as_secs_f64());
        figures.add("Restart: peak RSS (MB)", server.process.peak_megabytes());
        figures.add("Series after the restart", query(&server, COUNT_QUERY, end_ms).0);
        server.discard().map(|()| figures)
    })
}

/// Returns the load generator's flags for a range of scrapes, out of `total` that end at `end_ms`.
pub(super) fn load_flags(
    series: u32,
    [first, end]: [i64; 2],
    total: i64,
    end_ms: i64,
) -> [String; 6] {
    [
        format!("--series={series}"),
        format!("--interval={INTERVAL_SECONDS}"),
        "--churn=0.1".to_owned(),
        format!("--start={}", end_ms - total * INTERVAL_SECONDS * 1000),
        format!("--skip={first}"),
        format!("--scrapes={end}"),
    ]
}

/// Returns the first value of an instant query and its latency in seconds. Both are NaN if the query
/// fails.
pub(crate) fn query(server: &Server, expr: &str, time_ms: i64) -> (f64, f64) {
    let started = Instant::now();
    let body = server.client().get(&instant_path(expr, time_ms));
    let value = body.inspect_err(|error| log_progress(&error.to_string())).ok().and_then(|body| {
        let response: Value = serde_json::from_str(&body).ok()?;
        response["data"]["result"][0]["value"][1].as_str()?.parse().ok()
    });
    value.map_or((f64::NAN, f64::NAN), |value| (value, started.elapsed().as_secs_f64()))
}
