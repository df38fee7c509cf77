//! `varve-cost` measures the cost of writing, storing and querying metrics in Varve and in
//! comparable systems, such as Prometheus and VictoriaMetrics.
//!
//! Each subcommand runs one benchmark. See `README.md`.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};
use varve_benches::cost::bench::Bench;
use varve_benches::cost::server::Kind;
use varve_benches::cost::{
    bytes, clusters, freshness, history, memory, outage, queries, recent, replicas, restart, rules,
    write,
};

/// Benchmark Varve against VictoriaMetrics and Prometheus.
#[derive(Debug, Parser)]
#[command(name = "varve-cost", version, max_term_width = 100)]
struct Flags {
    /// Path of the Varve binary. Use a release build.
    #[arg(long, global = true, default_value = "target/release/varve")]
    varve: PathBuf,
    /// Path of the VictoriaMetrics binary.
    #[arg(long, global = true, default_value = "victoria-metrics")]
    victoria: PathBuf,
    /// Path of the Prometheus binary.
    #[arg(long, global = true, default_value = "prometheus")]
    prometheus: PathBuf,
    /// Path of the load generator. Defaults to varve-load in the directory of this binary.
    #[arg(long, global = true)]
    load: Option<PathBuf>,
    /// Servers to benchmark.
    #[arg(long, global = true, value_delimiter = ',', default_value = "varve,victoria,prometheus")]
    servers: Vec<Kind>,
    /// Directory for server data. The contents of its subdirectories are deleted.
    #[arg(long, global = true, default_value = "target/cost")]
    temp: PathBuf,
    /// Directory to write reports to.
    #[arg(long, global = true, default_value = "benches/results")]
    results: PathBuf,
    /// Name of this run in the report, such as a commit hash.
    #[arg(long, global = true, default_value = "unnamed")]
    label: String,
    /// Number of connections that the load generator opens.
    #[arg(long, global = true, default_value_t = 4)]
    connections: usize,
    /// Interval between Varve's seals, in seconds. With Varve's default of ten minutes, a run that
    /// sends hours of samples in one minute would never seal.
    #[arg(long, global = true, default_value_t = 10)]
    seal_seconds: u64,
    /// Number of rounds of the write benchmark. The report shows medians.
    #[arg(long, global = true, default_value_t = 1)]
    rounds: usize,
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Measure CPU time per written sample and write throughput.
    Write {
        /// Series counts to test.
        #[arg(long, value_delimiter = ',', default_value = "20000,100000,1000000")]
        series: Vec<u32>,
        /// Number of samples per run.
        #[arg(long, default_value_t = 30_000_000)]
        samples: u64,
        /// Request sizes to test, in samples.
        #[arg(long, value_delimiter = ',', default_value = "2000")]
        request: Vec<u64>,
        /// Send every sample twice, like an HA pair. Both count as written samples.
        #[arg(long)]
        ha_pair: bool,
    },
    /// Measure memory per active series.
    Memory {
        /// Number of active series.
        #[arg(long, default_value_t = 100_000)]
        series: u32,
        /// Scrape interval, in seconds of simulated time.
        #[arg(long, default_value_t = 15)]
        interval: u64,
        /// Samples sent per second. The 45 simulated minutes take 2700 / interval × series / rate
        /// seconds.
        #[arg(long, default_value_t = 130_000.0)]
        rate: f64,
        /// Series churn patterns to test, one run each.
        #[arg(long, value_delimiter = ',', default_value = "steady,churn,rollout")]
        changes: Vec<memory::Change>,
    },
    /// Measure stored bytes per sample.
    Bytes {
        /// File of recorded scrapes (.bin.xz). If omitted, only synthetic data is used.
        #[arg(long)]
        recorded: Option<PathBuf>,
        /// Number of synthetic series.
        #[arg(long, default_value_t = 20_000)]
        series: u32,
        /// Varve partition counts to test.
        #[arg(long, value_delimiter = ',', default_value = "1,16")]
        partitions: Vec<u32>,
    },
    /// Measure the recovery time after kill -9.
    Restart {
        /// Number of series.
        #[arg(long, default_value_t = 1_000_000)]
        series: u32,
        /// Number of scrapes sent before the kill. 40 scrapes cover ten minutes.
        #[arg(long, default_value_t = 40)]
        scrapes: u64,
    },
    /// Measure the time until a written sample is queryable.
    Freshness {
        /// Number of series in the background load.
        #[arg(long, default_value_t = 20_000)]
        series: u32,
        /// Samples per second of the background load.
        #[arg(long, default_value_t = 50_000.0)]
        rate: f64,
        /// Duration of the background load, in seconds.
        #[arg(long, default_value_t = 60.0)]
        seconds: f64,
    },
    /// Measure the cost of dashboard queries. Server data is kept in --temp and reused by later
    /// runs.
    Queries {
        /// Number of series.
        #[arg(long, default_value_t = 100_000)]
        series: u32,
        /// Hours of data to load.
        #[arg(long, default_value_t = 24)]
        hours: u32,
        /// Number of warm repetitions of each query.
        #[arg(long, default_value_t = 5)]
        repetitions: usize,
        /// Query only the panel with this number. 0 queries all panels.
        #[arg(long, default_value_t = 0)]
        only: usize,
    },
    /// Measure the cost of queries over the last hour.
    Recent {
        /// Number of series.
        #[arg(long, default_value_t = 20_000)]
        series: u32,
        /// Scrape interval and query step, in seconds. Must divide ten minutes evenly.
        #[arg(long, default_value_t = 15)]
        interval: u32,
        /// Make Varve ship the first half of the hour before it is queried.
        #[arg(long)]
        half_shipped: bool,
        /// Number of warm repetitions of each query.
        #[arg(long, default_value_t = 9)]
        repetitions: usize,
    },
    /// Measure the storage and query cost of a long history. Server data is kept in --temp and
    /// reused by later runs.
    History {
        /// Parts to measure. The report keeps earlier results of the other parts.
        #[arg(long, value_delimiter = ',', default_value = "compactors,months,rollups,bytes")]
        parts: Vec<history::Part>,
        /// Series counts to test. The compactors and rollups parts use the first count.
        #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
        series: Vec<u32>,
        /// Length of the history, in days. Thanos needs at least 14 to downsample to one hour.
        #[arg(long, default_value_t = 30)]
        days: u32,
        /// Number of series in the long history, which is queried only from one-hour rollups.
        #[arg(long, default_value_t = 10_000)]
        long_series: u32,
        /// Length of the long history, in days.
        #[arg(long, default_value_t = 364)]
        long_days: u32,
        /// Number of warm repetitions of each query. Queries slower than about one second are
        /// repeated fewer times.
        #[arg(long, default_value_t = 5)]
        repetitions: usize,
        /// Path of the Thanos binary.
        #[arg(long, default_value = "thanos")]
        thanos: PathBuf,
    },
    /// Compare the history queries of two builds of Varve with each other, with VictoriaMetrics and
    /// with Thanos. Prepared data is kept in --temp and reused by later runs.
    HistoryBuilds {
        /// Path of the earlier Varve binary. --varve is the new binary.
        #[arg(long)]
        baseline: PathBuf,
        /// Parts to measure. The report keeps earlier results of the other parts for the same
        /// binaries.
        #[arg(
            long,
            value_delimiter = ',',
            default_value = "warm,rollups,bytes,cold-month,cold-year,recent"
        )]
        parts: Vec<history::builds::Part>,
        /// Number of active series in the 30-day datasets.
        #[arg(long, default_value_t = 1000)]
        series: u32,
        /// Number of active series in the 365-day dataset.
        #[arg(long, default_value_t = 400)]
        year_series: u32,
        /// Number of series in the last hour.
        #[arg(long, default_value_t = 20_000)]
        recent_series: u32,
        /// Number of warm repetitions of each query.
        #[arg(long, default_value_t = 7)]
        repetitions: usize,
        /// Path of the Thanos binary.
        #[arg(long, default_value = "thanos")]
        thanos: PathBuf,
    },
    /// Measure the cost of three replicas.
    Replicas {
        /// Number of series.
        #[arg(long, default_value_t = 100_000)]
        series: u32,
        /// Number of samples per series.
        #[arg(long, default_value_t = 120)]
        scrapes: u32,
        /// Path of the Thanos binary.
        #[arg(long, default_value = "thanos")]
        thanos: PathBuf,
        /// Path of the Cortex binary.
        #[arg(long, default_value = "cortex")]
        cortex: PathBuf,
    },
    /// Measure the cost of evaluating 10,000 rules.
    Rules {
        /// Number of series.
        #[arg(long, default_value_t = 100_000)]
        series: u32,
        /// Duration of the measurement with rules, in minutes.
        #[arg(long, default_value_t = 5)]
        minutes: u64,
        /// Duration of the baseline without rules, in minutes. The baseline measures the cost of
        /// writes.
        #[arg(long, default_value_t = 2)]
        idle: u64,
    },
    /// Measure how long senders take to catch up after an outage.
    Outage {
        /// Number of senders.
        #[arg(long, default_value_t = 40)]
        senders: usize,
        /// Number of series per sender.
        #[arg(long, default_value_t = 2_500)]
        series: u32,
        /// Duration of the outage, in minutes.
        #[arg(long, default_value_t = 30)]
        minutes: u64,
    },
    /// Measure the cost of federated queries over several clusters.
    Clusters {
        /// Number of clusters.
        #[arg(long, default_value_t = 10)]
        clusters: usize,
        /// Number of series per cluster.
        #[arg(long, default_value_t = 100_000)]
        series: u32,
        /// One-way network delay between clusters, in milliseconds.
        #[arg(long, default_value_t = 25)]
        delay: u64,
        /// Number of warm repetitions of each query.
        #[arg(long, default_value_t = 5)]
        repetitions: usize,
        /// Path of the Thanos binary.
        #[arg(long, default_value = "thanos")]
        thanos: PathBuf,
    },
}

