//! Measures the cost of shipping and monitoring many small tenants.

use std::io;
use std::time::Instant;

use super::bench::{Bench, median};
use super::figures::{self, Figures};
use super::nodes::Nodes;
use crate::clock::{HOUR_MS, now_ms};
use crate::load::series_set::SeriesSet;

/// Maximum median latency of `/metrics`, in seconds.
const METRICS_LATENCY_TARGET: f64 = 1.0;

/// Parameters of the tenants benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of tenants.
    #[arg(long, default_value_t = 200)]
    pub tenants: u32,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a request fails, or if Varve misses a target.
pub fn run(bench: &Bench, Params { tenants }: Params) -> io::Result<()> {
    let mut report = bench.report("tenants", "Cost of many small tenants");
    report.notes.push(format!("Each of {tenants} tenants has 100 series of ten samples."));
    let series = SeriesSet::pods(100, "pod");
    figures::compare(bench, report, |kind| {
        let nodes = Nodes::start(&bench.default_setup(kind, "tenants"), 1)?;
        let (node, start_ms) = (&nodes.all[0], now_ms() / HOUR_MS * HOUR_MS);
        for tenant in 0..tenants {
            let mut client = node.client().tenant(&format!("t{tenant}"));
            (1..=10).try_for_each(|n| client.write(&series.scrape(start_ms + n)).map(drop))?;
        }
        let mut figures = Figures::default();
        let (cpu, seconds) = nodes.cpu_during(|| node.flush())?;
        figures.add("Time to ship all tenants (s)", seconds);
        figures.add("CPU time per shipped tenant (ms)", cpu[0] * 1e3 / f64::from(tenants));
        let scrape = |_| {
            let started = Instant::now();
            node.client().get("/metrics").map(|_| started.elapsed().as_secs_f64())
        };
        let latency = median((0..5).map(scrape).collect::<io::Result<_>>()?);
        figures.add_with_target("Latency of `/metrics` (s)", latency, METRICS_LATENCY_TARGET);
        Ok(figures)
    })
}
