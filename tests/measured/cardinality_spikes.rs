//! Tests that new series cannot exhaust the memory of a small container with default settings.

use std::sync::Arc;
use std::time::{Duration, Instant};

use varve_runtime::{Clock, SystemClock};
use varve_testkit::Container;
use varve_tests::cardinality_spike::{MEMORY_REFUSAL, SERIES_PER_REQUEST, Shape};
use varve_tests::client::{Client, V1};
use varve_tests::http::Response;
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::varve::{Varve, status};

use crate::{BINARY, exclusive_machine};

const MEMORY_LIMIT_MIB: u64 = 256;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Number of refused requests after which a spike ends.
const REFUSALS: usize = 30;
/// Interval between the samples of a series.
const SCRAPE_INTERVAL_MS: i64 = 1000;

/// A tenant, and the samples that Varve has acknowledged to it.
struct Tenant {
    client: Client,
    shape: Shape,
    first_ms: i64,
    /// The numbers of the requests whose series were all accepted.
    accepted: Vec<usize>,
    /// Number of samples in each accepted series.
    scrapes: i64,
}

impl Tenant {
    fn new(name: &str, shape: Shape) -> Self {
        let (client, first_ms) = (Client::new(name, TIMEOUT), SystemClock.now_ms());
        Self { client, shape, first_ms, accepted: Vec::new(), scrapes: 1 }
    }

    /// Sends a request, and retries after status 503 or a connection error, as Prometheus does.
    fn write(&self, varve: &Varve, number: usize) -> Response {
        let body = self.shape.request(number, self.newest_ms());
        wait_for("the write is not retried", TIMEOUT, || {
            let response = self.client.write(&varve.write_url(), V1, body.clone());
            (!matches!(response.status, 0 | 503)).then_some(response)
        })
    }

    fn newest_ms(&self) -> i64 {
        self.first_ms + (self.scrapes - 1) * SCRAPE_INTERVAL_MS
    }

    /// Sends the new series of request `number`. Returns `false` if memory is short.
    fn add_series(&mut self, varve: &Varve, number: usize) -> bool {
        let Response { status, body, .. } = self.write(varve, number);
        if status == 204 {
            self.accepted.push(number);
        } else {
            assert!(status == 400 && body.contains(MEMORY_REFUSAL), "{status}: {body:.500}");
        }
        status == 204
    }

    /// Adds series until Varve has refused several requests. No process in `container` may be
    /// killed.
    fn send_spike(&mut self, varve: &Varve, container: &Container) {
        for number in 0.. {
            self.add_series(varve, number);
            assert_eq!(container.oom_kills(), 0, "after {number} requests");
            if number + 1 == self.accepted.len() + REFUSALS {
                break;
            }
        }
        assert!(!self.accepted.is_empty(), "Varve accepted no request");
    }

    /// Adds a sample to every accepted series.
    fn scrape(&mut self, varve: &Varve) {
        self.scrapes += 1;
        for &number in &self.accepted {
            let response = self.write(varve, number);
            assert_eq!(response.status, 204, "request {number}: {:.500}", response.body);
        }
    }

    /// Asserts that the samples of the last and of every tenth accepted request can be queried.
    fn assert_stored(&self, varve: &Varve) {
        let expected = (SERIES_PER_REQUEST as i64 * self.scrapes).to_string();
        for number in self.accepted.iter().step_by(10).chain(self.accepted.last()) {
            let query = format!("sum(count_over_time(spike{{request=\"{number}\"}}[1m]))");
            let data = self.client.query(&varve.url(""), &query, self.newest_ms() / 1000 + 1);
            let data = data.unwrap_or_else(|response| panic!("{query}: {:.500}", response.body));
            assert_eq!(data["result"][0]["value"][1], expected, "{query}");
        }
    }
}

