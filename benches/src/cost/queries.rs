//! Measures the cost of dashboard queries.
//!
//! One day of a cluster's samples is loaded once and reused by later runs. The latest hours stay in
//! each server's recent storage, and the rest is in its long-term storage. All servers then run at
//! the same time and receive the [`PANELS`] queries in turn. The first round follows a start with
//! an empty page cache, and the other rounds are warm.

use std::io;
use std::time::{Duration, Instant};

use super::bench::{Bench, log_progress};
use super::dashboards::{PANELS, Panel};
use super::plot;
use super::process;
use super::query_result::{Difference, QueryResult};
use super::server::Server;
use super::setup::{Kind, Setup};
use super::timing::{Timing, geometric_mean};
use crate::clock::now_ms;

/// Scrape interval, in seconds.
const INTERVAL_SECONDS: u64 = 60;

/// Parameters of the dashboard benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series.
    #[arg(long, default_value_t = 100_000)]
    pub series: u32,
    /// Hours of data to load.
    #[arg(long, default_value_t = 24)]
    pub hours: u32,
    /// Number of warm repetitions of each query.
    #[arg(long, default_value_t = 5)]
    pub repetitions: usize,
    /// Query only the panel with this number. 0 queries all panels.
    #[arg(long, default_value_t = 0)]
    pub only: usize,
}

impl Params {
    /// Returns the number of most recent hours that Varve keeps in memory instead of in blocks.
    /// Prometheus' head holds at most the same number of hours.
    fn head_hours(&self) -> u64 {
        u64::from((self.hours / 8).clamp(1, 3))
    }

    fn scrapes(&self) -> u64 {
        u64::from(self.hours) * 3600 / INTERVAL_SECONDS
    }
}

/// A running server and its measurements.
struct MeasuredServer {
    server: Server,
    /// Timings, indexed by panel.
    timings: Vec<Timing>,
    results: Vec<QueryResult>,
    rss: u64,
}

/// Loads the data if necessary, queries all panels, and writes the report.
///
/// # Errors
/// Fails if a server fails, a result is empty, or Varve's results differ from Prometheus' results.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let name = format!("queries-{}-{}", params.series, params.hours);
    let end_ms = bench.end_of_data(&name, now_ms() / 60_000 * 60_000)?;
    let setup = |kind: Kind| Setup { caches: false, ..bench.setup(kind, &name) };
    let mut loads = Vec::new();
    for kind in bench.rotated_servers(0) {
        loads.push(load(bench, params, setup(kind), end_ms)?);
    }
    let mut all = Vec::new();
    for kind in bench.rotated_servers(0) {
        let setup = setup(kind);
        process::evict(&setup.dir)?;
        let server = Server::open(setup)?;
        server.wait_idle(Duration::from_secs(120));
        server.process.reset_peak_memory();
        let rss = process::memory(server.process.pid(), "VmRSS").unwrap_or(0);
        let timings = vec![Timing::default(); PANELS.len()];
        all.push(MeasuredServer {
            server,
            timings,
            results: vec![QueryResult::default(); PANELS.len()],
            rss,
        });
    }
    let is_selected = |i: &usize| params.only == 0 || params.only == i + 1;
    let panels: Vec<usize> = (0..PANELS.len()).filter(is_selected).collect();
    for round in 0..=params.repetitions {
        for (position, i) in panels.iter().enumerate() {
            let path = PANELS[*i].path(end_ms, params.hours);
            for k in 0..all.len() {
                let index = (k + position + round) % all.len();
                run_query(&mut all[index], *i, &path, round == 0)?;
            }
        }
        log_progress(&format!("round {round}: {}", summary(&all, &panels).join(" | ")));
    }
    for i in &panels {
        compare(&all, *i, params.hours >= 24)?;
    }
    write_report(bench, params, &all, &panels, &loads)
}

