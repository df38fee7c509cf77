//! Measures how long senders take to catch up after an outage.
//!
//! One Prometheus server scrapes a target and has one remote write queue per simulated sender, each
//! with a different `cluster` label. Each queue tracks its own position in the WAL, as a separate
//! server would.

use std::io;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::bench::{Bench, log_progress};
use super::dashboards::{escape, instant};
use super::figures::{self, Figures};
use super::scrape_target;
use super::server::Server;
use super::setup::{Kind, Setup};
use crate::clock::now_ms;

/// Maximum age of a sender's latest sample for the sender to count as caught up, in milliseconds.
/// It equals two scrape intervals.
const CAUGHT_UP_WITHIN_MS: i64 = 60_000;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3600);

/// Parameters of the outage benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of senders.
    #[arg(long, default_value_t = 40)]
    pub senders: usize,
    /// Number of series per sender.
    #[arg(long, default_value_t = 2_500)]
    pub series: u32,
    /// Duration of the outage, in minutes.
    #[arg(long, default_value_t = 30)]
    pub minutes: u64,
}

/// Runs the benchmark and writes the report.
///
/// # Errors
/// Fails if a server fails, or if the senders do not catch up within an hour.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let Params { senders, series, minutes } = params;
    let mut report = bench.report("outage", "Catch-up time of senders after an outage");
    report.notes = vec![format!(
        "{senders} senders use Prometheus' default queue settings. Each has {series} series, \
         scraped every 30 s. Varve is killed and restarted after {minutes} minutes. The senders \
         are `remote_write` entries of one Prometheus server. Each has its own `cluster` label \
         and its own queue, which reads the WAL independently. A sender has caught up once it \
         has delivered a sample from the last minute. Lost samples are the difference between \
         the sample counts of Prometheus and Varve over the whole run."
    )];
    figures::compare(bench, report, |kind| measure(bench, kind, params))
}

fn measure(bench: &Bench, kind: Kind, params: Params) -> io::Result<Figures> {
    let Params { senders, series, minutes } = params;
    let setup = bench.setup(kind, "outage").with_seal_interval(600);
    let mut varve = Server::start(setup.clone())?;
    let prometheus_setup = Setup {
        prometheus_config: config(scrape_target::serve(series)?, &varve.write_url(), senders),
        ..bench.setup(Kind::Prometheus, "outage")
    };
    let prometheus = Server::start(prometheus_setup)?;
    wait_for_all(&mut varve, senders)?;
    log_progress("all senders are writing");
    std::thread::sleep(Duration::from_secs(60));
    varve.process.kill();
    std::thread::sleep(Duration::from_secs(60 * minutes));

    let restarted_at = now_ms();
    let mut varve = Server::open(setup)?;
    let ready = now_ms() - restarted_at;
    log_progress(&format!("Varve became ready after {ready} ms"));
    let catch_up_time = wait_for_all(&mut varve, senders)?;
    let cpu = varve.process.cpu();
    log_progress(&format!("all senders caught up after {catch_up_time:?}"));
    // Count samples up to the last scrape that every sender has delivered.
    let end = now_ms() - CAUGHT_UP_WITHIN_MS;
    std::thread::sleep(Duration::from_secs(30));
    let prometheus_counts = counts(&prometheus, end)?;
    let [scraped] = prometheus_counts[..] else {
        return Err(io::Error::other("Prometheus has no samples"));
    };
    let varve_counts = counts(&varve, end)?;
    let lost: f64 = varve_counts.iter().map(|count| (scraped - count).abs()).sum();

    let mut figures = Figures::default();
    figures.add("Ready after (s)", ready as f64 / 1e3);
    figures.add("Caught up after (s)", catch_up_time.as_secs_f64() + ready as f64 / 1e3);
    figures.add("CPU until caught up (s)", cpu.as_secs_f64());
    figures.add("Samples per sender", scraped);
    figures.add("Missing senders", (senders - varve_counts.len()) as f64);
    figures.add("Lost samples", lost);
    Ok(figures)
}

/// Returns a Prometheus configuration with one scrape target and one remote write queue per sender.
fn config(target: u16, url: &str, senders: usize) -> String {
    let mut text = format!(
        "scrape_configs:\n- {{job_name: pods, scrape_interval: 30s, honor_labels: true, \
         static_configs: [{{targets: ['127.0.0.1:{target}']}}]}}\nremote_write:\n"
    );
    for sender in 0..senders {
        text.push_str(&format!(
            "- {{url: '{url}', name: c{sender}, write_relabel_configs: \
             [{{target_label: cluster, replacement: c{sender}}}]}}\n"
        ));
    }
    text
}

/// Waits until all senders have caught up, and returns the elapsed time.
fn wait_for_all(varve: &mut Server, senders: usize) -> io::Result<Duration> {
    let started = Instant::now();
    let newest = instant("max by (cluster) (timestamp(process_start_time_seconds))");
    loop {
        varve.process.check_running()?;
        let recent = (now_ms() - CAUGHT_UP_WITHIN_MS) as f64 / 1e3;
        let times = values(varve, &newest.path(now_ms(), 0)).unwrap_or_default();
        if times.iter().filter(|time| **time > recent).count() == senders {
            return Ok(started.elapsed());
        }
        if started.elapsed() > CATCH_UP_TIMEOUT {
            return Err(io::Error::other(format!(
                "senders did not catch up within {CATCH_UP_TIMEOUT:?}"
            )));
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Returns the number of samples for each value of the `cluster` label.
fn counts(server: &Server, end: i64) -> io::Result<Vec<f64>> {
    // Query each metric separately: `count_over_time` drops the name, so label sets would collide.
    let names = server.get("/api/v1/label/__name__/values")?.body;
    let names: Value = serde_json::from_str(&names).map_err(io::Error::other)?;
    let mut totals = Vec::new();
    for name in names["data"].as_array().into_iter().flatten() {
        let series = format!("{{__name__={name}, namespace=~\".+\"}}");
        let query = escape(&format!("sum by (cluster) (count_over_time({series}[6h]))"));
        let counts = values(server, &format!("/api/v1/query?query={query}&time={}", end / 1000))?;
        totals.resize(totals.len().max(counts.len()), 0.0);
        totals.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    Ok(totals)
}

fn values(server: &Server, path: &str) -> io::Result<Vec<f64>> {
    let response: Value =
        serde_json::from_str(&server.get(path)?.body).map_err(io::Error::other)?;
    let series = response["data"]["result"].as_array().ok_or_else(|| {
        io::Error::other(format!("{}: {}", server.setup.kind.name(), response["error"]))
    })?;
    let value = |entry: &Value| entry["value"][1].as_str()?.parse().ok();
    Ok(series.iter().filter_map(value).collect())
}