fn main() -> io::Result<()> {
    let flags = Flags::parse();
    let default_load = std::env::current_exe()?.with_file_name("varve-load");
    let bench = Bench {
        varve: flags.varve,
        victoria: flags.victoria,
        prometheus: flags.prometheus,
        load: flags.load.unwrap_or(default_load),
        servers: flags.servers,
        temp: std::path::absolute(flags.temp)?,
        results: flags.results,
        label: flags.label,
        connections: flags.connections,
        seal_seconds: flags.seal_seconds,
        rounds: flags.rounds.max(1),
    };
    match flags.benchmark {
        Benchmark::Write { series, samples, request, ha_pair } => {
            write::run(&bench, &series, samples, &request, ha_pair)
        }
        Benchmark::Memory { series, interval, rate, changes } => {
            memory::run(&bench, &memory::Params { series, interval, rate, changes })
        }
        Benchmark::Bytes { recorded, series, partitions } => {
            bytes::run(&bench, recorded.as_deref(), series, &partitions)
        }
        Benchmark::Restart { series, scrapes } => restart::run(&bench, series, scrapes),
        Benchmark::Freshness { series, rate, seconds } => {
            freshness::run(&bench, series, rate, seconds)
        }
        Benchmark::Queries { series, hours, repetitions, only } => {
            queries::run(&bench, queries::Params { series, hours, repetitions, only })
        }
        Benchmark::Recent { series, interval, half_shipped, repetitions } => {
            recent::run(&bench, recent::Params { series, interval, half_shipped, repetitions })
        }
        Benchmark::History { parts, series, days, long_series, long_days, repetitions, thanos } => {
            let params = history::Params {
                parts,
                series,
                days,
                long_series,
                long_days,
                repetitions,
                thanos,
            };
            history::run(&bench, &params)
        }
        Benchmark::HistoryBuilds {
            baseline,
            parts,
            series,
            year_series,
            recent_series,
            repetitions,
            thanos,
        } => {
            let params = history::builds::Params {
                baseline,
                parts,
                series,
                year_series,
                recent_series,
                repetitions,
                thanos,
            };
            history::builds::run(&bench, &params)
        }
        Benchmark::Replicas { series, scrapes, thanos, cortex } => {
            replicas::run(&bench, &replicas::Params { series, scrapes, thanos, cortex })
        }
        Benchmark::Rules { series, minutes, idle } => {
            rules::run(&bench, rules::Params { series, minutes, idle })
        }
        Benchmark::Outage { senders, series, minutes } => {
            outage::run(&bench, outage::Params { senders, series, minutes })
        }
        Benchmark::Clusters { clusters, series, delay, repetitions, thanos } => {
            let delay = Duration::from_millis(delay);
            let params = clusters::Params { clusters, series, delay, repetitions, thanos };
            clusters::run(&bench, &params)
        }
    }
}