/// Sends a spike to one node, and checks that it continues to work, replays its log and ships its data.
fn assert_node_survives(shape: Shape) {
    let _guard = exclusive_machine();
    let Some(container) = Container::new("spike", MEMORY_LIMIT_MIB).map(Arc::new) else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).in_container(&container).started();
    let (mut noisy, started) = (Tenant::new("noisy", shape), Instant::now());
    let log_peak = |varve: &mut Varve, step: &str| {
        let peak = varve.process().peak_memory() >> 20;
        report(format!("{shape:?}: peak of {peak} MiB after {step}, at {:.0?}", started.elapsed()));
    };

    noisy.send_spike(&varve, &container);
    log_peak(&mut varve, &format!("{} series", noisy.accepted.len() * SERIES_PER_REQUEST));
    noisy.scrape(&varve);
    noisy.assert_stored(&varve);
    let mut quiet = Tenant::new("quiet", Shape::ShortLabel);
    assert!(quiet.add_series(&varve, 0), "the series of the quiet tenant were refused");
    log_peak(&mut varve, "further samples");

    varve.kill();
    varve.start();
    noisy.scrape(&varve);
    quiet.scrape(&varve);
    noisy.assert_stored(&varve);
    log_peak(&mut varve, "the replay");

    varve.ship();
    noisy.assert_stored(&varve);
    quiet.assert_stored(&varve);
    log_peak(&mut varve, "shipping");
    assert_eq!(container.oom_kills(), 0);
}

#[test]
#[ignore = "long tier"]
fn node_survives_series_with_long_labels() {
    assert_node_survives(Shape::LongLabel);
}

#[test]
#[ignore = "long tier"]
fn node_survives_series_with_many_labels() {
    assert_node_survives(Shape::ManyLabels);
}

#[test]
#[ignore = "long tier"]
fn node_survives_series_with_unique_label_names() {
    assert_node_survives(Shape::UniqueLabelName);
}

#[test]
#[ignore = "long tier"]
fn node_survives_native_histogram_series() {
    assert_node_survives(Shape::NativeHistogram);
}

/// A follower must apply every entry that its leader has accepted, although the leader has much
/// more memory.
#[test]
#[ignore = "long tier"]
fn follower_with_less_memory_than_its_leader_survives() {
    let _guard = exclusive_machine();
    let Some(container) = Container::new("small", MEMORY_LIMIT_MIB).map(Arc::new) else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let bucket = dir.path().join("bucket").display().to_string();
    let mut nodes = ["a", "b", "c"].map(|n| Varve::new(BINARY, n, dir.path()).bucket(&bucket));
    nodes.iter_mut().for_each(Varve::launch);
    nodes.iter_mut().for_each(Varve::wait_until_ready);
    wait_until_healthy(&nodes[0]);

    // Only the leader of the tenant's partition commits the tenant's writes.
    let mut noisy = Tenant::new("noisy", Shape::LongLabel);
    let commits = |node: &Varve| node.metric("varve_raft_commit_duration_seconds_count") as u64;
    (0..10).for_each(|_| assert_eq!(noisy.write(&nodes[0], 0).status, 204));
    nodes.sort_by_cached_key(commits);
    let [mut small, mut other, leader] = nodes;
    small.terminate();
    let mut small = small.in_container(&container).started();
    wait_until_healthy(&leader);

    noisy.send_spike(&leader, &container);
    noisy.scrape(&leader);
    let (series, peak) = (noisy.accepted.len() * SERIES_PER_REQUEST, small.process().peak_memory());
    report(format!("follower: peak of {} MiB with {series} series", peak >> 20));
    small.kill();
    small.start();
    // Writes now succeed only if the small follower has the whole log.
    other.kill();
    noisy.scrape(&leader);
    noisy.assert_stored(&leader);
    assert_eq!(container.oom_kills(), 0);
}

fn wait_until_healthy(node: &Varve) {
    wait_for("the cluster is healthy", TIMEOUT, || {
        let status = status(node)?;
        let ingesters = status.nodes.iter().filter(|node| node.up && !node.partitions.is_empty());
        (ingesters.count() == 3 && status.moving == 0 && status.problems.is_empty()).then_some(())
    });
}
