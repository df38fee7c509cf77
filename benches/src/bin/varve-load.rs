//! `varve-load` sends metrics with remote write 1.0 and prints a summary as one line of JSON.
//!
//! Run it with `--help` to list the options.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Parser;
use serde_json::json;
use varve_benches::clock::now_ms;
use varve_benches::load::cluster::{self, LoadPlan};
use varve_benches::load::feed::Feed;
use varve_benches::load::kube::{ClusterSpec, POD_SERIES};
use varve_benches::load::send::{SendOptions, send};
use varve_benches::load::{protobuf, recorded};
use varve_benches::scrape;

/// Send synthetic Kubernetes metrics or recorded scrapes with remote write 1.0.
#[derive(Debug, Parser)]
#[command(name = "varve-load", version, max_term_width = 100)]
struct Flags {
    /// Remote write endpoint, as http://host:port/path.
    #[arg(long)]
    url: String,
    /// Number of active series, rounded up to whole pods of 100 series.
    #[arg(long, default_value_t = 20_000)]
    series: u32,
    /// Number of scrapes per series.
    #[arg(long, default_value_t = 100)]
    scrapes: u64,
    /// Number of initial scrapes to generate without sending, to continue an earlier run. They
    /// count toward --scrapes.
    #[arg(long, default_value_t = 0)]
    skip: u64,
    /// Scrape interval, in seconds.
    #[arg(long, default_value_t = 15)]
    interval: u32,
    /// Maximum jitter of a scrape timestamp in either direction, in milliseconds.
    #[arg(long, default_value_t = 5)]
    jitter: u32,
    /// Send rate: `fast` for as fast as the server accepts, or a multiple of real time. At 1 (real
    /// time), samples with past timestamps are sent immediately.
    #[arg(long, default_value = "fast", value_parser = speed)]
    speed: Speed,
    /// Timestamp of the first scrape, in Unix milliseconds. By default the last scrape is at the
    /// current time. With a --speed of 1 or less, the first scrape is.
    #[arg(long)]
    start: Option<i64>,
    /// Fraction of pods replaced per hour of simulated time.
    #[arg(long, default_value_t = 0.0)]
    churn: f64,
    /// Replace all pods at this scrape.
    #[arg(long)]
    rollout: Option<u64>,
    /// Number of additional native histogram series, as a fraction of --series.
    #[arg(long, default_value_t = 0.0)]
    native: f64,
    /// Send every series twice, like the servers of an HA pair. The second server has its own
    /// connections and scrapes a third of an interval later.
    #[arg(long, conflicts_with = "recorded")]
    ha_pair: bool,
    /// Maximum number of samples per request.
    #[arg(long, default_value_t = 2000)]
    samples_per_request: usize,
    /// Number of connections. Each series always uses the same connection.
    #[arg(long, default_value_t = 4)]
    connections: usize,
    /// Seed of the synthetic data. The same seed produces the same data.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Send the scrapes recorded in this file (.bin.xz) instead of synthetic data.
    #[arg(long)]
    recorded: Option<PathBuf>,
    /// Send only every n-th recorded scrape of each target.
    #[arg(long, default_value_t = 1)]
    thin: usize,
    /// Send the recorded scrapes this many seconds apart, instead of one second.
    #[arg(long, requires = "recorded")]
    stretch: Option<u32>,
    /// Additional request header, as `Name: value`. Can be repeated.
    #[arg(long)]
    header: Vec<String>,
    /// Maximum time to retry one request before the run fails, in seconds.
    #[arg(long, default_value_t = 300)]
    retry_timeout: u64,
}

/// A multiple of real time, or `None` for as fast as possible.
#[derive(Clone, Copy, Debug)]
struct Speed(Option<f64>);

