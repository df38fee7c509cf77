//! Measures the time until a written sample is queryable.
//!
//! A probe repeatedly writes one sample to a dedicated series while a background load runs. After
//! the write is acknowledged, the probe polls an instant query until the sample appears.

use std::io;
use std::time::{Duration, Instant};

use super::bench::{Bench, log_progress};
use super::plot;
use super::server::Server;
use crate::clock::now_ms;
use crate::load::http::Connection;
use crate::load::protobuf;

const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time to wait for a sample to become visible.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(60);

/// The timings of one probe sample, in milliseconds since it was sent.
struct Probe {
    acknowledged: f64,
    visible: f64,
    queries: u32,
}

/// Measures each server and writes the report.
///
/// # Errors
/// Fails if a run fails or a sample does not become visible within a minute.
pub fn run(bench: &Bench, series: u32, rate: f64, seconds: f64) -> io::Result<()> {
    let mut report = bench.report("cost-freshness", "Time until a written sample is queryable");
    report.notes = vec![format!(
        "The background load writes {series} series at {rate:.0} samples per second for \
         {seconds:.0} s. Every 50 ms, a probe writes one sample to a dedicated series. After the \
         acknowledgment, it repeats an instant query until the value appears. All times are \
         measured from just before the write. VictoriaMetrics runs with \
         `-search.latencyOffset=1ms` (its default hides the latest 30 s) and `nocache=1`."
    )];
    report.header = [
        "Server",
        "Samples",
        "Acknowledged p50 (ms)",
        "Acknowledged p99 (ms)",
        "Visible p50 (ms)",
        "Visible p99 (ms)",
        "Visible max (ms)",
        "Visible to the first query",
    ]
    .map(str::to_owned)
    .to_vec();
    let mut groups = Vec::new();
    for kind in bench.rotated_servers(0) {
        let mut server = Server::start(bench.setup(kind, "freshness"))?;
        let speed = rate * 15.0 / f64::from(series);
        let scrapes = (seconds * speed / 15.0).ceil();
        let flags = [
            "--series",
            &series.to_string(),
            "--speed",
            &speed.to_string(),
            "--scrapes",
            &scrapes.to_string(),
        ];
        let mut load = bench.start_load(&server.write_url(), &flags.map(str::to_owned))?;
        let mut probes = Vec::new();
        // Skip the start of the load, which is dominated by series creation.
        std::thread::sleep(Duration::from_secs_f64(seconds / 10.0));
        while load.try_wait()?.is_none() {
            probes.push(probe(&server, probes.len())?);
            std::thread::sleep(PROBE_INTERVAL);
        }
        Bench::wait_for_load(load)?;
        server.process.check_running()?;
        let quantile = |q: f64, field: fn(&Probe) -> f64| {
            let mut all: Vec<f64> = probes.iter().map(field).collect();
            all.sort_unstable_by(f64::total_cmp);
            let index = (q * all.len().saturating_sub(1) as f64).round() as usize;
            all.get(index).copied().unwrap_or(f64::NAN)
        };
        let visible_immediately = probes.iter().filter(|p| p.queries == 1).count();
        let row = vec![
            kind.name().to_owned(),
            probes.len().to_string(),
            format!("{:.1}", quantile(0.5, |p| p.acknowledged)),
            format!("{:.1}", quantile(0.99, |p| p.acknowledged)),
            format!("{:.1}", quantile(0.5, |p| p.visible)),
            format!("{:.1}", quantile(0.99, |p| p.visible)),
            format!("{:.1}", quantile(1.0, |p| p.visible)),
            format!("{:.1} %", 100.0 * visible_immediately as f64 / probes.len().max(1) as f64),
        ];
        log_progress(&row.join(" | "));
        report.rows.push(row);
        let bars = [0.5, 0.99].map(|q| Some(quantile(q, |p| p.visible)));
        groups.push((kind.name().to_owned(), bars.to_vec()));
        server.process.kill();
        std::fs::remove_dir_all(&server.setup.dir)?;
    }
    let names = ["p50".to_owned(), "p99".to_owned()];
    let bars = plot::bars("Time from write to visibility (ms)", &names, &groups);
    report.plots = vec![("cost-freshness.svg".to_owned(), bars)];
    report.write(&bench.results)
}

fn probe(server: &Server, number: usize) -> io::Result<Probe> {
    let mut connection = Connection::new(server.address(), VISIBILITY_TIMEOUT);
    let (mut labels, mut plain) = (Vec::new(), Vec::new());
    protobuf::labels(vec![("__name__", "bench_probe"), ("job", "bench")], &mut labels);
    let time = now_ms();
    protobuf::series(&labels, number as f64, time, &mut plain);
    let body = snap::raw::Encoder::new().compress_vec(&plain).map_err(io::Error::other)?;
    let headers = "Content-Encoding: snappy\r\nContent-Type: application/x-protobuf\r\n\
        X-Prometheus-Remote-Write-Version: 0.1.0\r\n";
    let started = Instant::now();
    let response = connection.send("POST", "/api/v1/write", headers, &body)?;
    if response.status / 100 != 2 {
        return Err(io::Error::other(format!(
            "probe write returned {}: {}",
            response.status, response.body
        )));
    }
    let elapsed_ms = || started.elapsed().as_secs_f64() * 1000.0;
    let acknowledged = elapsed_ms();
    let (seconds, millis) = (time / 1000, time % 1000);
    let path = format!("/api/v1/query?query=bench_probe&time={seconds}.{millis:03}&nocache=1");
    let expected = format!("\"{number}\"]");
    for queries in 1.. {
        let response = connection.send("GET", &path, "", b"")?;
        if response.body.contains(&expected) {
            return Ok(Probe { acknowledged, visible: elapsed_ms(), queries });
        }
        if started.elapsed() > VISIBILITY_TIMEOUT {
            let message = format!(
                "timed out waiting for probe sample {number}; last response: {}",
                response.body
            );
            return Err(io::Error::other(message));
        }
    }
    Err(io::Error::other("too many queries"))
}
