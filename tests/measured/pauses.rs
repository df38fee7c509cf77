//! How long writes wait when an ingester of three is killed, and while partitions move.
//!
//! Bounds are on medians of several tries: the longest write of one may be the machine's fault.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use varve_runtime::{Clock, SystemClock};
use varve_tests::client::{Client, V1};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, series};
use varve_tests::report::report;
use varve_tests::varve::{Varve, status};

use crate::{BINARY, alone};

/// Tenants that write; each has a partition, so every ingester leads some.
const TENANTS: usize = 12;

#[test]
fn writes_go_on_soon_after_a_kill_and_during_a_move() {
    let _alone = alone();
    let dir = tempfile::tempdir().expect("make a folder");
    let bucket = dir.path().join("bucket").display().to_string();
    let node = |name: &str, roles: &str| {
        Varve::new(BINARY, name, dir.path()).roles(roles).bucket(&bucket).started()
    };
    let mut ingesters = Vec::from(["a", "b", "c"].map(|name| node(name, "ingester")));
    let entry = node("entry", "distributor,querier,store-gateway");
    settle(&entry, 4);
    let writers = Writers { url: entry.write_url(), time: SystemClock.now_ms().into() };
    writers.longest_during(|| thread::sleep(Duration::from_secs(1)));

    let kills = (0..varve_testkit::cases(3) as usize).map(|round| {
        writers.longest_during(|| {
            ingesters[round % 3].kill();
            thread::sleep(Duration::from_secs(2));
            ingesters[round % 3].start();
            settle(&entry, 4);
        })
    });
    assert!(median("after a kill", kills.collect()) <= Duration::from_millis(1500));

    let moves = (5..=7).map(|nodes| {
        writers.longest_during(|| {
            ingesters.push(node(&format!("node-{nodes}"), "ingester"));
            settle(&entry, nodes);
        })
    });
    assert!(median("while a node joins", moves.collect()) <= Duration::from_millis(200));
}

/// Waits until so many nodes answer and host partitions, and none has moved for two seconds.
fn settle(entry: &Varve, nodes: usize) {
    let mut last = (0, Instant::now());
    wait_for("the cluster is at rest", Duration::from_secs(120), || {
        let status = status(entry)?;
        if status.version != last.0 {
            last = (status.version, Instant::now());
        }
        let hosts = status.nodes.iter().filter(|node| node.answers && !node.partitions.is_empty());
        let is_whole = hosts.count() + 1 == nodes && status.moving == 0;
        (is_whole && last.1.elapsed() > Duration::from_secs(2)).then_some(())
    });
}

fn median(when: &str, mut longest: Vec<Duration>) -> Duration {
    longest.sort();
    report(format!("the longest writes {when}: {longest:.2?}"));
    longest[longest.len() / 2]
}

/// One writer for each tenant.
struct Writers {
    url: String,
    /// Of the next sample, in milliseconds since the epoch.
    time: AtomicI64,
}

impl Writers {
    /// The longest time from the first try of a write to its acknowledgement.
    fn longest_during(&self, event: impl FnOnce()) -> Duration {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let writers = (0..TENANTS).map(|n| scope.spawn(move || self.write(n, is_over)));
            let writers: Vec<_> = writers.collect();
            let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(event));
            is_over.store(true, Ordering::Relaxed);
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            let longest = writers.into_iter().map(|writer| writer.join().expect("it writes"));
            longest.max().unwrap_or_default()
        })
    }

    fn write(&self, tenant: usize, is_over: &AtomicBool) -> Duration {
        let client = Client::new(&format!("tenant-{tenant}"), Duration::from_secs(30));
        let mut longest = Duration::ZERO;
        while !is_over.load(Ordering::Relaxed) {
            let sample = (self.time.fetch_add(1, Ordering::Relaxed), 1.0);
            let request = body(vec![series(&[("__name__", "up")], &[sample])]);
            let begun = Instant::now();
            wait_for("a write is taken", Duration::from_secs(60), || {
                (client.write(&self.url, V1, request.clone()).status == 204).then_some(())
            });
            longest = longest.max(begun.elapsed());
            thread::sleep(Duration::from_millis(20));
        }
        longest
    }
}
