//! Measures how sharding distributes the CPU time and bounds the memory of large aggregations.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use varve_model::WINDOW_MS;

use crate::clock::{DAY_MS, now_ms, start_of_yesterday_ms};
use crate::cost::bench::{Bench, maximum};
use crate::cost::dashboards::range_path;
use crate::cost::figures::{self, Figures};
use crate::cost::nodes::Nodes;
use crate::cost::query_result::QueryResult;
use crate::cost::server::Server;
use crate::cost::setup::Setup;
use crate::load::series_set::SeriesSet;

const QUERY: &str = "sum by (cluster) (rate(container_cpu_usage_seconds_total[5m]))";
const CLUSTERS: u32 = 40;
/// Maximum share of the CPU time that the busiest of four processes may use.
const BUSIEST_SHARE_TARGET: f64 = 0.35;
/// Maximum CPU time of four processes, relative to one process.
const OVERHEAD_TARGET: f64 = 1.3;

/// Parameters of the fleet query benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series in the two-hour query.
    #[arg(long, default_value_t = 100_000)]
    pub series: u32,
    /// Number of the tenant's partitions in the two-hour query.
    #[arg(long, default_value_t = 8)]
    pub partitions: u32,
    /// Number of repetitions of the two-hour query.
    #[arg(long, default_value_t = 7)]
    pub repetitions: usize,
    /// Number of series in the long query.
    #[arg(long, default_value_t = 20_000)]
    pub long_series: u32,
    /// Length of the long query, in days.
    #[arg(long, default_value_t = 7)]
    pub days: u32,
}

/// A range query that every cluster must respond to with the same result.
struct CheckedQuery {
    start_ms: i64,
    end_ms: i64,
    step: u32,
    expected: Option<QueryResult>,
}

impl CheckedQuery {
    fn run(&mut self, server: &Server) -> io::Result<()> {
        let path = range_path(QUERY, self.start_ms, self.end_ms, self.step);
        let body = server.client().uncached().get(&format!("{path}&max_source_resolution=0s"))?;
        let result = QueryResult::parse(&body)?;
        let difference = result.difference(self.expected.get_or_insert_with(|| result.clone()));
        match result.series() == CLUSTERS as usize && difference.points == 0.0 {
            true => Ok(()),
            false => {
                Err(io::Error::other(format!("{path} returned a wrong result: {difference:?}")))
            }
        }
    }
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a request fails, if results differ, or if Varve misses a target.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut report = bench.report("fleet-queries", "CPU time and memory of sharded queries");
    report.notes.push(format!(
        "`{QUERY}` reads raw samples. It covers two hours of {} series on one and on four \
         processes, and {} days of {} series on one process.",
        params.series, params.days, params.long_series
    ));
    let query = |end_ms: i64, length_ms: i64, step| CheckedQuery {
        start_ms: end_ms - length_ms,
        end_ms,
        step,
        expected: None,
    };
    let mut short = query(now_ms() / WINDOW_MS * WINDOW_MS, WINDOW_MS, 30);
    let mut long = query(start_of_yesterday_ms(), i64::from(params.days) * DAY_MS, 600);
    figures::compare(bench, report, |kind| {
        // Ship and compact only on request, so that no background work disturbs a measurement.
        let quiet =
            json!({"ingester": {"cut_delay": "100000h"}, "compactor": {"interval": "100h"}});
        let setup = bench.default_setup(kind, "fleet-queries").with(quiet);
        let mut figures = Figures::default();
        distribution(&setup, params, &mut short, &mut figures)?;
        memory(setup, params, &mut long, &mut figures)?;
        Ok(figures)
    })
}

fn distribution(
    setup: &Setup,
    params: Params,
    query: &mut CheckedQuery,
    figures: &mut Figures,
) -> io::Result<()> {
    let setup = setup.clone().with_limits(json!({"partitions": params.partitions}));
    let total = |cpu: &[f64]| cpu.iter().sum::<f64>();
    let mut measure = |count: usize| -> io::Result<Vec<f64>> {
        let nodes = Nodes::start(&setup, count)?;
        nodes.all[0].client().write_window(&mut series(params.series), query.start_ms, 30_000)?;
        query.run(&nodes.all[0])?;
        // A new leader passes its leadership to the preferred leader after ten seconds.
        sleep(Duration::from_secs(13));
        let run = |_| nodes.cpu_during(|| query.run(&nodes.all[0])).map(|(cpu, _)| cpu);
        let runs = (0..params.repetitions).map(run).collect::<io::Result<Vec<_>>>()?;
        // The run with the least CPU time was disturbed least by seals and other processes.
        Ok(runs.into_iter().min_by(|a, b| total(a).total_cmp(&total(b))).unwrap_or_default())
    };
    let (one, four) = (measure(1)?, measure(4)?);
    figures.add("Two hours: CPU of one process (s)", total(&one));
    figures.add("Two hours: CPU of four processes (s)", total(&four));
    let (share, overhead) = (maximum(&four) / total(&four), total(&four) / total(&one));
    figures.add_with_target("Two hours: share of the busiest process", share, BUSIEST_SHARE_TARGET);
    figures.add_with_target("Two hours: CPU of four ÷ one", overhead, OVERHEAD_TARGET);
    Ok(())
}

fn memory(
    setup: Setup,
    params: Params,
    query: &mut CheckedQuery,
    figures: &mut Figures,
) -> io::Result<()> {
    let limits = json!({"querier": {"timeout": "10m", "reads": {"max_memory_per_query": "2GiB"}}});
    let (mut nodes, mut series) =
        (Nodes::start(&setup.with(limits), 1)?, series(params.long_series));
    for start_ms in (query.start_ms..query.end_ms).step_by(WINDOW_MS as usize) {
        nodes.all[0].client().write_window(&mut series, start_ms, 60_000)?;
        if (start_ms + WINDOW_MS) % DAY_MS == 0 {
            nodes.all[0].flush()?;
        }
    }
    nodes.all[0].post("/api/v1/admin/compact")?;
    // The restart resets the peak RSS.
    nodes.all[0].restart()?;
    let node = &nodes.all[0];
    let peak = nodes.query_megabytes_during(|| query.run(node))?;
    // Measure the CPU time in a second run, because polling the metrics also costs CPU time.
    let (cpu, seconds) = nodes.cpu_during(|| query.run(node))?;
    figures.add("Long query: peak query memory (MB)", peak);
    figures.add("Long query: peak RSS (MB)", node.process.peak_megabytes());
    figures.add("Long query: CPU (s)", cpu[0]);
    figures.add("Long query: latency (s)", seconds);
    Ok(())
}

/// Returns series of one metric with labels like the labels of cAdvisor.
fn series(count: u32) -> SeriesSet {
    SeriesSet::new(count, |n| {
        [
            ("__name__", "container_cpu_usage_seconds_total".to_owned()),
            ("cluster", format!("cluster-{}", n % CLUSTERS)),
            ("container", format!("container-{}", n % 7)),
            (
                "id",
                format!("/kubepods/burstable/pod{:016x}/{n:032x}", u64::from(n) * 2_654_435_761),
            ),
            ("instance", format!("10.0.{}.{}:10250", n / 100 % 256, n / 25_600)),
            ("job", "kubelet".to_owned()),
            ("namespace", format!("namespace-{}", n % 53)),
            ("pod", format!("workload-{}-{n:05x}", n / 30)),
        ]
    })
}
