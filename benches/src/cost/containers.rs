//! Measures memory under container limits, while writes and large queries overload the process.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use varve_testkit::Container;

use super::bench::Bench;
use super::client::concurrently;
use super::dashboards::escape;
use super::figures::{self, Figures};
use super::server::Server;
use super::setup::Setup;

const QUERIES: [&str; 3] = ["{job=~\".+\"}", "count by (pod) ({job=~\".+\"})", "sum(up)"];
const CLIENTS: usize = 12;
const WRITE_CONNECTIONS: usize = 32;

/// Parameters of the containers benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Memory limits to test, in MiB.
    #[arg(long, value_delimiter = ',', default_value = "512,2048,16384")]
    pub limits: Vec<u64>,
    /// Number of series for each limit.
    #[arg(long, value_delimiter = ',', default_value = "50000,300000,2000000")]
    pub series: Vec<u32>,
    /// Duration of the queries, in seconds.
    #[arg(long, default_value_t = 25)]
    pub seconds: u64,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a cgroup cannot be created, if the process is killed, or if it refuses samples.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let bench = &Bench { connections: WRITE_CONNECTIONS, ..bench.clone() };
    let mut report = bench.report("containers", "Memory under container limits");
    report.notes.push(format!(
        "The process has default settings and runs in a cgroup. It receives 20 scrapes at full \
         speed, while {CLIENTS} clients send large queries for {} s.",
        params.seconds
    ));
    figures::compare(bench, report, |kind| {
        let mut figures = Figures::default();
        for (mib, series) in params.limits.iter().zip(&params.series) {
            let container = Container::new("bench", *mib)
                .ok_or_else(|| io::Error::other("failed to create a memory cgroup: run as root"))?;
            let container = Some(Arc::new(container));
            let mut server =
                Server::start(Setup { container, ..bench.default_setup(kind, "containers") })?;
            let flags = [
                format!("--series={series}"),
                "--scrapes=20".to_owned(),
                "--interval=10".to_owned(),
            ];
            let load = bench.start_load(&server.write_url(), &flags)?;
            let end = Instant::now() + Duration::from_secs(params.seconds);
            let statuses =
                concurrently(CLIENTS, |n| repeat(&server, QUERIES[n % QUERIES.len()], end));
            Bench::wait_for_load(load)?;
            server.process.check_running()?;
            let (name, statuses) = (format!("{mib} MiB, {series} series"), statuses?.concat());
            let peak_mib = server.process.peak_megabytes() * 1e6 / f64::from(1 << 20);
            figures.add(format!("{name}: peak RSS (MiB)"), peak_mib);
            let succeeded = statuses.iter().filter(|status| **status == 200).count();
            figures.add(format!("{name}: successful queries"), succeeded as f64);
            figures.add(format!("{name}: refused queries"), (statuses.len() - succeeded) as f64);
            server.discard()?;
        }
        Ok(figures)
    })
}

/// Repeats a query until `end`, and returns the status of each response.
fn repeat(server: &Server, query: &str, end: Instant) -> io::Result<Vec<u16>> {
    let (path, mut statuses) = (format!("/api/v1/query?query={}", escape(query)), Vec::new());
    while Instant::now() < end {
        statuses.push(server.get(&path)?.status);
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(statuses)
}
