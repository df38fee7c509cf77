//! Tests for two replicas that share one log. One replica proposes entries, and both apply them.
//!
//! Each replica has its own disk and must seal, purge and restart independently.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use proptest::prelude::*;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::timeout;
use varve_disk::{Crash, Disk, SimDisk, read_file};
use varve_model::{ErrorKind, TimeRange, WINDOW_MS};
use varve_runtime::ManualClock;
use varve_wal::PartitionLog;

use super::faulty::STEPS;
use super::harness::{Fixture, MINUTE, T0, dir, floats, tenant};
use super::model::Model;
use super::random::{Step, apply_step, block_on, check, steps};
use super::shared_log::ReplicaLog;
use crate::{AppendContext, AppendLimits, DiskUse, SealDigest};

/// Timeout for events that the tests wait for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn replicas<const N: usize>(seed: u64) -> [Fixture; N] {
    let clock = Arc::new(ManualClock::new(T0));
    let mut out = Vec::new();
    for (seed, log) in (seed..).zip(ReplicaLog::several::<N>()) {
        out.push(Fixture::replica(seed, &clock, log).await);
    }
    out.try_into().unwrap_or_else(|_| unreachable!("there is one replica per log"))
}

impl Fixture {
    fn log(&self) -> &ReplicaLog {
        self.replica.as_ref().unwrap()
    }

    /// Waits until this replica has applied the whole log.
    pub(super) async fn catch_up(&self) {
        let last = self.log().last();
        let follows = async {
            while self.partition.stats().applied < last {
                yield_now().await;
            }
        };
        timeout(WAIT_TIMEOUT, follows).await.expect("timed out waiting for the log to be applied");
    }

    /// Waits until this replica has purged its log up to the last seal of `other`.
    pub(super) async fn wait_for_seal_of(&self, other: &Fixture) {
        let sealed = other.partition.stats().sealed;
        timeout(WAIT_TIMEOUT, self.log().purged(sealed))
            .await
            .expect("timed out waiting for the log to be purged");
    }

    /// Returns the digest of the last seal.
    pub(super) fn digest(&self) -> SealDigest {
        self.partition.digest(Duration::from_secs(1 << 20)).expect("the replica has sealed")
    }

    /// Returns the names and contents of the sealed files.
    pub(super) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let read = |name: &String| read_file(&self.disk, &dir().join(name), 1 << 20).unwrap();
        let mut names = self.disk.list(&dir()).unwrap();
        // The index file has label pair IDs, which may differ between replicas.
        names.retain(|name| name != "index");
        names.into_iter().map(|name| (name.clone(), read(&name))).collect()
    }
}

/// Returns ten samples, one minute apart.
fn samples(first: i64) -> Vec<(i64, f64)> {
    (first..first + 10).map(|n| (T0 + n * MINUTE, n as f64)).collect()
}

/// Returns the sizes of the log and the durable sealed files in bytes.
fn on_disk(fixture: &Fixture) -> (u64, u64) {
    let DiskUse { log, sealed, .. } = fixture.partition.disk_use();
    let index = fixture.disk.open(&dir().join("index")).map_or(0, |file| file.len().unwrap());
    (log, sealed - index)
}

