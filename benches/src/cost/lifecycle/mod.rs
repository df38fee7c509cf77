//! Measures the cost of a sample from its write request to its rollup, and checks the targets of
//! the write path.
//!
//! ```text
//! workload ─▶ writer ─┬▶ varve ◀─ seals
//!                     └▶ victoria
//! ```

mod seals;
mod varve;
mod victoria;
mod workload;
mod writer;

use std::collections::BTreeMap;
use std::io;

use clap::{ValueEnum, value_parser};

use self::workload::{CONNECTIONS, Part, SMALL_PART_DIVISOR, Workload};
use super::bench::{Bench, log_progress};
use super::figures::{self, Figures};
use super::setup::Kind;
use super::targets::Target::{Ratio, Value};
use super::targets::{self, Check, Target};

const CPU: &str = "CPU per sample (ns)";
const INGEST_CPU: &str = "CPU per sample, ingestion (ns)";
const COMPACTION_CPU: &str = "CPU per sample, compaction and rollups (ns)";
const PEAK_MEMORY: &str = "Peak memory (MB)";
const STORED: &str = "Stored bytes per sample";
const FETCHED: &str = "Bytes fetched per source byte in compaction";
const RESTART_TIME: &str = "Time until the last scrape is queryable (s)";

/// The name of a target, the part and figure that it applies to, its peer, and its limit.
#[rustfmt::skip]
const TARGETS: [(&str, Part, &str, Kind, Target); 11] = [
    ("CPU per sample, one replica (ns)", Part::Single, CPU, Kind::Victoria, Ratio(0.5)),
    ("CPU per sample, three replicas (ns)", Part::Replicas, CPU, Kind::Victoria, Ratio(1.1)),
    ("CPU per sample, HA pairs (ns)", Part::HaPair, CPU, Kind::Baseline, Ratio(0.6)),
    ("CPU per sample, small requests (ns)", Part::SmallRequests, CPU, Kind::Victoria, Ratio(1.0)),
    (FETCHED, Part::Single, FETCHED, Kind::Baseline, Value(1.1)),
    ("Restart time after `kill -9` (s)", Part::Restart, RESTART_TIME, Kind::Baseline, Ratio(0.5)),
    (PEAK_MEMORY, Part::Single, PEAK_MEMORY, Kind::Baseline, Ratio(1.05)),
    (STORED, Part::Single, STORED, Kind::Baseline, Ratio(1.05)),
    ("CPU per sample, OTLP (ns)", Part::Otlp, CPU, Kind::Baseline, Ratio(1.0)),
    ("CPU per sample, native histograms (ns)", Part::Histograms, CPU, Kind::Baseline, Ratio(1.0)),
    ("CPU per sample, unshared timestamps (ns)", Part::Unshared, CPU, Kind::Baseline, Ratio(1.0)),
];

/// Parameters of the lifecycle benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Parts to measure.
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = Part::value_variants().to_vec())]
    parts: Vec<Part>,
    /// Number of active series.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(1000..))]
    series: u32,
    /// Hours of samples.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..=24))]
    hours: u32,
    /// Initial interval between Varve's seals, in milliseconds. The default depends on the size of
    /// the part. If the interval is too short for ten minutes of samples, the run is repeated with
    /// twice the interval.
    #[arg(long, value_parser = value_parser!(u64).range(100..))]
    seal_interval_ms: Option<u64>,
}

/// Measures the requested parts and writes the report.
///
/// # Errors
/// Fails if a server or a request fails, if a server has not stored, sealed, shipped, compacted and
/// rolled up all samples, or if Varve misses a target.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let mut report = bench.report("lifecycle", "Cost of the write lifecycle");
    report.notes = notes(params);
    let mut results = BTreeMap::<Part, BTreeMap<Kind, Figures>>::new();
    for &part in &params.parts {
        log_progress(&format!("{}: started", part.title()));
        // Three replicas are compared with the same VictoriaMetrics as one replica.
        let single = results.get(&Part::Single).filter(|_| part == Part::Replicas);
        let reused = single.and_then(|all| all.get(&Kind::Victoria)).cloned();
        let needs_victoria = reused.is_none() && part.is_compared_with_victoria();
        let servers = bench.only(|kind| kind.is_varve() || needs_victoria);
        let workload = Workload::new(params, part);
        let mut all = figures::measure_rounds(&servers, |kind| match kind.is_varve() {
            true => varve::measure(bench, kind, &workload),
            false => victoria::measure(bench, &workload),
        })?;
        all.extend(reused.map(|figures| (Kind::Victoria, figures)));
        let table = figures::markdown(&figures::columns(&all));
        log_progress(&table);
        report.sections.push(format!("## {}\n\n{table}", part.title()));
        results.insert(part, all);
    }
    let checks = TARGETS.map(|(name, part, figure, peer, target)| {
        let value = |kind| Some(results.get(&part)?.get(&kind)?.value(figure));
        Check { name, ours: value(Kind::Varve), peer: peer.name(), theirs: value(peer), target }
    });
    targets::write(bench, report, &checks)
}

fn notes(&Params { series, hours, .. }: &Params) -> Vec<String> {
    vec![
        format!(
            "The load is {hours} h of {series} Kubernetes-like series, with a 60 s interval and no \
             jitter. 10% of the pods are replaced per hour. Requests have 2,000 samples and use \
             {CONNECTIONS} connections. The parts with small requests, OTLP, native histograms and \
             unshared timestamps have 1/{SMALL_PART_DIVISOR} of the series."
        ),
        "Varve has one partition, and seals after every ten minutes of samples. It ships every two \
         hours of samples and at least twice, and finally compacts the blocks and builds one-hour \
         rollups. With three replicas, the leader receives all requests. VictoriaMetrics receives \
         the same requests and finally merges all its data, which is reported as compaction."
            .to_owned(),
        "CPU time and peak memory are totals over all processes of a server. CPU time excludes the \
         first scrape, and is divided by the number of sent samples. The CPU time of seals \
         includes the idle time until the seal timer expires. Stored bytes include rollups."
            .to_owned(),
        "`varve-cost history --parts compactors --thanos PATH` compares the peak memory of \
         compaction with Thanos. This report does not check that target, which is 0.8 ×."
            .to_owned(),
    ]
}

/// Fails with `problem` unless `condition` holds.
fn ensure(condition: bool, problem: impl FnOnce() -> String) -> io::Result<()> {
    condition.then_some(()).ok_or_else(|| io::Error::other(problem()))
}