/// Loads the data into a server, unless an earlier run already did. Returns a description of the
/// loading cost.
fn load(bench: &Bench, params: Params, setup: Setup, end_ms: i64) -> io::Result<String> {
    let marker = setup.dir.with_extension("loaded");
    if let Ok(text) = std::fs::read_to_string(&marker) {
        return Ok(text);
    }
    let kind = setup.kind;
    let server = Server::start(setup)?;
    let start = end_ms - (params.scrapes() * INTERVAL_SECONDS * 1000) as i64;
    let started = Instant::now();
    let send_scrapes = |scrapes: u64, skip: u64| -> io::Result<f64> {
        let flags = [
            ("--series", u64::from(params.series)),
            ("--scrapes", scrapes),
            ("--skip", skip),
            ("--interval", INTERVAL_SECONDS),
            ("--start", start as u64),
        ];
        let flags: Vec<String> =
            flags.iter().flat_map(|(flag, n)| [(*flag).to_owned(), n.to_string()]).collect();
        let load = Bench::wait_for_load(bench.start_load(&server.write_url(), &flags)?)?;
        Ok(load.number("acknowledged"))
    };
    let older = params.scrapes() - params.head_hours() * 3600 / INTERVAL_SECONDS;
    let mut samples = send_scrapes(older, 0)?;
    if kind.is_varve() {
        server.flush()?;
    }
    samples += send_scrapes(params.scrapes(), older)?;
    if kind == Kind::Victoria {
        server.flush()?;
    }
    // Wait for background work to start. Prometheus checks whether to compact its head once a
    // minute, and Varve writes its in-memory samples to local files within ten seconds.
    let wait_seconds = if kind == Kind::Prometheus { 90 } else { 15 };
    std::thread::sleep(Duration::from_secs(wait_seconds));
    server.wait_idle(Duration::from_secs(900));
    let text = format!(
        "{}: {:.1} M samples in {:.0} s, {:.0} CPU s",
        kind.name(),
        samples / 1e6,
        started.elapsed().as_secs_f64(),
        server.process.cpu().as_secs_f64()
    );
    log_progress(&text);
    server.stop()?;
    std::fs::write(marker, &text)?;
    Ok(text)
}

fn run_query(
    measured: &mut MeasuredServer,
    panel: usize,
    path: &str,
    cold: bool,
) -> io::Result<()> {
    let body = measured.timings[panel].measure(&measured.server, path)?;
    measured.server.process.check_running()?;
    if cold {
        measured.results[panel] = QueryResult::parse(&body)?;
    }
    Ok(())
}

/// Checks that Varve's result for a panel matches the results of the baseline and Prometheus. If
/// `full_day` is set, also checks that no result is empty.
fn compare(all: &[MeasuredServer], panel: usize, full_day: bool) -> io::Result<()> {
    let expr = PANELS[panel].expr;
    let fail =
        |problem: String| Err(io::Error::other(format!("panel {}: {expr}: {problem}", panel + 1)));
    for measured in all {
        if measured.results[panel].series() == 0 && full_day {
            return fail(format!("{} returned no series", measured.server.setup.kind.name()));
        }
    }
    for peer in [Kind::Baseline, Kind::Prometheus] {
        if let Some(d) = difference(all, peer, panel).filter(|d| d.series > 0 || d.median > 0.01) {
            return fail(format!("result differs from {}: {d:?}", peer.name()));
        }
    }
    Ok(())
}

/// Returns the difference between the results of Varve and another server for one panel.
fn difference(all: &[MeasuredServer], from: Kind, panel: usize) -> Option<Difference> {
    let result_of =
        |kind| all.iter().find(|a| a.server.setup.kind == kind).map(|a| &a.results[panel]);
    Some(result_of(Kind::Varve)?.difference(result_of(from)?))
}

impl MeasuredServer {
    fn cold(&self, panels: &[usize]) -> f64 {
        geometric_mean(panels.iter().map(|i| self.timings[*i].cold()))
    }

    fn warm(&self, panels: &[usize]) -> f64 {
        geometric_mean(panels.iter().map(|i| self.timings[*i].warm()))
    }

    /// Returns the server's CPU seconds for one warm run of all panels.
    fn cpu(&self, panels: &[usize]) -> f64 {
        panels.iter().map(|i| self.timings[*i].cpu()).sum()
    }

    fn peak(&self) -> f64 {
        process::memory(self.server.process.pid(), "VmHWM").unwrap_or(0) as f64 / 1e6
    }
}

fn summary(all: &[MeasuredServer], panels: &[usize]) -> Vec<String> {
    let describe = |a: &MeasuredServer| {
        format!(
            "{}: cold {:.1} ms, warm {:.1} ms, CPU {:.2} s, peak {:.0} MB",
            a.server.setup.kind.name(),
            1e3 * a.cold(panels),
            1e3 * a.warm(panels),
            a.cpu(panels),
            a.peak()
        )
    };
    all.iter().map(describe).collect()
}

