//! A client of a quiet tenant that continuously adds series and runs queries.
//!
//! Requests start at a fixed rate, even if earlier requests are still in flight. A slow period
//! therefore has its full weight in the percentiles.

use std::fmt::Write;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{self, Response};
use varve_tests::remote_write::{body, send, series};

use super::report::Report;
use super::sites::QUIET_TENANT;

const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// Number of series in each write.
const SERIES: i64 = 20;
/// Interval after which the oldest series is replaced by a new series.
const NEW_SERIES_INTERVAL_MS: i64 = 1000;
/// A query of the series that the tenant's Prometheus server scrapes.
const QUERY: &str = "sum by (service) (rate(http_requests_total[5m]))";
/// Maximum time for which a request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Probe {
    /// Dropping this sender stops the thread.
    stop: mpsc::Sender<()>,
    thread: JoinHandle<History>,
}

/// All requests of a probe.
pub(super) struct History {
    /// The base URL of the tenant's API.
    url: String,
    writes: Vec<Request>,
    queries: Vec<Request>,
}

struct Request {
    /// The scenario time of the first attempt.
    time_ms: i64,
    /// The time until the last response, including retries.
    latency: Duration,
    is_retried: bool,
    error: Option<String>,
}

impl Probe {
    /// Starts sending requests to the load balancer at `address`.
    pub(super) fn start(address: SocketAddr, origin_ms: i64) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let write_url = format!("http://{address}/api/v1/write");
            let url = format!("http://{address}/tenant/{QUIET_TENANT}");
            let (mut writes, mut queries) = (Vec::new(), Vec::new());
            while stopped.recv_timeout(REQUEST_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let now_ms = SystemClock.now_ms();
                let (write_url, query_url) = (write_url.clone(), format!("{url}/api/v1/query"));
                let write = move || send(&write_url, QUIET_TENANT, write_body(now_ms));
                let query = move || http::get(&query_url, &[("query", QUERY)]);
                writes.push(Pending::start(now_ms - origin_ms, write));
                queries.push(Pending::start(now_ms - origin_ms, query));
            }
            let finish = |all: Vec<Pending>| all.into_iter().map(Pending::finish).collect();
            History { url, writes: finish(writes), queries: finish(queries) }
        });
        Self { stop, thread }
    }

    /// Stops the probe and waits for the requests that are in flight.
    pub(super) fn stop(self) -> History {
        drop(self.stop);
        self.thread.join().expect("join the probe")
    }
}

/// A request that a detached thread sends and retries.
struct Pending(mpsc::Receiver<Request>);

impl Pending {
    /// Starts a request. It is retried after a connection error or a 5xx status, like remote write.
    fn start(time_ms: i64, attempt: impl Fn() -> Response + Send + 'static) -> Self {
        let (result, pending) = mpsc::sync_channel(1);
        thread::spawn(move || {
            let started = Instant::now();
            let (mut response, mut is_retried) = (attempt(), false);
            while matches!(response.status, 0 | 500..) && started.elapsed() < RETRY_TIMEOUT {
                thread::sleep(RETRY_INTERVAL);
                (response, is_retried) = (attempt(), true);
            }
            let (latency, Response { status, body, .. }) = (started.elapsed(), response);
            let is_complete = matches!(status, 200 | 204) && !body.contains("\"warnings\"");
            let error = (!is_complete).then(|| format!("status {status}: {body:.300}"));
            // The receiver is gone only if the test has already failed.
            let _ = result.send(Request { time_ms, latency, is_retried, error });
        });
        Self(pending)
    }

    fn finish(self) -> Request {
        self.0.recv().expect("the thread returns a result")
    }
}

fn write_body(now_ms: i64) -> Vec<u8> {
    let first = now_ms / NEW_SERIES_INTERVAL_MS;
    let one = |id: i64| series(&[("__name__", "probe"), ("id", &id.to_string())], &[(now_ms, 1.0)]);
    body((first..first + SERIES).map(one).collect())
}

impl History {
    /// Checks that every request succeeded, and that all written samples are stored.
    pub(super) fn check(&self, report: &mut Report) {
        for (title, requests) in self.by_kind() {
            let section = report.section(&format!("{title} of the probe"));
            section.compared += requests.len();
            section.differences.extend(requests.iter().filter_map(|request| {
                Some(format!("at {} ms: {}", request.time_ms, request.error.as_ref()?))
            }));
        }
        let expected = self.writes.len() * SERIES as usize;
        let params = [("query", "sum(count_over_time(probe[1d]))")];
        let response = http::get(&format!("{}/api/v1/query", self.url), &params);
        let section = report.section("samples of the probe");
        section.compared += expected;
        if response.json()["data"]["result"][0]["value"][1] != expected.to_string().as_str() {
            section.differences.push(format!("expected {expected}, got {:.300}", response.body));
        }
    }

    /// Checks that no write took longer than `limit`, including its retries. Returns the longest time.
    pub(super) fn check_write_pauses(&self, limit: Duration, report: &mut Report) -> Duration {
        let section = report.section("write pauses of the probe");
        section.compared += self.writes.len();
        for Request { time_ms, latency, .. } in self.writes.iter().filter(|w| w.latency > limit) {
            section.differences.push(format!("at {time_ms} ms: the write took {latency:?}"));
        }
        self.writes.iter().map(|write| write.latency).max().unwrap_or_default()
    }

    /// Returns a Markdown table of the latencies before the overload, during the overload and during
    /// failovers. The second period excludes the third.
    pub(super) fn latencies(&self, overload: &Range<i64>, failovers: &[Range<i64>]) -> String {
        let period_of = |Request { time_ms, .. }: &Request| {
            if failovers.iter().any(|failover| failover.contains(time_ms)) {
                Some("failover")
            } else if overload.contains(time_ms) {
                Some("overload")
            } else {
                (*time_ms < overload.start).then_some("baseline")
            }
        };
        let mut table = "| Requests | Count | Retried | p50 (ms) | p99 (ms) | Maximum (ms) \
                         | p99 ÷ baseline |\n|---|---|---|---|---|---|---|\n"
            .to_owned();
        for (title, requests) in self.by_kind() {
            let mut baseline = None;
            for period in ["baseline", "overload", "failover"] {
                let mut selected: Vec<_> =
                    requests.iter().filter(|r| period_of(r) == Some(period)).collect();
                selected.sort_by_key(|request| request.latency);
                let count = selected.len();
                let retried = selected.iter().filter(|request| request.is_retried).count();
                let [p50, p99, max] = [50, 99, 100].map(|percent| {
                    let request = selected.get((count * percent).div_ceil(100).saturating_sub(1));
                    request.map_or(f64::NAN, |request| request.latency.as_secs_f64() * 1000.0)
                });
                let ratio = p99 / *baseline.get_or_insert(p99);
                let _ = writeln!(
                    table,
                    "| {title}, {period} | {count} | {retried} | {p50:.1} | {p99:.1} | {max:.1} \
                     | {ratio:.1} |"
                );
            }
        }
        table
    }

    fn by_kind(&self) -> [(&str, &[Request]); 2] {
        [("writes", &self.writes), ("queries", &self.queries)]
    }
}
