//! Measures the cost of compacting one day with one compactor and with three compactors.
//!
//! Each process has a fixed cost, such as page faults for its buffers and idle polling. The ratios
//! are meaningful only if one compactor needs at least ten CPU seconds.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;
use varve_model::WINDOW_MS;

use crate::clock::{DAY_MS, start_of_yesterday_ms};
use crate::cost::bench::{Bench, maximum};
use crate::cost::figures::{self, Figures};
use crate::cost::nodes::Nodes;
use crate::cost::process::{dir_size, link};
use crate::cost::setup::Setup;
use crate::load::series_set::SeriesSet;

/// The number of partitions of a tenant with ten million series.
const PARTITIONS: u32 = 16;
const JOBS: &str = "varve_compactor_compactions_total";
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(3600);

/// Parameters of the fleet compaction benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series.
    #[arg(long, default_value_t = 150_000)]
    pub series: u32,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process, a request or a compaction job fails.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut report = bench.report("fleet-compaction", "Cost of compaction on several processes");
    report.notes.push(format!(
        "The day models a tenant with ten million series. It has {} series in {PARTITIONS} \
         partitions, and `compactor.max_block_size` is a seventh of its size.",
        params.series
    ));
    figures::compare(bench, report, |kind| {
        let source = ship_day(bench.default_setup(kind, "fleet-day"), params.series)?;
        let day = source.template.bucket_dir().join("anonymous");
        let (setup, mut figures) =
            (bench.default_setup(kind, "fleet-compaction"), Figures::default());
        let alone = compact(&setup, &day, (1, "one compactor"), &mut figures)?[0];
        let shared = compact(&setup, &day, (3, "three compactors"), &mut figures)?;
        figures.add("CPU of one compactor (s)", alone);
        figures.add("Total CPU, three ÷ one", shared.iter().sum::<f64>() / alone);
        figures.add("CPU of the busiest of three ÷ one", maximum(&shared) / alone);
        Ok(figures)
    })
}

/// Ships yesterday, because an older day may also be merged into its week. Returns the stopped
/// cluster, which owns the bucket.
fn ship_day(setup: Setup, series: u32) -> io::Result<Nodes> {
    let setup = setup.with_limits(json!({"partitions": PARTITIONS}));
    let mut nodes = Nodes::start(&setup.with_roles("distributor,ingester"), 1)?;
    let (mut series, day_ms) = (SeriesSet::pods(series, "pod"), start_of_yesterday_ms());
    for start_ms in (day_ms..day_ms + DAY_MS).step_by(WINDOW_MS as usize) {
        nodes.all[0].client().write_window(&mut series, start_ms, 60_000)?;
        nodes.all[0].flush()?;
    }
    nodes.all.clear();
    Ok(nodes)
}

/// Compacts a copy of the tenant directory `day`, and returns the CPU seconds of each compactor.
fn compact(
    setup: &Setup,
    day: &Path,
    (count, name): (usize, &str),
    figures: &mut Figures,
) -> io::Result<Vec<f64>> {
    let size = dir_size(&day.join("blocks"));
    let compactor = json!({"interval": "2s", "compaction_delay": "1s", "max_block_size": format!("{}B", size / 7)});
    let setup = setup.clone().with(json!({"compactor": compactor})).with_roles("compactor");
    let (nodes, copy) = (Nodes::start(&setup, count)?, setup.dir.join("copy"));
    link(day, &copy)?;
    // The tenant appears only now, so that all compactors know each other.
    let before = nodes.cpu();
    std::fs::rename(copy, setup.bucket_dir().join("anonymous"))?;
    let after = cpu_after_last_job(&nodes)?;
    if nodes.metric(&format!("{JOBS}{{outcome=\"failed\"}}"))? > 0.0 {
        return Err(io::Error::other("a compaction job failed"));
    }
    for (figure, metric, divisor) in [
        (
            "Bytes fetched per source byte",
            "varve_bucket_bytes_total{operation=\"get_range\"}",
            size,
        ),
        ("Bytes written per source byte", "varve_compactor_written_bytes_total", size),
        ("Jobs", JOBS, 1),
        ("Jobs lost to a conflict", &format!("{JOBS}{{outcome=\"conflict\"}}"), 1),
    ] {
        figures.add(format!("{figure}, {name}"), nodes.metric(metric)? / divisor as f64);
    }
    Ok(after.iter().zip(before).map(|(after, before)| after - before).collect())
}

/// Returns the CPU seconds of each node at the end of the last job. The work is done when every node
/// has completed a whole run since that job.
fn cpu_after_last_job(nodes: &Nodes) -> io::Result<Vec<f64>> {
    let (started, mut jobs, mut cpu, mut runs_then) = (Instant::now(), 0.0, Vec::new(), Vec::new());
    while started.elapsed() < COMPACTION_TIMEOUT {
        std::thread::sleep(Duration::from_secs(1));
        let runs = nodes.all.iter().map(|node| node.metric("varve_compactor_tenant_runs_total"));
        let (runs, latest) = (runs.collect::<io::Result<Vec<f64>>>()?, nodes.metric(JOBS)?);
        if latest > jobs {
            (jobs, cpu, runs_then) = (latest, nodes.cpu(), runs);
        } else if jobs > 0.0 && runs.iter().zip(&runs_then).all(|(now, then)| *now >= then + 2.0) {
            return Ok(cpu);
        }
    }
    Err(io::Error::other(format!("compaction did not finish within {COMPACTION_TIMEOUT:?}")))
}
