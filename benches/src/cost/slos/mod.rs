//! Measures the cost of the rules that Sloth generates, and the delay of their pages.
//!
//! All servers run concurrently with default settings. They start with the same history, receive
//! the same samples, and load the same rule file from the same path. Every SLO starts to burn
//! during the measurement.

mod history;
mod rules;
mod workload;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use varve_model::WINDOW_MS;

use self::workload::{BURN_SPREAD_MS, SERIES_PER_TARGET, Workload};
use super::alert_receiver::Receiver;
use super::bench::{Bench, log_progress, quantile};
use super::client::{Client, concurrently, join};
use super::dashboards::instant_path;
use super::figures::{self, Figures};
use super::process::empty_dir;
use super::rules::{failures, query_value};
use super::server::Server;
use super::setup::Kind;
use crate::clock::{HOUR_MS, now_ms};

/// The default evaluation interval of both products.
const EVALUATION_INTERVAL_MS: i64 = 60_000;
/// Maximum delay of a page after Prometheus, for an alert that reads one recording group.
const MAX_DELAY_SECONDS: f64 = 150.0 + 60.0;
/// Age at which a result must be stored: Varve's default query offset, and one interval.
const RESULT_AGE_MS: i64 = 120_000;
/// Time from writing the rule file to the measurement. It covers one interval and `RESULT_AGE_MS`.
const WARM_UP: Duration = Duration::from_secs(200);
/// Timeout for a page, from the time at which the last SLO starts to burn.
const PAGE_TIMEOUT_MS: i64 = 8 * 60_000;
/// Timeout for sending the samples between the end of the history and the present.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(1200);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Parameters of the SLO benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Path of the Sloth binary, which `tests/install-deps.sh sloth` installs.
    #[arg(long, default_value = "sloth")]
    pub sloth: PathBuf,
    /// Number of SLOs.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    pub slos: u32,
    /// Number of series that the SLOs read. Each SLO reads at least ten series.
    #[arg(long, default_value_t = 50_000)]
    pub series: u32,
    /// Length of the history, in hours.
    #[arg(long, default_value_t = 72, value_parser = 2..=720)]
    pub hours: i64,
    /// Scrape interval, in seconds. Must divide one minute.
    #[arg(long, default_value_t = 30, value_parser = 1..=60)]
    pub interval: i64,
    /// Duration of the measurement, in minutes. The run continues until all pages have arrived.
    #[arg(long, default_value_t = 8, value_parser = 1..=600)]
    pub minutes: i64,
}

/// A running server and its measurements.
struct Ruler {
    server: Server,
    receiver: Receiver,
    /// The arrival of each SLO's page, in Unix milliseconds.
    pages: BTreeMap<u32, i64>,
    figures: Figures,
}

/// Measures all servers concurrently and writes the report.
///
/// # Errors
/// Fails if a server or a request fails, or if Varve misses an evaluation or pages late.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    if !bench.servers.contains(&Kind::Prometheus) {
        return Err(io::Error::other(
            "--servers must list prometheus, which defines the page times",
        ));
    }
    if 60 % params.interval != 0 {
        return Err(io::Error::other("--interval must divide 60"));
    }
    let dir = bench.temp.join("slos-input");
    empty_dir(&dir)?;
    let rule_text = rules::generate(&params.sloth, params.slos, &dir)?;
    let (rule_file, blocks) = (dir.join("rules.yml"), dir.join("blocks"));
    std::fs::write(&rule_file, "groups: []\n")?;

    let (started, history_end_ms) = (Instant::now(), now_ms() / WINDOW_MS * WINDOW_MS);
    let log_step = |step: &str| log_progress(&format!("{:.0?}: {step}", started.elapsed()));
    let start_ms = history_end_ms - params.hours * HOUR_MS;
    let workload = Workload::new(params.slos, params.series, params.interval * 1000, start_ms);
    history::write(&workload, history_end_ms, &blocks)?;
    log_step("generated the history");
    let mut rulers = Vec::new();
    for kind in &bench.servers {
        rulers.push(Ruler::start(bench, *kind, &blocks, &rule_file)?);
        log_step(&format!("loaded the history into {}", kind.name()));
    }

    let addresses: Vec<_> = rulers.iter().map(|ruler| ruler.server.address().to_owned()).collect();
    let is_stopped = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let send = |n: usize| {
            let result = workload.send(Client::new(&addresses[n]), history_end_ms, &is_stopped);
            is_stopped.store(true, Ordering::Relaxed);
            result
        };
        let senders = scope.spawn(move || concurrently(bench.servers.len(), send));
        let result = wait_for_backlog(&rulers, &is_stopped).and_then(|()| {
            log_step("all servers have received the past samples");
            load_rules(&rulers, &rule_file, &rule_text)?;
            log_step("measuring");
            measure(&mut rulers, &workload, params.minutes)
        });
        is_stopped.store(true, Ordering::Relaxed);
        join(senders).and(result)
    })?;

    // Prometheus is the last server.
    let expected = rulers.last().map(|ruler| ruler.pages.clone()).unwrap_or_default();
    let mut columns = Vec::new();
    for mut ruler in rulers {
        ruler.add_pages(&workload, &expected);
        columns.push((ruler.server.setup.kind.name(), ruler.figures));
        ruler.server.discard()?;
    }
    std::fs::remove_dir_all(dir)?;
    let mut report = bench.report("slos", "Cost of generated SLOs, and delay of their pages");
    report.notes = vec![describe(params, &workload)];
    figures::write(bench, report, &columns)
}

