//! Measures the time and the requests needed to commit 480 partitions that ship at the same time,
//! on a bucket with 100 ms latency per request.
//!
//! The tests use Tokio's paused clock, which advances only while all tasks wait. They therefore
//! measure sequential round trips, not the speed of the machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use tokio::time::Instant;
use varve_bucket::{Catalog, Change};
use varve_runtime::SimScheduler;
use varve_testkit::FaultyStore;

use crate::common::{catalog, clock, cut, listed, over, shipment, tenant};

const PARTITIONS: u32 = 480;
const LATENCY: Duration = Duration::from_millis(100);

/// The cost of committing one window.
#[derive(Debug)]
#[expect(dead_code, reason = "printed when a bound is exceeded")]
struct CommitCost {
    elapsed: Duration,
    puts: u64,
    counts: BTreeMap<String, u64>,
    versions: u64,
}

/// Commits one block per partition from `queues` processes, one window at a time, and returns the
/// cost of each window. Unless `cold` is set, the catalog already has a version.
async fn commit_windows(queues: u32, cold: bool, windows: i64) -> Vec<CommitCost> {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    let (bucket, clock) = (over(Arc::new(store.clone())), clock());
    let mut expected = usize::from(!cold);
    let mut version = 0;
    if !cold {
        let first = shipment(&bucket, &clock, cut(PARTITIONS, 0, 0)).await;
        version = catalog(&bucket, &clock).commit(&tenant(), first).await.unwrap().version();
    }
    let processes: Vec<Catalog> = (0..queues).map(|_| catalog(&bucket, &clock)).collect();
    let mut cost = Vec::new();
    for window in 0..windows {
        let mut changes: Vec<Vec<Change>> = Vec::new();
        for queue in 0..queues {
            let mut shipments = Vec::new();
            for partition in (0..PARTITIONS).filter(|p| p % queues == queue) {
                shipments.push(shipment(&bucket, &clock, cut(partition, window, 0)).await);
            }
            changes.push(shipments);
        }
        store.take_counts();
        store.delay(LATENCY);
        let started = Instant::now();
        let queues = processes.iter().zip(changes).map(|(own, changes)| queue(own, changes));
        let last = futures::future::join_all(queues).await.into_iter().max().unwrap();
        let elapsed = started.elapsed();
        store.delay(Duration::ZERO);
        let counts = store.take_counts();
        expected += PARTITIONS as usize;
        assert_eq!(listed(&bucket, &clock).await.len(), expected, "each block is listed once");
        cost.push(CommitCost { elapsed, puts: counts["put"], counts, versions: last - version });
        version = last;
    }
    cost
}

/// Commits the changes of one process concurrently. Returns the newest version that it created.
async fn queue(own: &Catalog, changes: Vec<Change>) -> u64 {
    let commits = changes.into_iter().map(|change| {
        let own = own.clone();
        tokio::spawn(async move { own.commit(&tenant(), change).await.unwrap().version() })
    });
    let versions = futures::future::join_all(commits).await;
    versions.into_iter().map(Result::unwrap).max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn one_process_commits_480_partitions_within_time_and_request_limits() {
    SimScheduler::new(1).enter();
    for cold in [true, false] {
        for cost in commit_windows(1, cold, 2).await {
            println!("one process: {cost:?}");
            assert!(cost.elapsed <= Duration::from_millis(1200), "{cost:?}");
            // The expected writes are the leaf, the manifest and the hint, plus the `has-catalog`
            // marker for the first version.
            assert!(cost.puts <= 4, "{cost:?}");
        }
    }
}

/// The backoff is random, but the seed is fixed, so every run is the same.
#[tokio::test(start_paused = true)]
async fn eight_processes_commit_480_partitions_within_time_and_request_limits() {
    SimScheduler::new(8).enter();
    let mut all = [Vec::new(), Vec::new()];
    for _ in 0..20 {
        for (all, cost) in all.iter_mut().zip(commit_windows(8, false, 2).await) {
            assert!(cost.elapsed <= Duration::from_secs(5), "{cost:?}");
            assert!(cost.puts <= 50, "{cost:?}");
            all.push(cost);
        }
    }
    for (all, case) in all.iter().zip(["first conflict", "after an earlier conflict"]) {
        let seconds: Vec<f64> = all.iter().map(|s| s.elapsed.as_secs_f64()).collect();
        let puts: Vec<u64> = all.iter().map(|s| s.puts).collect();
        println!("{case}: {seconds:.1?} s, {puts:?} PUTs, for example {:?}", all[0]);
        let mean = seconds.iter().sum::<f64>() / seconds.len() as f64;
        assert!(mean <= 3.0, "{mean} s");
        assert!(puts.iter().sum::<u64>() <= 36 * puts.len() as u64, "{puts:?}");
    }
}
