//! Measures the cost of replication, and the write pauses that failures and new nodes cause.

mod costs;
mod pauses;

use std::io;

use super::bench::Bench;
use super::figures::{self, Figures};

/// Parameters of the consensus benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Parts to measure.
    #[arg(long, value_delimiter = ',', default_value = "idle,throughput,latency,kill,join,stall")]
    pub parts: Vec<Part>,
    /// Duration of the measurements of idle CPU time and of latency, in seconds.
    #[arg(long, default_value_t = 20)]
    pub seconds: u64,
    /// Number of scrapes per tenant in the throughput part.
    #[arg(long, default_value_t = 400)]
    pub scrapes: u32,
}

/// A part of the benchmark that can run separately.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Part {
    /// CPU time of an idle cluster and of a trivial query.
    Idle,
    /// CPU time of writes on one node and on three nodes.
    Throughput,
    /// Write latency with a round trip of 50 ms between nodes.
    Latency,
    /// Write pauses after an ingester is killed.
    Kill,
    /// Write pauses while an ingester joins.
    Join,
    /// Write pauses while an ingester's file system is frozen. Requires root.
    Stall,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a request fails, or if Varve misses a target.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let mut report = bench.report("consensus", "Replication cost and failover time");
    report.notes.push(
        "Clusters have three ingesters and default settings, and CPU times are totals over all \
         nodes. A pause is the longest time from the first attempt of a write to its \
         acknowledgment, while twelve tenants write continuously. Targets apply to the median of \
         several events, because the machine may cause a single slow write."
            .to_owned(),
    );
    figures::compare(bench, report, |kind| {
        let (setup, mut figures) = (bench.default_setup(kind, "consensus"), Figures::default());
        for part in &params.parts {
            match part {
                Part::Idle => costs::idle(&setup, params.seconds, &mut figures),
                Part::Throughput => costs::throughput(&setup, params.scrapes, &mut figures),
                Part::Latency => pauses::latency(&setup, params.seconds, &mut figures),
                Part::Kill => pauses::kill(&setup, &mut figures),
                Part::Join => pauses::join(&setup, &mut figures),
                Part::Stall => pauses::stall(&setup, &mut figures),
            }?;
        }
        Ok(figures)
    })
}
