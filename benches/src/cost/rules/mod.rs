//! Measures the cost of evaluating 10,000 rules.
//!
//! Varve and Prometheus receive the same samples and load the same rule file from the same path, so
//! both evaluate each group at the same times. They run concurrently, so other load on the machine
//! affects both equally.

mod groups;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_model::date::parse_rfc3339;

use self::groups::EVALUATED;
use super::bench::{Bench, log_progress, median};
use super::dashboards::instant;
use super::machine;
use super::query_result::QueryResult;
use super::server::Server;
use super::setup::Kind;
use crate::clock::now_ms;

/// Evaluation interval of each group.
const EVALUATION_INTERVAL_MS: i64 = 60_000;
/// The `query_offset` of each group.
const QUERY_OFFSET_MS: i64 = 60_000;
/// Minutes of samples that are loaded before the first evaluation.
const HISTORY_MINUTES: i64 = 35;
/// Interval between polls of the rules API.
const POLL_INTERVAL: Duration = Duration::from_secs(20);

/// Parameters of the rules benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series.
    #[arg(long, default_value_t = 100_000)]
    pub series: u32,
    /// Duration of the measurement with rules, in minutes.
    #[arg(long, default_value_t = 5)]
    pub minutes: u64,
    /// Duration of the baseline without rules, in minutes. The baseline measures the cost of
    /// writes.
    #[arg(long, default_value_t = 2)]
    pub idle: u64,
}

/// A running server and its measurements.
struct MeasuredServer {
    server: Server,
    /// CPU seconds per minute while the server only receives writes. `total_cpu` is the same
    /// measurement while the server also evaluates rules.
    write_cpu: f64,
    total_cpu: f64,
    /// The duration of each evaluation in milliseconds, by group name and by start time in Unix
    /// milliseconds.
    evaluations: BTreeMap<String, BTreeMap<i64, f64>>,
}

/// Runs the benchmark and writes the report.
///
/// # Errors
/// Fails if a server or a request fails.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    std::fs::create_dir_all(&bench.temp)?;
    let file = bench.temp.join("rules.yml");
    std::fs::write(&file, "groups: []\n")?;
    let start = |kind: &Kind| {
        let ruler = json!({"ruler": {"rule_files": [file]}});
        let mut setup = bench.setup(*kind, "rules").with_seal_interval(600).with(ruler);
        if *kind == Kind::Prometheus {
            setup.prometheus_config = format!("rule_files: [{}]", file.display());
            setup.flags.push("--web.enable-lifecycle".to_owned());
        }
        let server = Server::start(setup)?;
        Ok(MeasuredServer { server, write_cpu: 0.0, total_cpu: 0.0, evaluations: BTreeMap::new() })
    };
    let mut all = bench.servers.iter().map(start).collect::<io::Result<Vec<MeasuredServer>>>()?;

    // Past samples are sent immediately, and the rest in real time.
    let first = now_ms() - HISTORY_MINUTES * 60_000;
    let scrapes = 4 * (HISTORY_MINUTES as u64 + params.idle + params.minutes + 20);
    let flags = [
        format!("--series={}", params.series),
        format!("--start={first}"),
        format!("--scrapes={scrapes}"),
        "--speed=1".to_owned(),
    ];
    let loads = all.iter().map(|measured| bench.start_load(&measured.server.write_url(), &flags));
    let mut loads = loads.collect::<io::Result<Vec<_>>>()?;
    let outcome = measure(&mut all, params, &file);
    for load in &mut loads {
        load.kill()?;
        load.wait()?;
    }
    let (others, recorded) = outcome?;
    write_report(bench, params, &all, others, &recorded)?;
    drop(all);
    std::fs::remove_file(&file)
}

