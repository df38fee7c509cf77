//! Measures whether nodes hold a number of series within a memory limit, and the CPU time they need.
//!
//! A run sends paced scrapes with churn, while a client refreshes a dashboard and rules are evaluated.
//! It ships and compacts during the load. It then kills one node, and counts the stored samples.

mod scenario;

use std::io;
use std::sync::Arc;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use serde_json::json;
use varve_testkit::Container;

pub use self::scenario::Scenario;
use self::scenario::{MINUTE_MS, Workload};
use super::bench::{Bench, LoadSummary, log_progress, maximum};
use super::client::join;
use super::dashboards::PANELS;
use super::figures::{self, Figures};
use super::fleet::series::query;
use super::nodes::Nodes;
use super::server::Server;
use super::setup::{Kind, Setup};
use crate::clock::now_ms;
use crate::load::kube::POD_SERIES;
use crate::load::series_set::SeriesSet;

/// Number of panels of the dashboard, which shows the last hour of the whole cluster.
const DASHBOARD_PANELS: usize = 4;
/// Minimum real time between two refreshes of the dashboard.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Varve's default `ingester.seal_interval` and `ingester.shipped_retention`, in minutes.
const TIMER_MINUTES: (u32, u32) = (10, 5);
const RULES: &str = "
groups:
  - name: capacity
    rules:
      - {record: 'namespace:cpu:rate5m', expr: 'sum by (namespace) (rate(container_cpu_usage_seconds_total[5m]))'}
      - {record: 'namespace:memory:sum', expr: 'sum by (namespace) (container_memory_working_set_bytes)'}
      - {alert: TargetDown, expr: 'up == 0', for: 5m}
";

/// Parameters of the capacity benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// The workload.
    #[arg(value_enum)]
    pub scenario: Scenario,
    /// Number of active series, instead of the number of the scenario.
    #[arg(long)]
    pub series: Option<u32>,
}

/// Measures each build, and VictoriaMetrics in the scenarios with one node. Writes the report.
///
/// # Errors
/// Fails if a cgroup cannot be created, a node is killed, or shipping or compaction fails. Also fails
/// after writing the report if Varve has refused a sample, failed a panel or stored wrong samples.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut workload = params.scenario.workload();
    workload.series = params.series.unwrap_or(workload.series);
    let Workload { name, nodes, memory_mib, series, churn, minutes, speed, .. } = workload;
    let bench = &bench.only(|kind| kind.is_varve() || (kind == Kind::Victoria && nodes == 1));
    let mut report = bench.report(&format!("capacity-{name}"), "Capacity within a memory limit");
    report.notes.push(format!(
        "{nodes} node(s) with {memory_mib} MiB each receive {minutes} scrapes of {series} series at \
         60 s from {}, at {speed} times real time. {:.0}% of the pods are replaced per hour. Settings \
         are the defaults, except that the storage timers follow the speed. All samples are shipped \
         at the minutes {:?}, and the last shipment is followed by a compaction. Only \
         Varve evaluates rules, ships and syncs a WAL.",
        if workload.is_ha_pair { "an HA pair" } else { "one sender" },
        churn * 100.0,
        workload.shipments,
    ));
    figures::compare(bench, report, |kind| measure(bench, kind, &workload))
}

fn measure(bench: &Bench, kind: Kind, workload: &Workload) -> io::Result<Figures> {
    let (mut nodes, mut figures) = (start_nodes(bench, kind, workload)?, Figures::default());
    let length_ms = i64::from(workload.minutes) * MINUTE_MS;
    // Samples that are sent faster than real time must not be in the future.
    let start_ms = now_ms() - length_ms + length_ms / i64::from(workload.speed);
    let (cpu_before, started) = (nodes.cpu().iter().sum::<f64>(), Instant::now());
    let load = bench.start_load(&nodes.all[0].write_url(), &workload.load_flags(start_ms))?;
    let (load, storage, steady_cpu, panels) = scope(|threads| {
        let (server, load) = (&nodes.all[0], threads.spawn(|| LoadSummary::wait_for(load)));
        let storage = threads.spawn(|| {
            if kind.is_varve() {
                ship_and_compact(server, workload, started)?;
            }
            let lost = nodes.all.last().filter(|_| workload.loses_node);
            io::Result::Ok(lost.map(|node| lose_node(node, started)))
        });
        let steady_cpu = threads.spawn(|| cpu_of_steady_minute(&nodes, workload, started));
        let mut panels = Vec::new();
        sleep(workload.real_time(2));
        while !load.is_finished() {
            let elapsed_ms = (started.elapsed() * workload.speed).as_millis() as i64;
            panels.extend(refresh_dashboard(server, start_ms + elapsed_ms.min(length_ms)));
            let next = Instant::now() + REFRESH_INTERVAL;
            while !load.is_finished() && Instant::now() < next {
                sleep(Duration::from_millis(100));
            }
        }
        (join(load), join(storage), join(steady_cpu), panels)
    });
    let cpu = nodes.cpu().iter().sum::<f64>() - cpu_before;
    nodes.all.truncate(workload.nodes - usize::from(workload.loses_node));
    nodes.all.iter_mut().try_for_each(|node| node.process.check_running())?;
    let (lost_at, load, seconds) = (storage?, load?, started.elapsed().as_secs_f64());

    let millions = f64::from(workload.series) * f64::from(workload.minutes) / 1e6;
    let per_node = |name| nodes.metric(name).map(|sum| sum / nodes.all.len() as f64 / seconds);
    let peaks: Vec<f64> = nodes.all.iter().map(|node| node.process.peak_megabytes()).collect();
    let failed_panels = panels.iter().filter(|seconds| seconds.is_nan()).count();
    figures.add_with_target("Samples in refused requests", load.number("refused"), 0.0);
    figures.add_with_target("Failed panels", failed_panels as f64, 0.0);
    figures.add("Slowest panel (s)", maximum(&panels));
    figures.add("Peak RSS of a node (MB)", maximum(&peaks));
    figures.add("CPU of all nodes per million scraped samples (s)", cpu / millions);
    figures.add(
        "The same in the minute before the first shipment or the end (s)",
        steady_cpu * f64::from(workload.minutes) / millions,
    );
    figures.add("Write p99 (s)", load.number("request_seconds_p99"));
    figures.add("Slowest write (s)", load.number("request_seconds_max"));
    figures.add("Log entries per second and node", per_node("varve_wal_entries_total")?);
    figures.add("Syncs per second and node", per_node("varve_wal_syncs_total")?);
    if let Some(lost_at) = lost_at {
        figures.add("Duration of the load after the loss of a node (s)", seconds - lost_at);
    }
    measure_restart(&mut nodes.all[0], workload, start_ms + length_ms, &mut figures)?;
    Ok(figures)
}

