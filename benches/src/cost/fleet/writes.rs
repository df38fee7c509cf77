//! Measures how the cost of writes grows with a tenant's number of partitions.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::clock::{HOUR_MS, now_ms};
use crate::cost::bench::Bench;
use crate::cost::client::concurrently;
use crate::cost::figures::{self, Figures};
use crate::cost::nodes::Nodes;
use crate::cost::server::Server;
use crate::load::series_set::SeriesSet;

/// The numbers of partitions of a tenant with 1 million and with 50 million series.
const PARTITIONS: [u32; 2] = [4, 32];
const NODES: usize = 5;
const SERIES_PER_SENDER: u32 = 2000;
const WAL_ENTRIES: &str = "varve_wal_entries_total";

/// Parameters of the fleet write benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of concurrent senders.
    #[arg(long, default_value_t = 16)]
    pub senders: usize,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 16)]
    pub seconds: u64,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a write fails.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut report = bench.report("fleet-writes", "Write cost by number of partitions");
    report.notes.push(format!(
        "{NODES} processes keep three replicas. The tenant has as many partitions as Varve uses \
         for 1 million series, and then for 50 million. {} senders rotate over the processes, \
         each with {SERIES_PER_SENDER} samples per request.",
        params.senders
    ));
    figures::compare(bench, report, |kind| {
        let (mut figures, mut costs) = (Figures::default(), Vec::new());
        for partitions in PARTITIONS {
            let setup = bench.default_setup(kind, "fleet-writes");
            let nodes = Nodes::start(&setup.with_limits(json!({"partitions": partitions})), NODES)?;
            // Open all partitions, and fill the reference cache of every node.
            send(&nodes, params.senders, now_ms() - 2 * HOUR_MS, Duration::ZERO)?;
            let (entries, mut requests) = (nodes.metric(WAL_ENTRIES)?, 0.0);
            let duration = Duration::from_secs(params.seconds);
            let (cpu, _) = nodes.cpu_during(|| {
                send(&nodes, params.senders, now_ms() - HOUR_MS, duration).map(|n| requests = n)
            })?;
            let cost = cpu.iter().sum::<f64>() * 1e6 / (requests * f64::from(SERIES_PER_SENDER));
            figures.add(format!("CPU per million samples, {partitions} partitions (s)"), cost);
            let entries = (nodes.metric(WAL_ENTRIES)? - entries) / requests;
            figures.add(format!("WAL entries per request, {partitions} partitions"), entries);
            costs.push(cost);
        }
        figures.add("CPU per sample, many ÷ few partitions", costs[1] / costs[0]);
        Ok(figures)
    })
}

/// Sends scrapes for `duration`, and at least one from each sender to each node. Returns the number
/// of requests.
fn send(nodes: &Nodes, senders: usize, first_ms: i64, duration: Duration) -> io::Result<f64> {
    let started = Instant::now();
    let requests = concurrently(senders, |sender| {
        let series = SeriesSet::pods(SERIES_PER_SENDER, &format!("sender{sender}"));
        let (mut clients, mut sent) = (Vec::from_iter(nodes.all.iter().map(Server::client)), 0);
        while sent < NODES || started.elapsed() < duration {
            clients[(sender + sent) % NODES].write(&series.scrape(first_ms + sent as i64 * 100))?;
            sent += 1;
        }
        Ok(sent as f64)
    })?;
    Ok(requests.iter().sum())
}