/// Measures all servers concurrently. Returns the machine's background load, in CPU seconds per
/// minute. Also returns each server's recorded series at one timestamp.
fn measure(
    all: &mut [MeasuredServer],
    params: Params,
    file: &Path,
) -> io::Result<(f64, Vec<QueryResult>)> {
    let newest = instant("min(timestamp(up))");
    for measured in &mut *all {
        while query_value(&measured.server, &newest.path(now_ms(), 0))? * 1e3
            < (now_ms() - 30_000) as f64
        {
            measured.server.process.check_running()?;
            std::thread::sleep(Duration::from_secs(1));
        }
    }
    log_progress("all servers have received the past samples");
    let cpu_seconds = |all: &[MeasuredServer]| -> Vec<f64> {
        all.iter().map(|measured| measured.server.process.cpu().as_secs_f64()).collect()
    };
    let before = cpu_seconds(all);
    std::thread::sleep(Duration::from_secs(60 * params.idle));
    let now = cpu_seconds(all);
    for ((measured, before), now) in all.iter_mut().zip(before).zip(now) {
        measured.write_cpu = (now - before) / params.idle.max(1) as f64;
    }
    std::fs::write(file, groups::file())?;
    for measured in all.iter().filter(|measured| measured.server.setup.kind == Kind::Prometheus) {
        measured.server.post("/-/reload")?;
    }
    log_progress("rule file written");
    // Skip the first evaluations, which are dominated by series creation.
    std::thread::sleep(Duration::from_secs(150));

    let (before, system_cpu_before, started) =
        (cpu_seconds(all), machine::total_cpu_time(), Instant::now());
    let from = now_ms();
    while started.elapsed() < Duration::from_secs(60 * params.minutes) {
        std::thread::sleep(POLL_INTERVAL);
        for measured in &mut *all {
            measured.server.process.check_running()?;
            measured.poll_evaluations(from)?;
        }
    }
    let minutes = started.elapsed().as_secs_f64() / 60.0;
    let mut others = (machine::total_cpu_time() - system_cpu_before).as_secs_f64();
    let now = cpu_seconds(all);
    for ((measured, before), now) in all.iter_mut().zip(before).zip(now) {
        measured.total_cpu = (now - before) / minutes;
        others -= now - before;
    }
    // Query a timestamp that every group has already been evaluated for.
    let results = instant("{__name__=~\".+:.+\"}")
        .path(now_ms() - QUERY_OFFSET_MS - EVALUATION_INTERVAL_MS, 0);
    let read = |measured: &MeasuredServer| QueryResult::parse(&measured.server.get(&results)?.body);
    Ok((others / minutes, all.iter().map(read).collect::<io::Result<_>>()?))
}

impl MeasuredServer {
    /// Records the latest evaluation of each group, unless it started before `from`.
    fn poll_evaluations(&mut self, from: i64) -> io::Result<()> {
        let path = format!("/api/v1/rules?rule_name[]={EVALUATED}");
        let response = self.server.get(&path)?.body;
        let response: Value = serde_json::from_str(&response).map_err(io::Error::other)?;
        for group in response["data"]["groups"].as_array().into_iter().flatten() {
            let name = group["name"].as_str().unwrap_or_default().to_owned();
            let started = group["lastEvaluation"].as_str().and_then(parse_rfc3339);
            let Some(started) = started.filter(|started| *started >= from) else { continue };
            let duration_ms = 1e3 * group["evaluationTime"].as_f64().unwrap_or(0.0);
            self.evaluations.entry(name).or_default().insert(started, duration_ms);
        }
        Ok(())
    }

    /// Returns the lag of each evaluation in seconds, in ascending order. The lag is the time from
    /// the scheduled start of an evaluation to its end.
    fn lags(&self) -> io::Result<Vec<f64>> {
        let path = instant(EVALUATED).path(now_ms(), 0);
        let response = self.server.get(&path)?.body;
        let response: Value = serde_json::from_str(&response).map_err(io::Error::other)?;
        let mut lags = Vec::new();
        for series in response["data"]["result"].as_array().into_iter().flatten() {
            let group = series["metric"]["group"].as_str().unwrap_or_default();
            let value = series["value"][1].as_str().and_then(|value| value.parse::<f64>().ok());
            let slot = (1e3 * value.unwrap_or(0.0)).round() as i64 + QUERY_OFFSET_MS;
            for (started, duration_ms) in self.evaluations.get(group).into_iter().flatten() {
                lags.push(
                    ((started - slot).rem_euclid(EVALUATION_INTERVAL_MS) as f64 + duration_ms)
                        / 1e3,
                );
            }
        }
        lags.sort_unstable_by(f64::total_cmp);
        Ok(lags)
    }
}

