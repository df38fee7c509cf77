//! Measures the memory of queries over a long history, and their latency while bucket requests hang.
//!
//! Each build writes one day, whose pods are replaced at noon. The history consists of copies of
//! that day's block.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;
use varve_model::WINDOW_MS;
use varve_testkit::SERVING_ROLES;

use super::bench::{Bench, median, quantile};
use super::block_copies::{Block, rebuild_catalogs};
use super::bucket_server::{BucketServer, TYPICAL_LATENCY};
use super::dashboards::instant_path;
use super::figures::{self, Figures};
use super::nodes::Nodes;
use super::query_result::QueryResult;
use super::server::Server;
use super::setup::Setup;
use crate::clock::{DAY_MS, start_of_yesterday_ms};
use crate::load::series_set::SeriesSet;

/// One metric of a pod and its successor, which matches in every block.
const ONE_POD: &str = "metric_7{pod=~\".*-7\"}";
const WARM_QUERIES: u32 = 10;

/// Parameters of the bucket benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of active series.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(400..))]
    pub series: u32,
    /// Length of the history, in days.
    #[arg(long, default_value_t = 90)]
    pub days: u32,
    /// Number of cold queries while requests hang.
    #[arg(long, default_value_t = 100)]
    pub repetitions: u32,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a query fails, or if a cold query does not read from the bucket.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut report = bench.report("bucket", "History queries on an unreliable bucket");
    report.notes.push(format!(
        "The history has {} days of {} active series. Each cold query runs on a new process \
         without a warm-up, and its bucket requests take {TYPICAL_LATENCY:?}.",
        params.days, params.series
    ));
    figures::compare(bench, report, |kind| {
        let end_ms = start_of_yesterday_ms();
        let bucket = write_history(&bench.default_setup(kind, "bucket-writer"), params, end_ms)?;
        let setup = bench.default_setup(kind, "bucket").with(bucket.varve_config()).with(json!({
            "querier": {"results_cache_size": 0},
            // The warm-up would load these small blocks completely before the first query.
            "server": {"warm_up_timeout": 0},
            // This size is the default for a machine with 8 GiB of memory.
            "store_gateway": {"reader_cache_size": "256MiB"},
        }));
        let history = History { setup: setup.with_roles(SERVING_ROLES), bucket, end_ms };
        let mut figures = Figures::default();
        history.measure_memory(params.days, &mut figures)?;
        history.measure_cold("Healthy bucket", 0.0, 3, &mut figures)?;
        history.measure_cold("1% of GETs hang", 0.01, params.repetitions, &mut figures)?;
        Ok(figures)
    })
}

/// Writes and compacts the day before `end_ms`, and serves copies of its block.
fn write_history(setup: &Setup, params: Params, end_ms: i64) -> io::Result<BucketServer> {
    let mut nodes = Nodes::start(setup, 1)?;
    let mut client = nodes.all[0].client();
    for window in 0..DAY_MS / WINDOW_MS {
        let series = SeriesSet::pods(params.series, if window < 6 { "old" } else { "new" });
        client.write(&series.scrape(end_ms - DAY_MS + window * WINDOW_MS + WINDOW_MS / 2))?;
    }
    nodes.all[0].flush()?;
    nodes.all[0].post("/api/v1/admin/compact?force=true")?;
    nodes.all.clear();
    let history = Setup { dir: setup.dir.join("history"), ..setup.clone() };
    Block::find(&setup.bucket_dir(), DAY_MS)?.copy(
        &history.bucket_dir(),
        "anonymous",
        params.days,
        1,
    )?;
    rebuild_catalogs(&history, 1, params.days)?;
    BucketServer::start(&history.bucket_dir().join("anonymous"), "anonymous/")
}

/// A bucket with the history, and the setup of a server that reads it.
struct History {
    setup: Setup,
    bucket: BucketServer,
    end_ms: i64,
}

impl History {
    fn start(&self) -> io::Result<Server> {
        self.bucket.reset();
        self.bucket.set_latency(Duration::ZERO);
        Server::start(self.setup.clone())
    }

    /// Runs a query over the last `days` days, and returns its latency in seconds.
    fn query(&self, server: &Server, selector: &str, days: u32) -> io::Result<f64> {
        let path = instant_path(&format!("sum(count_over_time({selector}[{days}d]))"), self.end_ms);
        let started = Instant::now();
        let body = server.client().get(&path)?;
        let seconds = started.elapsed().as_secs_f64();
        match QueryResult::parse(&body)?.series() == usize::from(selector == ONE_POD) {
            true => Ok(seconds),
            false => Err(io::Error::other(format!("unexpected result for {selector}: {body}"))),
        }
    }

    fn measure_memory(&self, days: u32, figures: &mut Figures) -> io::Result<()> {
        let server = self.start()?;
        self.query(&server, ONE_POD, days)?;
        self.query(&server, "metric_1_missing", days)?;
        figures.add(
            "Peak RSS after two queries over the history (MB)",
            server.process.peak_megabytes(),
        );
        let before = server.process.cpu();
        let latencies = (0..WARM_QUERIES).map(|_| self.query(&server, ONE_POD, days));
        let latencies = latencies.collect::<io::Result<Vec<f64>>>()?;
        let cpu = (server.process.cpu() - before) / WARM_QUERIES;
        figures.add("Mean CPU time of ten identical warm queries (s)", cpu.as_secs_f64());
        let spread = quantile(latencies.clone(), 1.0) / median(latencies);
        figures.add("Highest latency of these queries ÷ the median", spread);
        server.discard()
    }

    fn measure_cold(
        &self,
        name: &str,
        hanging: f64,
        count: u32,
        figures: &mut Figures,
    ) -> io::Result<()> {
        let (mut latencies, mut requests) = (Vec::new(), 0);
        for _ in 0..count {
            let server = self.start()?;
            self.bucket.set_latency(TYPICAL_LATENCY);
            self.bucket.set_hanging(hanging);
            self.bucket.take_traffic();
            latencies.push(self.query(&server, ONE_POD, 30)?);
            match self.bucket.take_traffic().requests {
                0 => return Err(io::Error::other("a cold query did not read from the bucket")),
                count => requests += count,
            }
            server.discard()?;
        }
        figures
            .add(format!("{name}: median of cold 30-day queries (s)"), median(latencies.clone()));
        figures.add(format!("{name}: p99 (s)"), quantile(latencies, 0.99));
        figures.add(format!("{name}: GETs per query"), requests as f64 / f64::from(count));
        Ok(())
    }
}
