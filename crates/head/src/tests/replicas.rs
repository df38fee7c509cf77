//! Two replicas of a partition over one log: one proposes, both apply.
//!
//! Each has a disk of its own, on which it must write, purge and start again
//! without the other.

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
use super::harness::{Bench, MINUTE, T0, dir, floats, tenant};
use super::model::Model;
use super::random::{Step, block_on, check, steps, work};
use super::shared_log::ReplicaLog;
use crate::{AppendLimits, DiskUse, SealDigest};

/// What does not come within this does not come.
const PATIENCE: Duration = Duration::from_secs(60);

async fn replicas<const N: usize>(seed: u64) -> [Bench; N] {
    let clock = Arc::new(ManualClock::new(T0));
    let mut out = Vec::new();
    for (seed, log) in (seed..).zip(ReplicaLog::several::<N>()) {
        out.push(Bench::replica(seed, &clock, log).await);
    }
    out.try_into().unwrap_or_else(|_| unreachable!("one a log"))
}

impl Bench {
    fn log(&self) -> &ReplicaLog {
        self.replica.as_ref().unwrap()
    }

    /// Returns when this replica has applied all there is.
    async fn follow(&self) {
        let last = self.log().last();
        let follows = async {
            while self.partition.stats().applied < last {
                yield_now().await;
            }
        };
        timeout(PATIENCE, follows).await.expect("the log is not applied");
    }

    /// Returns when this replica has purged what the last seal of `other` covers.
    async fn seal_like(&self, other: &Bench) {
        let sealed = other.partition.stats().sealed;
        timeout(PATIENCE, self.log().purged(sealed)).await.expect("the log is not purged");
    }

    /// The digest of the last seal.
    fn digest(&self) -> SealDigest {
        self.partition.digest(Duration::from_secs(1 << 20)).expect("it has sealed")
    }

    /// The sealed files.
    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let read = |name: &String| read_file(&self.disk, &dir().join(name), 1 << 20).unwrap();
        let names = self.disk.list(&dir()).unwrap();
        names.into_iter().map(|name| (name.clone(), read(&name))).collect()
    }
}

/// Some samples a minute apart.
fn samples(first: i64) -> Vec<(i64, f64)> {
    (first..first + 10).map(|n| (T0 + n * MINUTE, n as f64)).collect()
}

/// Bytes of log and sealed files.
fn on_disk(bench: &Bench) -> (u64, u64) {
    let DiskUse { log, sealed, .. } = bench.partition.disk_use();
    (log, sealed)
}