fn speed(text: &str) -> Result<Speed, String> {
    match text.parse::<f64>() {
        _ if text == "fast" => Ok(Speed(None)),
        Ok(factor) if factor > 0.0 && factor.is_finite() => Ok(Speed(Some(factor))),
        _ => Err("must be `fast` or a number greater than 0".to_owned()),
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let flags = Flags::parse();
    let (feeds, first_ms) = feeds(&flags)?;
    let real_time = flags.speed.0 == Some(1.0);
    let options = SendOptions {
        url: flags.url.clone(),
        headers: flags.header.iter().map(|h| format!("{h}\r\n")).collect(),
        speed: flags.speed.0,
        first_ms: if real_time { now_ms() } else { first_ms },
        first_scrape: flags.skip,
        retry_timeout: Duration::from_secs(flags.retry_timeout),
    };
    let cpu_time = || varve_testkit::process::cpu_time(std::process::id()).unwrap_or_default();
    let (started, setup) = (Instant::now(), cpu_time());
    let mut outcome = send(feeds, &options)?;
    let (wall, cpu_used) = (started.elapsed().as_secs_f64(), cpu_time().saturating_sub(setup));
    outcome.micros.sort_unstable();
    let quantile = |q: f64| {
        let last = outcome.micros.len().saturating_sub(1) as f64;
        outcome.micros.get((q * last) as usize).map(|m| f64::from(*m) / 1e6)
    };
    let line = json!({
        "requests": outcome.requests,
        "acknowledged": outcome.acknowledged,
        "refused": outcome.refused,
        "refusal": outcome.refusal,
        "retries": outcome.retries,
        "bytes": outcome.bytes,
        "seconds": wall,
        "samples_per_second": outcome.acknowledged as f64 / wall,
        "cpu_seconds": cpu_used.as_secs_f64(),
        "setup_cpu_seconds": setup.as_secs_f64(),
        "request_seconds_p50": quantile(0.5),
        "request_seconds_p99": quantile(0.99),
        "request_seconds_max": quantile(1.0),
        "first_ms": first_ms,
    });
    writeln!(io::stdout(), "{line}")?;
    Ok(())
}

/// Returns one sequence of requests per connection, and the timestamp of the first sample.
fn feeds(flags: &Flags) -> io::Result<(Vec<Box<dyn Feed>>, i64)> {
    let starts_now = flags.speed.0.is_some_and(|times| times <= 1.0);
    let start = |length_ms: i64| {
        let start = flags.start.unwrap_or(if starts_now { now_ms() } else { now_ms() - length_ms });
        match protobuf::time_fits(start) && protobuf::time_fits(start + length_ms) {
            true => Ok(start),
            false => Err(io::Error::other(format!(
                "invalid start time {start} ms: samples must be between the years 2004 and 2109"
            ))),
        }
    };
    if let Some(path) = &flags.recorded {
        let mut all = scrape::read(path)?;
        if let Some(seconds) = flags.stretch {
            scrape::stretch(&mut all, i64::from(seconds) * 1000);
        }
        let start = start(recorded::length_ms(&all))?;
        return Ok((recorded::feeds(&all, flags.thin, start, flags.samples_per_request), start));
    }
    let interval_ms = i64::from(flags.interval) * 1000;
    let length =
        i64::try_from(flags.scrapes).map_err(io::Error::other)?.saturating_mul(interval_ms);
    let start_ms = start(length)?;
    let spec = ClusterSpec {
        pods: flags.series.div_ceil(POD_SERIES as u32).max(1),
        seed: flags.seed,
        start_ms,
        interval_ms,
        jitter_ms: flags.jitter,
        churn: flags.churn,
        rollout: flags.rollout,
        replica: flags.ha_pair.then_some("a"),
    };
    let plan = LoadPlan {
        spec,
        scrapes: flags.scrapes,
        request_samples: flags.samples_per_request.max(POD_SERIES),
        connections: flags.connections.clamp(1, 256),
        native: flags.native,
    };
    let feeds = if flags.ha_pair { cluster::ha_pair_feeds(&plan) } else { cluster::feeds(&plan) };
    Ok((feeds, start_ms))
}