/// Returns the numbers of failed and missed evaluations.
pub(super) fn failures(server: &Server) -> io::Result<[f64; 2]> {
    let metrics = server.get("/metrics")?.body;
    let sum = |name: &str| -> f64 {
        let lines = metrics.lines().filter(|line| line.starts_with(name));
        let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values.fold(0.0, |sum, value| sum + value)
    };
    Ok(match server.setup.kind {
        Kind::Varve | Kind::Baseline => [
            "varve_ruler_evaluations_total{outcome=\"failed\"}",
            "varve_ruler_missed_evaluations_total",
        ],
        _ => [
            "prometheus_rule_evaluation_failures_total{",
            "prometheus_rule_group_iterations_missed_total{",
        ],
    }
    .map(sum))
}

/// Returns the value of the first series in the result of an instant query, or 0.
pub(super) fn query_value(server: &Server, path: &str) -> io::Result<f64> {
    let response: Value =
        serde_json::from_str(&server.get(path)?.body).map_err(io::Error::other)?;
    let value = response["data"]["result"][0]["value"][1].as_str();
    Ok(value.and_then(|value| value.parse().ok()).unwrap_or(0.0))
}

fn write_report(
    bench: &Bench,
    params: Params,
    all: &[MeasuredServer],
    others: f64,
    recorded: &[QueryResult],
) -> io::Result<()> {
    let mut report = bench.report("rules", "Cost of 10,000 rules");
    report.notes = vec![format!(
        "10,000 recording and alerting rules in 200 groups (`src/cost/rules/groups.rs`) are \
         evaluated every minute over {} series scraped at 15 s. All servers run at the same time \
         and receive the same samples through remote write. They evaluate each group at the same \
         times, with a query offset of one minute. CPU time covers the whole process over {} \
         minutes. The cost of writes is measured in the preceding {} minutes, without rules. Lag \
         is the time from a group's scheduled evaluation to its end, as reported by \
         `/api/v1/rules`. Other processes, including the load generator, used {others:.0} CPU \
         seconds per minute.",
        params.series, params.minutes, params.idle
    )];
    report.header = [
        "Server",
        "CPU (s/min)",
        "CPU for writes (s/min)",
        "Lag p50 (s)",
        "Lag p99 (s)",
        "Observed evaluations",
        "Failed rules",
        "Missed evaluations",
    ]
    .map(str::to_owned)
    .to_vec();
    let mut figures = Vec::new();
    for measured in all {
        let lags = measured.lags()?;
        let p99 = lags.get(lags.len() * 99 / 100).copied().unwrap_or(f64::NAN);
        let [failed, missed] = failures(&measured.server)?;
        figures.push((measured.total_cpu, measured.total_cpu - measured.write_cpu, p99));
        let row = vec![
            measured.server.setup.kind.name().to_owned(),
            format!("{:.2}", measured.total_cpu),
            format!("{:.2}", measured.write_cpu),
            format!("{:.3}", median(lags.clone())),
            format!("{p99:.3}"),
            lags.len().to_string(),
            failed.to_string(),
            missed.to_string(),
        ];
        log_progress(&row.join(" | "));
        report.rows.push(row);
    }
    for peer in 1..all.len() {
        let (ours, theirs, a, b) = (figures[0], figures[peer], &recorded[0], &recorded[peer]);
        let difference = a.difference(b);
        report.notes.push(format!(
            "{} uses {:.2}× the CPU time of {} ({:.2}× excluding writes) and has {:.2}× its p99 \
             lag. Of the {} recorded series compared at one timestamp, {} exist on only one \
             server, and {:.2}% have values that differ by more than 1e-9.",
            all[0].server.setup.kind.name(),
            ours.0 / theirs.0,
            all[peer].server.setup.kind.name(),
            ours.1 / theirs.1,
            ours.2 / theirs.2,
            a.series(),
            difference.series,
            100.0 * difference.points,
        ));
        log_progress(&report.notes[peer]);
    }
    report.write(&bench.results)
}