#[tokio::test]
async fn follower_seals_and_releases_like_its_leader() {
    let [mut leader, mut follower] = replicas(100).await;
    let (id, end) = (tenant("t"), T0 + WINDOW_MS);
    for seal in 0..5 {
        leader.append(floats("a", &samples(seal * 10 + 1))).await;
        leader.append(floats(&format!("b{seal}"), &[(end, 1.0), (end + 1, 2.0)])).await;
        leader.partition.seal().await.unwrap();
        follower.wait_for_seal_of(&leader).await;
        assert_eq!(follower.files(), leader.files(), "seal {seal}");
        assert_eq!(follower.digest(), leader.digest(), "seal {seal}");
    }
    let cut = leader.partition.cut(end, true).await.unwrap().unwrap();
    leader.partition.shipped(&cut, BTreeMap::from([(id.clone(), 7)])).await.unwrap();
    leader.clock.advance(Duration::from_secs(301));
    leader.partition.seal().await.unwrap();
    leader.append(floats("late", &[(end - 1, 3.0)])).await;
    follower.wait_for_seal_of(&leader).await;
    assert_eq!(follower.files(), leader.files(), "released");

    // Check the follower while it runs, after it restarts from its own disk, and after it becomes
    // the leader.
    for round in 0..2 {
        follower.catch_up().await;
        assert_eq!(follower.all(&id), leader.all(&id));
        assert_eq!(follower.all(&id).len(), 6);
        let read = follower.partition.select(&id, &[], TimeRange::ALL);
        assert_eq!(read.released_at, 7);
        assert_eq!(follower.partition.stats().sealed, leader.partition.stats().sealed);
        assert_eq!(on_disk(&follower), on_disk(&leader), "round {round}");
        follower = follower.crash(Crash::Power).await;
    }
    std::mem::swap(&mut leader, &mut follower);
    leader.append(floats("c", &[(end + 2, 1.0)])).await;
    leader.partition.seal().await.unwrap();
    follower.wait_for_seal_of(&leader).await;
    assert_eq!(follower.files(), leader.files(), "after swapping roles");
}

/// A guard that blocks the next change to a disk until the guard is dropped.
struct DiskStall {
    reached: watch::Receiver<bool>,
    _resume: mpsc::Sender<()>,
}

impl DiskStall {
    fn of(disk: &SimDisk) -> Self {
        let (resume, gate) = mpsc::channel();
        let (reaches, reached) = watch::channel(false);
        let gate = Mutex::new(gate);
        disk.before_change(Some(Arc::new(move || {
            reaches.send_replace(true);
            let _ = gate.lock().recv();
        })));
        Self { reached, _resume: resume }
    }