/// Waits until each server has received the latest scrapes.
fn wait_for_backlog(rulers: &[Ruler], is_stopped: &AtomicBool) -> io::Result<()> {
    let (started, newest) = (Instant::now(), "max(timestamp(up))");
    for Ruler { server, .. } in rulers {
        while query_value(server, &instant_path(newest, now_ms()))? * 1e3
            < (now_ms() - 5_000) as f64
        {
            if is_stopped.load(Ordering::Relaxed) || started.elapsed() > BACKLOG_TIMEOUT {
                let name = server.setup.kind.name();
                return Err(io::Error::other(format!("failed to send the past samples to {name}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// Replaces the rule file, and waits for the first evaluations.
fn load_rules(rulers: &[Ruler], file: &Path, text: &str) -> io::Result<()> {
    let staged = file.with_extension("new");
    std::fs::write(&staged, text)?;
    std::fs::rename(staged, file)?;
    for ruler in rulers.iter().filter(|ruler| ruler.server.setup.kind == Kind::Prometheus) {
        ruler.server.post("/-/reload")?;
    }
    std::thread::sleep(WARM_UP);
    Ok(())
}

/// Makes the SLOs burn, measures the cost of the evaluations, and waits for the pages.
fn measure(rulers: &mut [Ruler], workload: &Workload, minutes: i64) -> io::Result<()> {
    // A sender prepares each request shortly before its time.
    let first_burn_ms = now_ms() + workload.interval_ms;
    workload.schedule_burns(first_burn_ms);
    let cpu = |rulers: &[Ruler]| rulers.iter().map(|r| r.server.process.cpu()).collect::<Vec<_>>();
    let before = cpu(rulers);
    std::thread::sleep(Duration::from_secs(60 * minutes.unsigned_abs()));
    let (after, end_ms) = (cpu(rulers), now_ms());
    for ((ruler, before), after) in rulers.iter_mut().zip(before).zip(after) {
        ruler.figures.add("CPU (s/min)", (after - before).as_secs_f64() / minutes as f64);
        ruler.figures.add("Peak memory (MB)", ruler.server.process.peak_megabytes());
        ruler.add_missing_results(workload.slos, minutes, end_ms)?;
    }

    let deadline_ms = first_burn_ms + BURN_SPREAD_MS + PAGE_TIMEOUT_MS;
    for ruler in rulers.iter_mut() {
        while ruler.collect_pages() < workload.slos as usize && now_ms() < deadline_ms {
            ruler.server.process.check_running()?;
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    for ruler in rulers {
        let [failed, missed] = failures(&ruler.server)?;
        ruler.figures.add_with_target("Failed rule evaluations", failed, 0.0);
        ruler.figures.add_with_target("Missed group evaluations", missed, 0.0);
    }
    Ok(())
}

impl Ruler {
    fn start(bench: &Bench, kind: Kind, blocks: &Path, rule_file: &Path) -> io::Result<Self> {
        let receiver = Receiver::start()?;
        let alerting =
            json!({"alertmanagers": [{"static_configs": [{"targets": [receiver.address]}]}]});
        let files = json!([rule_file]);
        let mut setup = bench.default_setup(kind, "slos");
        history::load(blocks, &setup)?;
        if kind == Kind::Prometheus {
            setup.prometheus_config = format!("rule_files: {files}\nalerting: {alerting}\n");
            // Equal block durations keep Prometheus from merging the blocks of the history.
            let flags = [
                "--web.enable-lifecycle",
                "--storage.tsdb.retention.time=100y",
                "--storage.tsdb.min-block-duration=2h",
                "--storage.tsdb.max-block-duration=2h",
            ];
            setup.flags = flags.map(str::to_owned).into();
        }
        let ruler = json!({"ruler": {"rule_files": files, "alerting": alerting}});
        let server = Server::open(setup.with(ruler))?;
        Ok(Self { server, receiver, pages: BTreeMap::new(), figures: Figures::default() })
    }

    /// Records the pages that have arrived, and returns the number of SLOs that have paged.
    fn collect_pages(&mut self) -> usize {
        for (incident, ms) in self.receiver.take_arrivals() {
            // Tickets have no number.
            if let Ok(slo) = incident.parse() {
                self.pages.entry(slo).or_insert(ms);
            }
        }
        self.pages.len()
    }

    /// Counts the evaluations of recording groups whose results are overdue at `end_ms`. A ruler
    /// that postpones an evaluation does not report it as missed.
    fn add_missing_results(&mut self, slos: u32, minutes: i64, end_ms: i64) -> io::Result<()> {
        let mut missing = 0.0;
        for metric in rules::RECORDED_METRICS {
            let query = format!("sum(count_over_time({metric}[{minutes}m]))");
            let path = instant_path(&query, end_ms - RESULT_AGE_MS);
            missing += f64::from(slos) * minutes as f64 - query_value(&self.server, &path)?;
        }
        self.figures.add_with_target("Evaluations without a stored result", missing, 0.0);
        Ok(())
    }

    /// Compares the pages with the `expected` pages of Prometheus.
    fn add_pages(&mut self, workload: &Workload, expected: &BTreeMap<u32, i64>) {
        let seconds_since = |start: &dyn Fn(u32) -> Option<i64>| -> Vec<f64> {
            let seconds = |(slo, ms): (&u32, &i64)| Some((ms - start(*slo)?) as f64 / 1e3);
            self.pages.iter().filter_map(seconds).collect()
        };
        let times = seconds_since(&|slo| workload.burn_ms(slo));
        let delays = seconds_since(&|slo| expected.get(&slo).copied());
        let figures = &mut self.figures;
        let unpaged = workload.slos as usize - self.pages.len();
        figures.add_with_target("SLOs without a page", unpaged as f64, 0.0);
        let early = times.iter().filter(|seconds| **seconds < 0.0).count();
        figures.add_with_target("Pages before the burn", early as f64, 0.0);
        figures.add("Time from burn to page, p50 (s)", quantile(times.clone(), 0.5));
        figures.add("Time from burn to page, maximum (s)", quantile(times, 1.0));
        let name = "Delay after Prometheus";
        for (label, q) in [("minimum", 0.0), ("p50", 0.5), ("p90", 0.9), ("p99", 0.99)] {
            figures.add(format!("{name}, {label} (s)"), quantile(delays.clone(), q));
        }
        figures.add_with_target(
            &format!("{name}, maximum (s)"),
            quantile(delays, 1.0),
            MAX_DELAY_SECONDS,
        );
    }
}

fn describe(params: &Params, workload: &Workload) -> String {
    let Params { slos, hours, interval, minutes, .. } = params;
    format!(
        "Sloth generates three groups with 17 rules for each of {slos} SLOs. The SLOs read {} \
         series with {hours} hours of history, scraped at {interval} s. All servers run at the same \
         time, evaluate the rules with default settings, and receive the same samples through \
         remote write. CPU time covers the whole process over {minutes} minutes, including writes. \
         All SLOs start to burn within the first three minutes of that time. Failed and missed \
         evaluations are counted from the time at which the rules are loaded.",
        workload.targets.len() * SERIES_PER_TARGET
    )
}
