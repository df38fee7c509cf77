//! Measures write latency when one of three ingesters is killed, and while partitions move.
//!
//! The limits apply to the median of several rounds, because a single slow write may be caused by
//! the machine.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use varve_runtime::{Clock, SystemClock};
use varve_tests::client::{Client, V1};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, series};
use varve_tests::report::report;
use varve_tests::varve::{Varve, status};

use crate::{BINARY, exclusive_machine};

/// Number of writing tenants. Each has its own partition, so every ingester leads some partitions.
const TENANTS: usize = 12;

#[test]
#[ignore = "long tier"]
fn write_latency_is_bounded_after_crash_and_during_move() {
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let bucket = dir.path().join("bucket").display().to_string();
    let node = |name: &str, roles: &str| {
        Varve::new(BINARY, name, dir.path()).roles(roles).bucket(&bucket).started()
    };
    let mut ingesters = Vec::from(["a", "b", "c"].map(|name| node(name, "ingester")));
    let entry = node("entry", "distributor,querier,store-gateway");
    wait_for_convergence(&entry, 4);
    let writers = Writers { url: entry.write_url(), time: SystemClock.now_ms().into() };
    writers.max_latency_during(|| thread::sleep(Duration::from_secs(1)));

    let kills = (0..varve_testkit::cases(3, 3) as usize).map(|round| {
        writers.max_latency_during(|| {
            ingesters[round % 3].kill();
            thread::sleep(Duration::from_secs(2));
            ingesters[round % 3].start();
            wait_for_convergence(&entry, 4);
        })
    });
    assert!(median("after a kill", kills.collect()) <= Duration::from_millis(1500));

    let moves = (5..=7).map(|nodes| {
        writers.max_latency_during(|| {
            ingesters.push(node(&format!("node-{nodes}"), "ingester"));
            wait_for_convergence(&entry, nodes);
        })
    });
    assert!(median("while a node joins", moves.collect()) <= Duration::from_millis(200));
}

/// Waits until `nodes` nodes are up, all ingesters host partitions, and no partition has moved for
/// two seconds.
fn wait_for_convergence(entry: &Varve, nodes: usize) {
    let mut last = (0, Instant::now());
    wait_for("the cluster has converged", Duration::from_secs(120), || {
        let status = status(entry)?;
        if status.version != last.0 {
            last = (status.version, Instant::now());
        }
        let hosts = status.nodes.iter().filter(|node| node.up && !node.partitions.is_empty());
        let is_converged = hosts.count() + 1 == nodes && status.moving == 0;
        (is_converged && last.1.elapsed() > Duration::from_secs(2)).then_some(())
    });
}

fn median(when: &str, mut longest: Vec<Duration>) -> Duration {
    longest.sort();
    report(format!("maximum write latencies {when}: {longest:.2?}"));
    longest[longest.len() / 2]
}

/// One writer per tenant.
struct Writers {
    url: String,
    /// Timestamp of the next sample, in milliseconds since the epoch.
    time: AtomicI64,
}

impl Writers {
    /// Writes while `event` runs, and returns the maximum time from the first attempt of a write to
    /// its acknowledgment.
    fn max_latency_during(&self, event: impl FnOnce()) -> Duration {
        let stop = &AtomicBool::new(false);
        thread::scope(|scope| {
            let writers = (0..TENANTS).map(|n| scope.spawn(move || self.write(n, stop)));
            let writers: Vec<_> = writers.collect();
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(event));
            stop.store(true, Ordering::Relaxed);
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            let longest = writers.into_iter().map(|writer| writer.join().expect("join the writer"));
            longest.max().unwrap_or_default()
        })
    }

    fn write(&self, tenant: usize, stop: &AtomicBool) -> Duration {
        let client = Client::new(&format!("tenant-{tenant}"), Duration::from_secs(30));
        let mut longest = Duration::ZERO;
        while !stop.load(Ordering::Relaxed) {
            let sample = (self.time.fetch_add(1, Ordering::Relaxed), 1.0);
            let request = body(vec![series(&[("__name__", "up")], &[sample])]);
            let start = Instant::now();
            wait_for("the write is accepted", Duration::from_secs(60), || {
                (client.write(&self.url, V1, request.clone()).status == 204).then_some(())
            });
            longest = longest.max(start.elapsed());
            thread::sleep(Duration::from_millis(20));
        }
        longest
    }
}