    async fn reached(&mut self) {
        timeout(WAIT_TIMEOUT, self.reached.wait_for(|reached| *reached)).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn seals_wait_in_the_log_while_one_is_written() {
    let [leader, follower] = replicas(110).await;
    let id = tenant("t");
    leader.append(floats("a", &samples(1))).await;
    let mut stall = DiskStall::of(&follower.disk);
    leader.partition.seal().await.unwrap();
    stall.reached().await;
    for round in 1..4 {
        leader.append(floats(&format!("b{round}"), &samples(round))).await;
        leader.partition.seal().await.unwrap();
    }
    // Entries before the second seal are applied now. The rest wait for the disk.
    timeout(WAIT_TIMEOUT, async {
        while follower.all(&id).len() < 2 {
            yield_now().await;
        }
    })
    .await
    .unwrap();
    drop(stall);
    follower.wait_for_seal_of(&leader).await;
    assert_eq!(follower.all(&id), leader.all(&id));
    assert_eq!(follower.files(), leader.files());
}

#[tokio::test]
async fn close_waits_for_a_seal_in_progress() {
    let [fixture] = replicas(120).await;
    fixture.append(floats("a", &samples(1))).await;
    let partition = Arc::clone(&fixture.partition);
    let mut stall = DiskStall::of(&fixture.disk);
    let seal = tokio::spawn(async move { partition.seal().await });
    stall.reached().await;
    // Cancel the caller of the seal and close the partition.
    seal.abort();
    let mut close = pin!(fixture.partition.close());
    assert!(timeout(Duration::ZERO, &mut close).await.is_err(), "close must wait for the seal");
    drop(stall);
    timeout(WAIT_TIMEOUT, close).await.unwrap();
    assert_eq!(fixture.log().held_bytes(), 0);
    assert_eq!(fixture.files().len(), 3);
    fixture.partition.seal().await.expect("a seal without changes succeeds");
    let batch = floats("a", &samples(20)).encode();
    let error = fixture
        .partition
        .append(batch, AppendLimits::default(), AppendContext::default())
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
}

#[tokio::test]
async fn open_completes_an_interrupted_seal() {
    for fault in 1..=STEPS {
        let [mut fixture] = replicas(130 + u64::from(fault)).await;
        fixture.append(floats("a", &samples(1))).await;
        fixture.fault.set(fault);
        fixture.partition.seal().await.unwrap_err();
        assert!(fixture.log().held_bytes() > 0);
        let (last, before) = (fixture.log().last(), fixture.all(&tenant("t")));
        fixture = fixture.crash(Crash::Process).await;
        if fault == STEPS {
            // The seal is written but the log is not purged yet. The next call to `seal` purges it.
            fixture.partition.seal().await.unwrap();
        }
        timeout(WAIT_TIMEOUT, fixture.log().purged(last))
            .await
            .expect("timed out waiting for the log to be purged");
        assert_eq!(fixture.log().last(), last, "fault {fault}: another seal was proposed");
        assert_eq!(fixture.files().len(), 3);
        assert_eq!(fixture.all(&tenant("t")), before);
    }
}

#[tokio::test]
async fn follower_counts_a_failed_seal_and_recovers_with_the_next() {
    let [leader, follower] = replicas(140).await;
    leader.append(floats("a", &samples(1))).await;
    follower.disk.set_capacity(1);
    leader.partition.seal().await.unwrap();
    let failures = &follower.metrics.seal_failures;
    timeout(WAIT_TIMEOUT, async {
        while failures.get() == 0 {
            yield_now().await;
        }
    })
    .await
    .unwrap();
    assert_eq!(leader.metrics.seal_failures.get(), 0);
    assert!(follower.log().held_bytes() > 0);
    assert_eq!(follower.all(&tenant("t")), leader.all(&tenant("t")));
    follower.disk.set_capacity(u64::MAX);
    leader.append(floats("b", &samples(1))).await;
    leader.partition.seal().await.unwrap();
    follower.wait_for_seal_of(&leader).await;
    assert_eq!((failures.get(), follower.log().held_bytes()), (1, 0));
    let follower = follower.crash(Crash::Power).await;
    assert_eq!(follower.all(&tenant("t")), leader.all(&tenant("t")));
}

/// Runs a scenario on two replicas. The leader performs all operations, and faults are injected
/// into the follower. The follower may lag arbitrarily, and becomes the leader when the leader
/// restarts.
async fn run_scenario(steps: Vec<Step>, seed: u64) {
    let [mut leader, mut follower] = replicas(seed).await;
    let mut model = Model::default();
    for (i, step) in steps.into_iter().enumerate() {
        apply_step(&step, &leader.partition, &leader.clock, &mut model).await;
        match step {
            Step::Restart => {
                follower.catch_up().await;
                follower.fault.set(0);
                std::mem::swap(&mut leader, &mut follower);
                follower = follower.crash(Crash::Process).await;
            }
            Step::PowerCut => follower = follower.crash(Crash::Power).await,
            Step::CrashInSeal(at, power) => {
                let crash = if power { Crash::Power } else { Crash::Process };
                follower.disk.crash_at(u64::from(at), crash);
                apply_step(&Step::Seal, &leader.partition, &leader.clock, &mut model).await;
                follower = follower.crash(crash).await;
            }
            Step::FailInSeal(step) => {
                follower.fault.set(step);
                apply_step(&Step::Seal, &leader.partition, &leader.clock, &mut model).await;
            }
            _ => {}
        }
        check(&leader.partition, &model);
        if i % 7 == 0 {
            follower.catch_up().await;
            check(&follower.partition, &model);
        }
    }
    follower.fault.set(0);
    leader.append(floats("last", &samples(0))).await;
    apply_step(&Step::Seal, &leader.partition, &leader.clock, &mut model).await;
    follower.wait_for_seal_of(&leader).await;
    assert_eq!(follower.digest(), leader.digest());
    for crash in [Crash::Process, Crash::Power] {
        assert_eq!(follower.log().held_bytes(), 0);
        check(&follower.partition, &model);
        follower = follower.crash(crash).await;
    }
    check(&follower.partition, &model);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, max_shrink_iters: 600, ..ProptestConfig::default() })]
    #[test]
    fn replicas_agree_under_random_faults(steps in steps(1..60, 4), seed: u64) {
        block_on(run_scenario(steps, seed));
    }
}
