//! Tests the loss of a zone in a cluster of real processes, whose zones have 2, 2 and 1 nodes.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use varve_tests::client::Client;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, series};
use varve_tests::report::report;
use varve_tests::varve::{Varve, status};

use crate::{BINARY, exclusive_machine};

const T0: i64 = 1_700_000_000_000;
const TENANTS: usize = 24;
const TIMEOUT: Duration = Duration::from_secs(60);
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time from the first attempt of a write to its acknowledgment.
const MAX_PAUSE: Duration = Duration::from_secs(3);

/// Configures a node. The first letter of its name is its zone.
fn node(dir: &Path, name: &str) -> Varve {
    Varve::new(BINARY, name, dir)
        .config("{cluster: {partitions: 16}, ingester: {ship_check_interval: 1h}}")
        .bucket(&dir.join("bucket").display().to_string())
        .env("VARVE_NODE_NAME", name)
        .env("VARVE_ZONE", &name[..1])
}

/// A sender that writes one series of one tenant.
struct Sender {
    client: Client,
    url: String,
    samples: i64,
}

impl Sender {
    /// Writes the next sample, retrying until it is acknowledged. Returns the time that this took.
    fn write(&mut self) -> Duration {
        let start = Instant::now();
        let request = body(vec![series(&[("__name__", "zones")], &[(T0 + self.samples, 1.0)])]);
        wait_for("the write is accepted", TIMEOUT, || {
            let response = self.client.write(&self.url, "application/x-protobuf", request.clone());
            (response.status == 204).then_some(())
        });
        self.samples += 1;
        start.elapsed()
    }

    /// Writes until `scenario` is dropped, and once more after that. Returns the longest pause.
    fn write_during(&mut self, scenario: &Weak<()>) -> Duration {
        let mut longest = Duration::ZERO;
        while scenario.strong_count() > 0 {
            longest = longest.max(self.write());
            thread::sleep(WRITE_INTERVAL);
        }
        longest.max(self.write())
    }
}

#[test]
fn zone_loss_pauses_writes_briefly_and_a_replacement_joins() {
    let _machine = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // The first node is the controller, so the controller is lost with zone a.
    let mut nodes = ["a1", "a2", "b1", "b2", "c1"].map(|name| node(dir.path(), name).started());
    let [a1, a2, healthy, ..] = &mut nodes;
    wait_for("the replicas are balanced within each zone", TIMEOUT, || {
        let status = status(healthy)?;
        let counts = status.nodes.iter().map(|node| node.partitions.len());
        let is_current = status.nodes.iter().all(|node| node.version == status.version);
        (counts.eq([8, 8, 8, 8, 16]) && is_current && status.moving == 0).then_some(())
    });
    let sender = |tenant: usize| Sender {
        client: Client::new(&format!("tenant-{tenant}"), TIMEOUT),
        url: healthy.write_url(),
        samples: 0,
    };
    let mut senders: Vec<Sender> = (0..TENANTS).map(sender).collect();
    // The first write to a partition opens its replicas and elects a leader.
    for sender in &mut senders {
        sender.write();
    }

    let mut replacement = node(dir.path(), "b3").roles("distributor,querier,store-gateway");
    let pause = thread::scope(|scope| {
        let scenario = Arc::new(());
        let mut writers = Vec::new();
        for sender in &mut senders {
            let scenario = Arc::downgrade(&scenario);
            writers.push(scope.spawn(move || sender.write_during(&scenario)));
        }
        // The nodes fail in turn, so that the controller sees a zone with one node down.
        a1.kill();
        wait_for("the status reports that the first node is down", TIMEOUT, || {
            let problems = status(healthy)?.problems;
            problems.iter().any(|problem| problem.summary.contains("(a1)")).then_some(())
        });
        a2.kill();
        replacement.start();
        drop(scenario);
        let pauses = writers.into_iter().map(|writer| writer.join().expect("join a sender"));
        pauses.max().unwrap_or_default()
    });
    report(format!("longest write pause: {pause:.2?}"));
    assert!(pause <= MAX_PAUSE, "writes paused for {pause:?}");

    for sender in &senders {
        let data = wait_for("the query succeeds", TIMEOUT, || {
            let query = "count_over_time(zones[1h])";
            sender.client.query(&replacement.url(""), query, T0 / 1000 + 600).ok()
        });
        assert_eq!(data["result"][0]["value"][1], sender.samples.to_string());
    }
}
