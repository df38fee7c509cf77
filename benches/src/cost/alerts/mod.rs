//! Measures the bucket requests of quiet rule groups, and the time until an incident is notified.
//!
//! Each build runs three servers: without rules, with the quiet groups, and with the groups that
//! fire. The first two differ only in the quiet groups. All servers run concurrently. The builds
//! load the same files from the same paths, so they evaluate each group at the same times.

mod groups;
mod senders;

use std::io;
use std::sync::mpsc;

use serde_json::{Value, json};
use varve_testkit::{BucketProxy, Fault};

use self::groups::{Detection, QUIET_GROUPS, RuleFiles};
use self::senders::{Incident, Senders};
use super::alert_receiver::Receiver;
use super::bench::{Bench, log_progress, maximum, median, quantile};
use super::bucket_server::BucketServer;
use super::figures::{self, Figures};
use super::process::empty_dir;
use super::server::{Server, loopback};
use super::setup::Setup;
use crate::clock::now_ms;

/// Time in which the rulers find all clusters and evaluate each group for the first time.
const STARTUP_MINUTES: i64 = 3;
/// Time at the end of the run in which no incident begins, so that all incidents are notified.
const NOTIFICATION_MINUTES: i64 = 4;
const MINUTE_MS: i64 = 60_000;
/// The bucket directory with the state of rule groups and of the sender monitor.
const STATE_DIR: &str = "__varve/rules-state";

/// Parameters of the alerts benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Duration of the measurement after startup, in minutes.
    #[arg(long, default_value_t = 15, value_parser = NOTIFICATION_MINUTES + 1..=600)]
    pub minutes: i64,
}

/// A server with its own bucket and alert receiver.
struct Ruler {
    server: Server,
    receiver: Receiver,
    /// The path and query of each bucket request.
    requests: mpsc::Receiver<String>,
    _proxy: BucketProxy,
}

/// The servers of one build, and their measurements.
struct Build {
    without_rules: Ruler,
    quiet: Ruler,
    detecting: Ruler,
    figures: Figures,
}

/// Measures all builds concurrently and writes the report.
///
/// # Errors
/// Fails if a server or a request fails, if a quiet group of Varve is unhealthy, or if Varve sends
/// a false notification or misses an incident.
pub fn run(bench: &Bench, Params { minutes }: Params) -> io::Result<()> {
    let dir = bench.temp.join("alerts-rules");
    let quiet_files = RuleFiles::quiet().write(&dir.join("quiet"))?;
    let detecting_files = RuleFiles::detecting().write(&dir.join("detecting"))?;
    let (no_files, mut builds) = (json!([]), Vec::new());
    for kind in &bench.servers {
        let start = |name, files| Ruler::start(bench.default_setup(*kind, name), files);
        builds.push(Build {
            without_rules: start("alerts-without-rules", &no_files)?,
            quiet: start("alerts-quiet", &quiet_files)?,
            detecting: start("alerts-detecting", &detecting_files)?,
            figures: Figures::default(),
        });
    }

    let start_ms = now_ms();
    let steady_ms = start_ms + STARTUP_MINUTES * MINUTE_MS;
    let end_ms = steady_ms + minutes * MINUTE_MS;
    let senders =
        Senders::new(start_ms..end_ms, steady_ms..end_ms - NOTIFICATION_MINUTES * MINUTE_MS);
    for (phase, period) in [("startup", start_ms..steady_ms), ("steady state", steady_ms..end_ms)] {
        log_progress(&format!("measuring the {phase}"));
        let rulers = builds.iter().flat_map(|b| [&b.without_rules, &b.quiet, &b.detecting]);
        senders.send(&rulers.map(|ruler| &ruler.server).collect::<Vec<_>>(), period)?;
        builds.iter_mut().for_each(|build| build.add_requests(phase));
    }

    let mut columns = Vec::new();
    for (kind, mut build) in bench.servers.iter().zip(builds) {
        build.add_notifications(&senders.incidents);
        build.add_health()?;
        for ruler in [build.without_rules, build.quiet, build.detecting] {
            ruler.server.discard()?;
        }
        columns.push((kind.name(), build.figures));
    }
    std::fs::remove_dir_all(dir)?;
    let mut report = bench.report("alerts", "Bucket requests of quiet rules, and time to notify");
    report.notes = vec![
        "Four clusters, one with an HA pair, send 400 series in real time. They scrape every 30 s \
         and delay each request by up to 5 s. All servers run at the same time with default \
         settings and receive the same requests. The builds evaluate each group at the same times."
            .to_owned(),
        format!(
            "One server of each build evaluates {QUIET_GROUPS} groups whose alerts never fire. Its \
             bucket requests are counted during startup ({STARTUP_MINUTES} minutes) and in the \
             steady state (the next {minutes} minutes). A second server has no rules. A third \
             server evaluates only the groups that detect {} incidents. The time to notify lasts \
             from the timestamp of an incident's first sample to the arrival of its first \
             notification.",
            senders.incidents.len()
        ),
    ];
    figures::write(bench, report, &columns)
}

