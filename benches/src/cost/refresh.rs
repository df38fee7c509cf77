//! Measures the time to the first graph in the web UI, and the CPU time that the results cache
//! saves when a dashboard is refreshed.

use std::io;
use std::process::Command;

use varve_testkit::SERVING_ROLES;
use varve_testkit::dependency::tools_dir;

use super::bench::{Bench, maximum, median};
use super::client::Client;
use super::dashboards::{PANELS, range_path};
use super::figures::{self, Figures};
use super::process::output;
use super::server::Server;
use crate::clock::{DAY_MS, now_ms};

/// Interval between refreshes, in milliseconds.
const REFRESH_INTERVAL_MS: i64 = 30_000;

/// Parameters of the dashboard benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series.
    #[arg(long, default_value_t = 10_000)]
    pub series: u32,
    /// Number of refreshes.
    #[arg(long, default_value_t = 10)]
    pub refreshes: u32,
    /// Also measure the web UI. Needs Node.js and the browser that `make test-deps` installs.
    #[arg(long)]
    pub browser: bool,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a request fails, or if the results cache changes a response.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut report = bench.report("dashboard", "Cost of opening and refreshing a dashboard");
    report.notes.push(format!(
        "The data is {} series, covering 24 hours at 60 s. The last hour is not shipped. Each of {} \
         refreshes runs all range queries of the `queries` benchmark over 24 hours.",
        params.series, params.refreshes
    ));
    figures::compare(bench, report, |kind| {
        let setup = bench.setup(kind, "dashboard").with_seal_interval(600);
        let (server, end_ms) = (Server::start(setup.with_roles(SERVING_ROLES))?, now_ms());
        let send = |first_hour: u32, end_hour: u32| {
            let flags = [
                format!("--series={}", params.series),
                format!("--start={}", end_ms - DAY_MS),
                "--interval=60".to_owned(),
                format!("--skip={}", first_hour * 60),
                format!("--scrapes={}", end_hour * 60),
            ];
            Bench::wait_for_load(bench.start_load(&server.write_url(), &flags)?)
        };
        send(0, 23)?;
        server.flush()?;
        send(23, 24)?;

        let mut figures = Figures::default();
        if params.browser {
            let seconds = first_graphs(&server)?;
            figures.add("Time to the first graph, maximum (s)", maximum(&seconds));
            figures.add("Time to the first graph, median (s)", median(seconds));
        }
        let measure = |client| refresh(&server, client, end_ms, params.refreshes);
        let (uncached, expected) = measure(server.client().uncached())?;
        let (cached, responses) = measure(server.client())?;
        if responses != expected {
            return Err(io::Error::other("the results cache changed a response"));
        }
        figures.add("CPU time of all refreshes without the results cache (s)", uncached);
        figures.add("CPU time of all refreshes with the results cache (s)", cached);
        figures.add("CPU time with ÷ without the results cache", cached / uncached);
        server.discard().map(|()| figures)
    })
}

/// Opens graphs in a browser with an empty cache, and returns the seconds of each page load.
fn first_graphs(server: &Server) -> io::Result<Vec<f64>> {
    let mut command = Command::new("node");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/first_graph.mjs"));
    command.arg(format!("http://{}", server.address())).env("VARVE_TOOLS", tools_dir());
    Ok(serde_json::from_str(&output(&mut command)?)?)
}

/// Refreshes all range panels `count` times. Returns the server's CPU seconds and the responses.
fn refresh(
    server: &Server,
    mut client: Client,
    end_ms: i64,
    count: u32,
) -> io::Result<(f64, Vec<String>)> {
    let (before, mut responses) = (server.process.cpu(), Vec::new());
    for age in (1..=i64::from(count)).rev() {
        for panel in PANELS.iter().filter(|panel| panel.hours > 0) {
            let step_ms = i64::from(panel.step) * 1000;
            let last_ms = (end_ms - age * REFRESH_INTERVAL_MS) / step_ms * step_ms;
            responses.push(client.get(&range_path(
                panel.expr,
                last_ms - DAY_MS,
                last_ms,
                panel.step,
            ))?);
        }
    }
    Ok(((server.process.cpu() - before).as_secs_f64(), responses))
}
