//! Measures the time until a written sample is queryable.
//!
//! A probe repeatedly writes one sample to a dedicated series while a background load runs. After
//! the write is acknowledged, the probe polls an instant query until the sample appears.

use std::io;
use std::time::{Duration, Instant};

use super::bench::{Bench, log_progress, quantile};
use super::plot;
use super::server::Server;
use crate::clock::now_ms;
use crate::load::protobuf;

const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time to wait for a sample to become visible.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(60);

/// Parameters of the freshness benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series in the background load.
    #[arg(long, default_value_t = 20_000)]
    pub series: u32,
    /// Samples per second of the background load.
    #[arg(long, default_value_t = 50_000.0)]
    pub rate: f64,
    /// Duration of the background load, in seconds.
    #[arg(long, default_value_t = 60.0)]
    pub seconds: f64,
}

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
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let Params { series, rate, seconds } = params;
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
        let quantile =
            |q: f64, field: fn(&Probe) -> f64| quantile(probes.iter().map(field).collect(), q);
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
        server.discard()?;
    }
    let names = ["p50".to_owned(), "p99".to_owned()];
    let bars = plot::bars("Time from write to visibility (ms)", &names, &groups);
    report.plots = vec![("cost-freshness.svg".to_owned(), bars)];
    report.write(&bench.results)
}

fn probe(server: &Server, number: usize) -> io::Result<Probe> {
    let mut client = server.client();
    let (mut labels, mut plain) = (Vec::new(), Vec::new());
    protobuf::labels(vec![("__name__", "bench_probe"), ("job", "bench")], &mut labels);
    let time = now_ms();
    protobuf::series(&labels, number as f64, time, &mut plain);
    let started = Instant::now();
    client.write(&plain)?;
    let elapsed_ms = || started.elapsed().as_secs_f64() * 1000.0;
    let acknowledged = elapsed_ms();
    let (seconds, millis) = (time / 1000, time % 1000);
    let path = format!("/api/v1/query?query=bench_probe&time={seconds}.{millis:03}&nocache=1");
    let expected = format!("\"{number}\"]");
    for queries in 1.. {
        let response = client.get(&path)?;
        if response.contains(&expected) {
            return Ok(Probe { acknowledged, visible: elapsed_ms(), queries });
        }
        if started.elapsed() > VISIBILITY_TIMEOUT {
            let message =
                format!("timed out waiting for probe sample {number}; last response: {}", response);
            return Err(io::Error::other(message));
        }
    }
    Err(io::Error::other("too many queries"))
}