impl Ruler {
    fn start(setup: Setup, rule_files: &Value) -> io::Result<Self> {
        empty_dir(&setup.dir)?;
        let bucket = BucketServer::start(&setup.dir, "")?;
        let proxy = BucketProxy::start(&format!("http://{}", loopback(bucket.port())))?;
        let (paths, requests) = mpsc::channel();
        proxy.set_rule(move |request| {
            let _ = paths.send(request.path.clone());
            Fault::None
        });
        let receiver = Receiver::start()?;
        let alertmanagers = json!([{"static_configs": [{"targets": [receiver.address]}]}]);
        let server = Server::start(setup.with(bucket.varve_config()).with(json!({
            "bucket": {"client": {"options": {"aws_endpoint": proxy.url()}}},
            "ruler": {"rule_files": rule_files, "alerting": {"alertmanagers": alertmanagers}},
        })))?;
        Ok(Self { server, receiver, requests, _proxy: proxy })
    }
}

impl Build {
    /// Adds the bucket requests of the quiet server since the previous call, and compares them with
    /// the requests of the server without rules.
    fn add_requests(&mut self, phase: &str) {
        let (state, other): (Vec<_>, Vec<_>) =
            self.quiet.requests.try_iter().partition(|path| path.contains(STATE_DIR));
        let (state, other) = (state.len() as f64, other.len() as f64);
        self.figures.add(format!("Bucket requests under `{STATE_DIR}`, {phase}"), state);
        self.figures.add(format!("Other bucket requests, {phase}"), other);
        let all = state + other;
        let without_rules = self.without_rules.requests.try_iter().count() as f64;
        self.figures.add(format!("All bucket requests, {phase}"), all);
        self.figures.add(format!("All bucket requests without rules, {phase}"), without_rules);
        self.figures
            .add(format!("Bucket requests added by the groups, {phase}"), all - without_rules);
    }

    fn add_notifications(&mut self, incidents: &[Incident]) {
        let mut arrivals = self.detecting.receiver.take_arrivals();
        let mut notified = Vec::new();
        for (index, incident) in incidents.iter().enumerate() {
            let arrival_ms = arrivals.remove(&index.to_string());
            let seconds = arrival_ms.map(|ms| (ms - incident.first_sample_ms) as f64 / 1e3);
            notified.extend(seconds.map(|seconds| (incident.detection, seconds)));
        }
        let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
        let all: Vec<f64> = notified.iter().map(|(_, seconds)| *seconds).collect();
        let figures = &mut self.figures;
        figures.add("Time to notify, mean (s)", mean(&all));
        figures.add("Time to notify, p50 (s)", median(all.clone()));
        figures.add("Time to notify, p99 (s)", quantile(all.clone(), 0.99));
        for detection in Detection::ALL {
            let matching = notified.iter().filter(|(other, _)| *other == detection);
            let seconds: Vec<f64> = matching.map(|(_, seconds)| *seconds).collect();
            let name = format!("Time to notify, {}", detection.description());
            figures.add(format!("{name}, mean (s)"), mean(&seconds));
            figures.add(format!("{name}, maximum (s)"), maximum(&seconds));
        }
        figures.add_with_target("Missed incidents", (incidents.len() - all.len()) as f64, 0.0);
        let early = all.iter().filter(|seconds| **seconds < 0.0).count();
        let unexpected = arrivals.len() + self.quiet.receiver.take_arrivals().len();
        figures.add_with_target("False alerts", (early + unexpected) as f64, 0.0);
    }

    /// Adds the figures that show whether the quiet groups were evaluated.
    fn add_health(&mut self) -> io::Result<()> {
        let server = &self.quiet.server;
        let evaluations = server.metric("varve_ruler_evaluations_total")?;
        self.figures.add("Evaluations of quiet rules, including startup", evaluations);
        let response: Value = serde_json::from_str(&server.client().get("/api/v1/rules")?)?;
        let is_healthy = |group: &&Value| {
            group["name"].as_str().is_some_and(|name| name.starts_with("quiet-"))
                && group["rules"].as_array().into_iter().flatten().all(|r| r["health"] == "ok")
        };
        let groups = response["data"]["groups"].as_array().into_iter().flatten();
        let unhealthy = QUIET_GROUPS.abs_diff(groups.filter(is_healthy).count());
        self.figures.add_with_target("Missing or unhealthy quiet groups", unhealthy as f64, 0.0);
        Ok(())
    }
}