#[tokio::test]
async fn a_follower_seals_and_lets_go_as_its_leader_does() {
    let [mut leader, mut follower] = replicas(100).await;
    let (id, end) = (tenant("t"), T0 + WINDOW_MS);
    for seal in 0..5 {
        leader.append(floats("a", &samples(seal * 10 + 1))).await;
        leader.append(floats(&format!("b{seal}"), &[(end, 1.0), (end + 1, 2.0)])).await;
        leader.partition.seal().await.unwrap();
        follower.seal_like(&leader).await;
        assert_eq!(follower.files(), leader.files(), "seal {seal}");
        assert_eq!(follower.digest(), leader.digest(), "seal {seal}");
    }
    let cut = leader.partition.cut(end, true).await.unwrap().unwrap();
    leader.partition.shipped(&cut, BTreeMap::from([(id.clone(), 7)])).await.unwrap();
    leader.clock.advance(Duration::from_secs(301));
    leader.partition.seal().await.unwrap();
    leader.append(floats("late", &[(end - 1, 3.0)])).await;
    follower.seal_like(&leader).await;
    assert_eq!(follower.files(), leader.files(), "released");

    // Then from its own disk, then as the one that proposes.
    for round in 0..2 {
        follower.follow().await;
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
    follower.seal_like(&leader).await;
    assert_eq!(follower.files(), leader.files(), "the other way round");
}

/// A disk that stands still at its next change until this is dropped.
struct Standstill {
    reached: watch::Receiver<bool>,
    _go_on: mpsc::Sender<()>,
}

impl Standstill {
    fn of(disk: &SimDisk) -> Self {
        let (go_on, gate) = mpsc::channel();
        let (reaches, reached) = watch::channel(false);
        let gate = Mutex::new(gate);
        disk.before_change(Some(Arc::new(move || {
            reaches.send_replace(true);
            let _ = gate.lock().recv();
        })));
        Self { reached, _go_on: go_on }
    }

    async fn reached(&mut self) {
        timeout(PATIENCE, self.reached.wait_for(|reached| *reached)).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn seals_wait_in_the_log_while_one_is_written() {
    let [leader, follower] = replicas(110).await;
    let id = tenant("t");
    leader.append(floats("a", &samples(1))).await;
    let mut standstill = Standstill::of(&follower.disk);
    leader.partition.seal().await.unwrap();
    standstill.reached().await;
    for round in 1..4 {
        leader.append(floats(&format!("b{round}"), &samples(round))).await;
        leader.partition.seal().await.unwrap();
    }
    // What came before the second seal is there, the rest comes in time.
    timeout(PATIENCE, async {
        while follower.all(&id).len() < 2 {
            yield_now().await;
        }
    })
    .await
    .unwrap();
    drop(standstill);
    follower.seal_like(&leader).await;
    assert_eq!(follower.all(&id), leader.all(&id));
    assert_eq!(follower.files(), leader.files());
}

#[tokio::test]
async fn a_seal_that_has_begun_is_finished_before_the_end() {
    let [bench] = replicas(120).await;
    bench.append(floats("a", &samples(1))).await;
    let partition = Arc::clone(&bench.partition);
    let mut standstill = Standstill::of(&bench.disk);
    let seal = tokio::spawn(async move { partition.seal().await });
    standstill.reached().await;
    // Who asked for it goes away, and so does the partition.
    seal.abort();
    let mut close = pin!(bench.partition.close());
    assert!(timeout(Duration::ZERO, &mut close).await.is_err(), "it is being written");
    drop(standstill);
    timeout(PATIENCE, close).await.unwrap();
    assert_eq!(bench.log().held_bytes(), 0);
    assert_eq!(bench.files().len(), 3);
    bench.partition.seal().await.expect("nothing is new");
    let batch = floats("a", &samples(20)).encode();
    let error = bench.partition.append(batch, AppendLimits::default()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
}

#[tokio::test]
async fn a_start_finishes_the_seal_that_a_crash_interrupted() {
    for fault in 1..=STEPS {
        let [mut bench] = replicas(130 + u64::from(fault)).await;
        bench.append(floats("a", &samples(1))).await;
        bench.fault.set(fault);
        bench.partition.seal().await.unwrap_err();
        assert!(bench.log().held_bytes() > 0);
        let (last, before) = (bench.log().last(), bench.all(&tenant("t")));
        bench = bench.crash(Crash::Process).await;
        if fault == STEPS {
            // Only the purge is missing, which the next call does.
            bench.partition.seal().await.unwrap();
        }
        timeout(PATIENCE, bench.log().purged(last)).await.expect("the log is not purged");
        assert_eq!(bench.log().last(), last, "fault {fault}: another seal was proposed");
        assert_eq!(bench.files().len(), 3);
        assert_eq!(bench.all(&tenant("t")), before);
    }
}

#[tokio::test]
async fn a_follower_that_cannot_write_counts_it_and_makes_up_for_it() {
    let [leader, follower] = replicas(140).await;
    leader.append(floats("a", &samples(1))).await;
    follower.disk.set_capacity(1);
    leader.partition.seal().await.unwrap();
    let failures = &follower.metrics.seal_failures;
    timeout(PATIENCE, async {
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
    follower.seal_like(&leader).await;
    assert_eq!((failures.get(), follower.log().held_bytes()), (1, 0));
    let follower = follower.crash(Crash::Power).await;
    assert_eq!(follower.all(&tenant("t")), leader.all(&tenant("t")));
}

/// A life of two replicas. The leader does all work, accidents hit the other,
/// which is anywhere behind and takes over when the leader restarts.
async fn live(steps: Vec<Step>, seed: u64) {
    let [mut leader, mut follower] = replicas(seed).await;
    let mut model = Model::default();
    for (i, step) in steps.into_iter().enumerate() {
        work(&step, &leader.partition, &leader.clock, &mut model).await;
        match step {
            Step::Restart => {
                follower.follow().await;
                follower.fault.set(0);
                std::mem::swap(&mut leader, &mut follower);
                follower = follower.crash(Crash::Process).await;
            }
            Step::PowerCut => follower = follower.crash(Crash::Power).await,
            Step::CrashInSeal(at, power) => {
                let crash = if power { Crash::Power } else { Crash::Process };
                follower.disk.crash_at(u64::from(at), crash);
                work(&Step::Seal, &leader.partition, &leader.clock, &mut model).await;
                follower = follower.crash(crash).await;
            }
            Step::FailInSeal(step) => {
                follower.fault.set(step);
                work(&Step::Seal, &leader.partition, &leader.clock, &mut model).await;
            }
            _ => {}
        }
        check(&leader.partition, &model);
        if i % 7 == 0 {
            follower.follow().await;
            check(&follower.partition, &model);
        }
    }
    follower.fault.set(0);
    leader.append(floats("last", &samples(0))).await;
    work(&Step::Seal, &leader.partition, &leader.clock, &mut model).await;
    follower.seal_like(&leader).await;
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
    fn replicas_agree_whatever_happens(steps in steps(1..60, 4), seed: u64) {
        block_on(live(steps, seed));
    }
}