fn write_report(
    bench: &Bench,
    params: Params,
    all: &[MeasuredServer],
    panels: &[usize],
    loads: &[String],
) -> io::Result<()> {
    let mut report = bench.report("cost-queries", "Dashboard query cost");
    report.notes = notes(params, all, panels, loads);
    report.header = vec!["Panel".to_owned(), "Range / step".to_owned()];
    for measured in all {
        let name = measured.server.setup.kind.name();
        report.header.extend(
            ["cold (ms)", "warm (ms)", "CPU (ms)"].map(|column| format!("{name} {column}")),
        );
    }
    report.header.extend(["Series", "Points"].map(str::to_owned));
    let ms = |seconds: f64| format!("{:.1}", 1e3 * seconds);
    for i in panels {
        let panel: &Panel = &PANELS[*i];
        let expr = panel.expr.replace('|', "\\|");
        let mut row = vec![format!("{}. `{expr}`", i + 1), panel.window()];
        for measured in all {
            let timing = &measured.timings[*i];
            row.extend([ms(timing.cold()), ms(timing.warm()), ms(timing.cpu())]);
        }
        let result = &all[0].results[*i];
        row.extend([result.series().to_string(), result.points().to_string()]);
        report.rows.push(row);
    }
    let mut row = vec!["**Geometric mean (CPU: total)**".to_owned(), String::new()];
    for measured in all {
        row.extend([
            ms(measured.cold(panels)),
            ms(measured.warm(panels)),
            ms(measured.cpu(panels)),
        ]);
    }
    row.extend([String::new(), String::new()]);
    report.rows.push(row);
    let names: Vec<String> = all.iter().map(|a| a.server.setup.kind.name().to_owned()).collect();
    let group = |name: &str, value: &dyn Fn(&MeasuredServer) -> f64| -> plot::Group {
        (name.to_owned(), all.iter().map(|a| Some(value(a))).collect())
    };
    let groups = [
        group("Cold (ms)", &|a| 1e3 * a.cold(panels)),
        group("Warm (ms)", &|a| 1e3 * a.warm(panels)),
        group("CPU per panel (ms)", &|a| 1e3 * a.cpu(panels) / panels.len() as f64),
        group("Peak RSS (MB / 10)", &MeasuredServer::peak),
    ];
    let [cold, warm, cpu, (name, peaks)] = groups;
    let tenth = peaks.into_iter().map(|p| p.map(|p| p / 10.0)).collect();
    let bars = plot::bars(
        "40 panels: latency (geometric mean), CPU time and memory",
        &names,
        &[cold, warm, cpu, (name, tenth)],
    );
    report.plots = vec![("cost-queries.svg".to_owned(), bars)];
    log_progress(&report.notes.join("\n"));
    report.write(&bench.results)
}

fn notes(
    params: Params,
    all: &[MeasuredServer],
    panels: &[usize],
    loads: &[String],
) -> Vec<String> {
    let mut notes = vec![format!(
        "The data is {} Kubernetes-like series (11 labels), covering {} h at {INTERVAL_SECONDS} s. Varve \
         keeps the latest {} h in its head, and Prometheus keeps the samples that it has not \
         compacted yet. The rest is in blocks (merged parts in VictoriaMetrics). Results caches \
         are disabled. All servers run at the same time and receive each query in turn. Cold is \
         the first run after a start with the server's files evicted from the page cache. Warm \
         is the median of {} repetitions. CPU is the server's time per warm repetition.",
        params.series,
        params.hours,
        params.head_hours(),
        params.repetitions
    )];
    notes.push(format!("Cost of loading the data: {}.", loads.join("; ")));
    let ours = all.iter().find(|a| a.server.setup.kind == Kind::Varve);
    for measured in all {
        let name = measured.server.setup.kind.name();
        let mut text = format!(
            "{name}: RSS {:.0} MB before the first query, peak {:.0} MB",
            measured.rss as f64 / 1e6,
            measured.peak()
        );
        if let Some(ours) = ours.filter(|ours| ours.server.setup.kind != measured.server.setup.kind)
        {
            let worst = |d: &dyn Fn(Difference) -> f64| -> f64 {
                let for_panel = |i: &usize| d(ours.results[*i].difference(&measured.results[*i]));
                panels.iter().map(for_panel).fold(0.0, f64::max)
            };
            text.push_str(&format!(
                ". Varve has {:.2}× its cold latency, {:.2}× its warm latency, {:.2}× its CPU \
                 time and {:.2}× its peak memory. Per panel, at most {:.2}% of the points differ \
                 by more than 1e-9. (Prometheus 2 includes a sample at the left boundary of a \
                 range and Prometheus 3 does not. VictoriaMetrics does not extrapolate.) The \
                 median relative difference per panel is at most {:.1e}",
                ours.cold(panels) / measured.cold(panels),
                ours.warm(panels) / measured.warm(panels),
                ours.cpu(panels) / measured.cpu(panels),
                ours.peak() / measured.peak(),
                100.0 * worst(&|d| d.points),
                worst(&|d| d.median),
            ));
        }
        notes.push(format!("{text}."));
    }
    notes
}
