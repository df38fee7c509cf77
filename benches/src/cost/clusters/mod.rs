//! Measures dashboards over several federated Varve clusters, and checks the targets of the global
//! endpoint.
//!
//! Most targets are ratios to a baseline build. The panels over the last hour can also be compared
//! with a Thanos querier that reads the same clusters through the StoreAPI.

mod dataset;
mod federation;
mod history;
mod panels;
mod recent;

use std::io;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::value_parser;
use varve_model::WINDOW_MS;

use super::bench::{Bench, log_progress};
use super::figures::{self, Figures};
use super::query_result::QueryResult;
use super::setup::Kind;
use super::targets::{self, Check, Target};
use crate::clock::now_ms;
use dataset::SERIES_PER_POD;
use panels::Panel;

/// Parameters of the federation benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of clusters.
    #[arg(long, default_value_t = 5, value_parser = RangedU64ValueParser::<usize>::new().range(2..))]
    pub clusters: usize,
    /// Round-trip time between clusters, in milliseconds.
    #[arg(long, default_value_t = 50)]
    pub round_trip: u64,
    /// Number of pods per cluster for the panels over the last hour.
    #[arg(long, default_value_t = 2000, value_parser = value_parser!(u32).range(10..))]
    pub pods: u32,
    /// Number of pods per cluster for the seven-day dashboard.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..))]
    pub history_pods: u32,
    /// Number of measured runs of each panel over the last hour.
    #[arg(long, default_value_t = 5)]
    pub repetitions: usize,
    /// Number of refreshes of the seven-day dashboard. Each refresh is ten minutes later.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..=12))]
    pub refreshes: u32,
    /// Number of runs of each local query with and without federation.
    #[arg(long, default_value_t = 200)]
    pub pairs: usize,
}

impl Params {
    fn round_trip(self) -> Duration {
        Duration::from_millis(self.round_trip)
    }
}

/// The results of one build, or of Thanos. A value that was not measured is NaN.
struct Measurements {
    name: &'static str,
    /// The total traffic between the clusters for one run of each panel with a join.
    join_bytes: f64,
    /// The geometric mean of the panels' latencies.
    latency_ms: f64,
    round_trips: f64,
    /// The CPU time of all clusters per refresh of the seven-day dashboard, in seconds.
    refresh_cpu: f64,
    /// The highest ratio of a local query's latency with federation to its latency without.
    local_ratio: f64,
    details: Figures,
}

impl Measurements {
    fn new(name: &'static str) -> Self {
        Self {
            name,
            join_bytes: 0.0,
            latency_ms: f64::NAN,
            round_trips: f64::NAN,
            refresh_cpu: f64::NAN,
            local_ratio: f64::NAN,
            details: Figures::default(),
        }
    }
}

/// The name of a measurement, the function that returns its value, and its target.
type Row = (&'static str, fn(&Measurements) -> f64, Target);

const ROWS: [Row; 5] = [
    ("Bytes between clusters, panels with joins", |m| m.join_bytes, Target::Ratio(0.05)),
    ("Latency of all panels, geometric mean (ms)", |m| m.latency_ms, Target::Ratio(0.4)),
    ("Sequential round trips of a fully pushed-down query", |m| m.round_trips, Target::Value(1.0)),
    ("Total CPU of refreshing a seven-day dashboard (s)", |m| m.refresh_cpu, Target::Ratio(0.15)),
    ("A local query with federation configured ÷ without", |m| m.local_ratio, Target::Value(1.05)),
];

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a server or a request fails, if the builds return different results, or if Varve
/// misses a target.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    // The refreshes write up to one more window, which must not be in the future.
    let end_ms = (now_ms() / WINDOW_MS - 1) * WINDOW_MS;
    let mut all = recent::measure(bench, params, end_ms)?;
    history::measure(bench, params, end_ms, &mut all)?;

    let mut report = bench.report("clusters", "Cost of dashboards over several clusters");
    report.notes = notes(params);
    let checks = ROWS.map(|(name, value, target)| {
        let of = |kind: Kind| all.iter().find(|m| m.name == kind.name()).map(value);
        let peer = Kind::Baseline;
        Check { name, ours: of(Kind::Varve), peer: peer.name(), theirs: of(peer), target }
    });
    let details: Vec<_> = all.into_iter().map(|m| (m.name, m.details)).collect();
    report.sections = vec![format!("## Details\n\n{}", figures::markdown(&details)), queries()];
    log_progress(&report.sections[0]);
    targets::write(bench, report, &checks)
}

fn notes(params: Params) -> Vec<String> {
    let Params { clusters, round_trip, pods, history_pods, repetitions, refreshes, pairs } = params;
    vec![
        format!(
            "{clusters} single-node Varve clusters run on this machine, with a round-trip time of \
             {round_trip} ms between them. The first cluster federates the others with the label \
             `cluster`. Each pod has {SERIES_PER_POD} series and is replaced after 12 hours. All \
             builds must return the same results."
        ),
        format!(
            "The panels over the last hour read {pods} pods per cluster, which are scraped every \
             30 s. Each panel runs once to warm up and then {repetitions} times, without the \
             results cache. Latency and bytes are medians. The target for bytes applies to the sum \
             over all panels with `on (…)`."
        ),
        format!(
            "The seven-day dashboard reads {history_pods} pods per cluster, which are scraped \
             every 60 s. All but the last two hours are shipped and compacted. After the first \
             load, the dashboard is refreshed {refreshes} times, each time one ten-minute step \
             later. CPU time is the total of all clusters per refresh."
        ),
        format!(
            "Each local query runs {pairs} times on the first cluster, and on a server of the same \
             build that has the same samples and no federation. The result is the median ratio of \
             the paired latencies. The target applies to the query with the higher ratio."
        ),
    ]
}

/// Returns a section that lists the expressions.
fn queries() -> String {
    let panels = panels::RECENT.iter().chain(&panels::LOCAL).chain([&panels::PUSHED_DOWN]);
    let lines = panels.map(|panel| format!("- {}: `{}`\n", panel.name, panel.expr));
    format!("## Queries\n\n{}", lines.collect::<String>())
}

/// Checks that all responses to a panel have the same result, and that the result is not empty.
fn check_equal(panel: &Panel, responses: &[String]) -> io::Result<()> {
    let results = responses.iter().map(|body| QueryResult::parse(body));
    let results = results.collect::<io::Result<Vec<_>>>()?;
    for result in &results {
        let (name, difference) = (panel.name, result.difference(&results[0]));
        if result.points() == 0 {
            return Err(io::Error::other(format!("{name}: the result is empty")));
        }
        if difference.series > 0 || difference.points > 0.0 {
            return Err(io::Error::other(format!("{name}: the results differ: {difference:?}")));
        }
    }
    Ok(())
}
