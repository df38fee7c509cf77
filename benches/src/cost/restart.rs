//! Measures the recovery time after `kill -9`.
//!
//! By default, the server has a million series with ten minutes of samples. All samples are only in
//! the WAL, so the server must replay all of it. The benchmark measures the time from process start
//! until the server is ready, and until a query over all targets returns a complete result.

use std::io;
use std::time::{Duration, Instant};

use super::bench::{Bench, log_progress};
use super::plot;
use super::process::{self, dir_allocated_size};
use super::server::Server;
use super::setup::Kind;
use crate::load::kube::POD_SERIES;

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

/// Parameters of the restart benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series.
    #[arg(long, default_value_t = 1_000_000)]
    pub series: u32,
    /// Number of scrapes sent before the kill. 40 scrapes cover ten minutes.
    #[arg(long, default_value_t = 40)]
    pub scrapes: u64,
}

/// Measures each server and writes the report.
///
/// # Errors
/// Fails if a run fails or the query result is still incomplete after ten minutes.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let Params { series, scrapes } = params;
    let mut report = bench.report("cost-restart", "Recovery time after kill -9");
    report.notes = vec![format!(
        "The load is {series} series with {scrapes} scrapes at 15 s, sent as fast as the server \
         accepts them. The server is then killed with `kill -9` and restarted on the same \
         directory. Varve has not sealed, so all samples are in its WAL. VictoriaMetrics has no \
         WAL and loses unflushed samples. \"Queryable\" is the time until `count(up)` at the \
         last scrape covers all targets (for VictoriaMetrics, until it returns any result)."
    )];
    report.header = [
        "Server",
        "M samples",
        "Directory size (MB)",
        "Ready (s)",
        "Queryable (s)",
        "CPU (s)",
        "RSS (MB)",
        "Targets recovered",
    ]
    .map(str::to_owned)
    .to_vec();
    let mut groups = Vec::new();
    for kind in bench.rotated_servers(0) {
        let setup = bench.setup(kind, "restart").with_seal_interval(24 * 3600);
        let mut server = Server::start(setup)?;
        let flags = ["--series", &series.to_string(), "--scrapes", &scrapes.to_string()];
        let load = bench.start_load(&server.write_url(), &flags.map(str::to_owned))?;
        let load = Bench::wait_for_load(load)?;
        let ready = server.restart()?;
        let started = Instant::now() - ready;
        let end = (load.number("first_ms") as i64 + scrapes as i64 * 15_000) / 1000;
        let path = format!("/api/v1/query?query=count(up)&time={end}");
        let targets = series.div_ceil(POD_SERIES as u32);
        let recovered = wait_for_count(&server, &path, targets)?;
        let queryable = started.elapsed();
        let mut row = vec![
            kind.name().to_owned(),
            format!("{:.1}", load.number("acknowledged") / 1e6),
            format!("{:.0}", dir_allocated_size(&server.setup.dir) as f64 / 1e6),
            format!("{:.2}", ready.as_secs_f64()),
            format!("{:.2}", queryable.as_secs_f64()),
            format!("{:.2}", server.process.cpu().as_secs_f64()),
            format!(
                "{:.0}",
                process::memory(server.process.pid(), "VmRSS").unwrap_or(0) as f64 / 1e6
            ),
        ];
        row.push(format!("{:.1} %", 100.0 * f64::from(recovered) / f64::from(targets)));
        log_progress(&row.join(" | "));
        report.rows.push(row);
        groups.push((
            kind.name().to_owned(),
            vec![Some(ready.as_secs_f64()), Some(queryable.as_secs_f64())],
        ));
        server.discard()?;
    }
    let names = ["Ready".to_owned(), "Queryable".to_owned()];
    let bars = plot::bars("Time after a restart (s)", &names, &groups);
    report.plots = vec![("cost-restart.svg".to_owned(), bars)];
    report.write(&bench.results)
}

/// Repeats the instant query at `path` until it counts all `targets`, and returns its last result.
/// VictoriaMetrics does not recover unflushed samples, so its first result is accepted.
///
/// # Errors
/// Fails if a request fails or the result is still incomplete after ten minutes.
pub fn wait_for_count(server: &Server, path: &str, targets: u32) -> io::Result<u32> {
    let (started, kind) = (Instant::now(), server.setup.kind);
    loop {
        let recovered = parse_count(&server.get(path)?.body);
        if let Some(count) = recovered.filter(|count| *count == targets || kind == Kind::Victoria) {
            return Ok(count);
        }
        if started.elapsed() > RECOVERY_TIMEOUT {
            let name = kind.name();
            return Err(io::Error::other(format!(
                "{name} recovered only {recovered:?} of {targets} targets"
            )));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Parses the single value of an instant query response. Returns 0 for an empty vector.
fn parse_count(body: &str) -> Option<u32> {
    let value: serde_json::Value = serde_json::from_str(body).ok()?;
    let result = value["data"]["result"].as_array()?;
    result.first().map_or(Some(0), |series| series["value"][1].as_str()?.parse().ok())
}
