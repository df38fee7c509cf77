//! Runs Thanos over the history, and writes live samples to Thanos and Varve.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::send;
use varve_tests::thanos::{Thanos, objstore};

use super::TIMEOUT;
use super::history::{CLUSTERS, History, PROMETHEUS, empty, request};

pub(super) struct OldSystem {
    pub(super) query: Thanos,
    /// One receiver per replica, with its write URL. They serve recent samples under the same labels
    /// as sidecars, but also accept samples from before their start.
    heads: Vec<(Thanos, String)>,
    _store: Thanos,
}

impl OldSystem {
    /// Starts Thanos, and writes its `objstore.yml` to `dir`. Returns `None` without Thanos.
    pub(super) fn start(dir: &Path, history: &History) -> Option<Self> {
        let bucket = dir.join("thanos-bucket");
        history.upload_and_compact(dependency::THANOS.require()?.command(), &bucket);
        let (config, data) = (objstore(&bucket), format!("--data-dir={}/store", dir.display()));
        std::fs::write(dir.join("objstore.yml"), &config).expect("write objstore.yml");
        let flags = ["--objstore.config", &config, &data, "--ignore-deletion-marks-delay=0s"];
        let store = Thanos::start("store", dir, "store", &flags)?;
        let head = |replica: i64| {
            let label = format!("--label=prometheus_replica=\"{replica}\"");
            let flags = [&label, "--receive.tenant-label-name=cluster"];
            Thanos::receive(&format!("head-{replica}"), dir, &flags)
        };
        let heads = vec![head(0)?, head(1)?];
        let endpoints = [&store, &heads[0].0, &heads[1].0].map(Thanos::address);
        let mut flags: Vec<&str> = endpoints.iter().flat_map(|a| ["--endpoint", a]).collect();
        flags.extend(["--query.replica-label", "prometheus_replica"]);
        flags.extend(["--query.replica-label", "thanos_ruler_replica"]);
        Some(Self { query: Thanos::start("query", dir, "query", &flags)?, heads, _store: store })
    }

    /// Writes the scrapes since `first_minute` to both systems, and continues in real time.
    pub(super) fn write_to_both(&self, history: &History, first_minute: i64, url: &str) -> Senders {
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicI64::new(0)));
        let heads: Vec<String> = self.heads.iter().map(|(_, url)| url.clone()).collect();
        let shared = (Arc::clone(&stop), Arc::clone(&written), history.clone(), url.to_owned());
        let first_second = SystemClock.now_ms() / 1000 - 10;
        let thread = std::thread::spawn(move || {
            let (stop, written, history, varve) = shared;
            let (mut minute, mut second) = (first_minute, first_second);
            while !stop.load(Ordering::Relaxed) {
                let now = SystemClock.now_ms() / 1000;
                for (replica, cluster) in [0, 1].into_iter().flat_map(|r| CLUSTERS.map(|c| (r, c)))
                {
                    let mut series = history.scrape(cluster, Some(replica), minute..now / 60);
                    let mut up = empty("up", &[]);
                    (second..now).for_each(|second| up.floats.push(second * 1000, 1.0, 0));
                    series.push(up);
                    series.retain(|one| !one.is_empty());
                    let name = replica.to_string();
                    let labels = [PROMETHEUS, ("cluster", cluster), ("prometheus_replica", &name)];
                    deliver(
                        &heads[replica as usize],
                        cluster,
                        &request(series.clone(), &labels[..1]),
                    );
                    deliver(&varve, "anonymous", &request(series, &labels));
                }
                (minute, second) = (now / 60, now);
                written.store(now - 1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_secs(1));
            }
        });
        wait_for("Thanos Query reads all servers", TIMEOUT, || {
            let params = [("query", "count(up)"), ("dedup", "false")];
            let response = http::get(&format!("{}/api/v1/query", self.query.url()), &params);
            (response.json()["data"]["result"][0]["value"][1] == "4").then_some(())
        });
        Senders { first_second, stop, written, thread: Some(thread) }
    }
}

/// Retries a write while the server is starting, as Prometheus does.
pub(super) fn deliver(url: &str, tenant: &str, body: &[u8]) {
    let response = wait_for("the server responds to a write", TIMEOUT, || {
        Some(send(url, tenant, body.to_vec())).filter(|r| (200..500).contains(&r.status))
    });
    assert!(response.status < 300, "{url}: {}", response.body);
}

/// The live writes, which end on drop. The metric `up` has one sample per second.
pub(super) struct Senders {
    pub(super) first_second: i64,
    stop: Arc<AtomicBool>,
    written: Arc<AtomicI64>,
    thread: Option<JoinHandle<()>>,
}

impl Senders {
    /// Waits until both systems have the samples of the previous second, and returns that second.
    pub(super) fn catch_up(&self) -> i64 {
        let second = SystemClock.now_ms() / 1000 - 1;
        wait_for("the senders have caught up", TIMEOUT, || {
            (self.written.load(Ordering::Relaxed) >= second).then_some(second)
        })
    }
}

impl Drop for Senders {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().map(JoinHandle::join);
    }
}