fn start_nodes(bench: &Bench, kind: Kind, workload: &Workload) -> io::Result<Nodes> {
    let rules = bench.temp.join("capacity-rules.yml");
    std::fs::create_dir_all(&bench.temp).and_then(|()| std::fs::write(&rules, RULES))?;
    let mut template =
        bench.default_setup(kind, "capacity").with(json!({"ruler": {"rule_files": [rules]}}));
    if workload.speed > 1 {
        let (seal, retention) = TIMER_MINUTES;
        let retention = format!("{}s", workload.real_time(retention).as_secs());
        template = template.with_seal_interval(workload.real_time(seal).as_secs());
        template = template
            .with(json!({"ingester": {"cut_delay": "720h", "shipped_retention": retention}}));
    }
    let mut nodes = Nodes::new(&template)?;
    for number in 0..workload.nodes {
        let container = Container::new(&format!("bench-{number}"), workload.memory_mib)
            .ok_or_else(|| io::Error::other("failed to create a memory cgroup: run as root"))?;
        nodes.add(|setup| Ok(Setup { container: Some(Arc::new(container)), ..setup }))?;
    }
    if kind.is_varve() {
        nodes.wait_for_convergence(0)?;
    }
    Ok(nodes)
}

/// Returns the CPU seconds of all nodes in the last minute before the first shipment or the end.
fn cpu_of_steady_minute(nodes: &Nodes, workload: &Workload, started: Instant) -> f64 {
    let end = workload.shipments.first().copied().unwrap_or(workload.minutes);
    let [before, after] = [end - 1, end].map(|minute| {
        sleep(workload.real_time(minute).saturating_sub(started.elapsed()));
        nodes.cpu().iter().sum::<f64>()
    });
    after - before
}

fn ship_and_compact(server: &Server, workload: &Workload, started: Instant) -> io::Result<()> {
    for minute in workload.shipments {
        sleep(workload.real_time(*minute).saturating_sub(started.elapsed()));
        // In release 0.2.0, the request fails if a leader changes.
        server.flush().or_else(|_| server.flush()).or_else(|_| server.flush())?;
    }
    match workload.shipments {
        [] => Ok(()),
        _ => server.post("/api/v1/admin/compact?force=true").map(drop),
    }
}

/// Kills `node`, and returns the seconds since `started`.
fn lose_node(node: &Server, started: Instant) -> f64 {
    node.process.send_signal("KILL");
    started.elapsed().as_secs_f64()
}

/// Returns the latency of each panel in seconds, or NaN if the panel has failed.
fn refresh_dashboard(server: &Server, end_ms: i64) -> Vec<f64> {
    let mut client = server.client();
    let latency = |path: String| {
        let started = Instant::now();
        let response = client.get(&path).inspect_err(|error| log_progress(&error.to_string()));
        response.map_or(f64::NAN, |_| started.elapsed().as_secs_f64())
    };
    PANELS[..DASHBOARD_PANELS].iter().map(|panel| panel.path(end_ms, 1)).map(latency).collect()
}

/// Kills `server`, and measures the time until it has accepted a write and has counted the samples of
/// `up`, which has one sample per pod and scrape.
fn measure_restart(
    server: &mut Server,
    workload: &Workload,
    end_ms: i64,
    figures: &mut Figures,
) -> io::Result<()> {
    let started = Instant::now();
    server.restart()?;
    // A node without memory for new series refuses the write, which the report shows as a dash.
    let written = server.client().write(&SeriesSet::pods(50, "after-restart").scrape(end_ms));
    // Both servers of an HA pair can store the first scrape, before the interval is known. A takeover
    // can also move a sample across the start of the range.
    let (scrapes, margin, tolerance) = match workload.is_ha_pair {
        true => (workload.minutes - 2, 0, 1.0),
        false => (workload.minutes, 1, 0.0),
    };
    let count = format!("sum(count_over_time(up[{}m]))", scrapes + 2 * margin);
    let (stored, _) = query(server, &count, end_ms + i64::from(margin) * MINUTE_MS);
    let seconds = written.map_or(f64::NAN, |_| started.elapsed().as_secs_f64());
    figures.add("Restart: time until a write and a query succeed (s)", seconds);
    figures.add("Restart: peak RSS (MB)", server.process.peak_megabytes());
    let scraped = workload.series.div_ceil(POD_SERIES as u32) * scrapes;
    let error_percent = (stored / f64::from(scraped) - 1.0) * 100.0;
    figures.add_with_target("Missing or extra samples of `up` (%)", error_percent.abs(), tolerance);
    Ok(())
}
