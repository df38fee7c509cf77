//! Tests for entries and reads that overlap the sweep of a seal.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use proptest::prelude::*;
use tokio::task::{JoinHandle, spawn_blocking, yield_now};
use varve_disk::Crash;
use varve_model::{TimeRange, WINDOW_MS};
use varve_wire::batch::{SeriesId, WriteBatch};

use super::harness::{Fixture, T0, config, floats, tenant};
use super::model::Model;
use super::random::{Step, apply_step, check, seal, steps};
use super::replicas::replicas;
use crate::seal::Manifest;
use crate::{HeadConfig, SealLimiter};

/// Runs a test on a runtime with a single blocking thread, which [`DelayedSeal`] can occupy.
fn block_on(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.max_blocking_threads(1).enable_all().build().unwrap().block_on(test);
}

/// A seal whose entry is applied, but whose sweep has not started.
struct DelayedSeal {
    resume: mpsc::Sender<()>,
    seal: JoinHandle<()>,
}

impl DelayedSeal {
    /// Starts a seal. The partition must have changed since its last seal.
    async fn start(fixture: &Fixture) -> Self {
        let (resume, gate) = mpsc::channel::<()>();
        drop(spawn_blocking(move || gate.recv()));
        let (partition, index) = (Arc::clone(&fixture.partition), fixture.partition.applied() + 1);
        let seal = tokio::spawn(async move { partition.seal().await.unwrap() });
        fixture.partition.wait_applied(index).await;
        Self { resume, seal }
    }

    async fn finish(self) {
        drop(self.resume);
        self.seal.await.unwrap();
    }
}

/// Cuts and ships the first window, so that the next seal releases it.
async fn ship_first_window(fixture: &Fixture) {
    let cut = fixture.partition.cut(T0 + WINDOW_MS, true).await.unwrap().unwrap();
    fixture.partition.shipped(&cut, BTreeMap::from([(tenant("t"), 7)])).await.unwrap();
    fixture.clock.advance(Duration::from_secs(301));
}

/// Restarts `follower`, which then replays the log and completes each sweep before the next entry.
/// Checks that it reaches the digest of `leader`.
async fn replay_and_compare(follower: Fixture, leader: &Fixture) -> Fixture {
    let follower = follower.crash(Crash::Process).await;
    follower.wait_for_seal_of(leader).await;
    assert_eq!(follower.digest(), leader.digest());
    follower
}

#[test]
fn released_series_is_removed_before_the_sweep_reaches_it() {
    block_on(async {
        let [fixture] = replicas(200).await;
        let id = tenant("t");
        for name in ["a", "b", "c"] {
            fixture.append(floats(name, &[(T0 + 1, 1.0)])).await;
        }
        ship_first_window(&fixture).await;
        let seal = DelayedSeal::start(&fixture).await;
        assert_eq!(fixture.partition.stats().tenants[&id].series, 3, "the sweep has not run");
        let read = fixture.partition.select(&id, &[], TimeRange::ALL);
        assert_eq!((read.len(), read.released_at), (0, 7));

        let mut by_reference = floats("a", &[(T0 + 2, 1.0)]);
        by_reference.series[0].id = SeriesId::Known(1);
        assert_eq!(fixture.append(by_reference).await.unknown, [0]);
        assert_eq!(fixture.append(floats("b", &[(T0 + 2, 1.0)])).await.references, [4]);
        seal.finish().await;
        let cardinality = fixture.partition.cardinality(&id, 10, &Default::default()).unwrap();
        assert_eq!((cardinality.series, cardinality.label_pairs), (1, 2));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_during_a_sweep_give_the_same_state_as_a_replay() {
    let [leader, follower] = replicas(210).await;
    follower.partition.close().await;
    let batch = |numbers: std::iter::StepBy<std::ops::Range<usize>>, time| {
        let series = numbers.flat_map(|n| floats(&format!("s{n}"), &[(time, 1.0)]).series);
        WriteBatch { series: series.collect(), ..WriteBatch::new(tenant("t")) }
    };
    leader.append(batch((0..2000).step_by(1), T0 + 1)).await;
    leader.append(batch((0..2000).step_by(2), T0 + WINDOW_MS + 1)).await;
    ship_first_window(&leader).await;
    let partition = Arc::clone(&leader.partition);
    let seal = tokio::spawn(async move { partition.seal().await.unwrap() });
    for first in 0..101 {
        leader.append(batch((first..2000).step_by(101), T0 + WINDOW_MS + 2)).await;
        yield_now().await;
    }
    seal.await.unwrap();
    let follower = replay_and_compare(follower, &leader).await;
    // The records of released series are not replicated state.
    let replicated = |replica: &Fixture| {
        let mut files = replica.files();
        let file = files.remove("manifest").unwrap();
        let mut manifest = Manifest::decode(&file[8..file.len() - 4]).unwrap();
        for tenant in manifest.tenants.values_mut() {
            tenant.activity.released_active.clear();
            tenant.activity.released_inactive.clear();
        }
        (files, manifest)
    };
    assert_eq!(replicated(&follower), replicated(&leader));
    assert_eq!(leader.all(&tenant("t")).len(), 2000);
    assert_eq!(follower.all(&tenant("t")), leader.all(&tenant("t")));
}

/// Delays the sweep of each seal until the next seal or fault step.
async fn run_scenario(steps: Vec<Step>, seed: u64) {
    let [mut leader, follower] = replicas(seed).await;
    follower.partition.close().await;
    let mut model = Model::default();
    let mut delayed: Option<DelayedSeal> = None;
    for step in steps.into_iter().chain([Step::Seal, Step::Restart]) {
        if let Step::Append { .. } | Step::Cut(_) | Step::Ship(_) | Step::Wait(_) = step {
            apply_step(&step, &leader.partition, &leader.clock, &mut model).await;
            check(&leader.partition, &model);
            continue;
        }
        if let Some(delayed) = delayed.take() {
            delayed.finish().await;
        }
        if let Step::PowerCut = step {
            leader = leader.crash(Crash::Power).await;
        } else if !matches!(step, Step::Restart) {
            let writes = vec![(0, false, vec![(96, 0, false)], Vec::new())];
            let change = Step::Append { tenant: 0, out_of_order: 2, writes };
            apply_step(&change, &leader.partition, &leader.clock, &mut model).await;
            // Let the retention of all shipped cuts expire.
            leader.clock.advance(Duration::from_secs(301));
            delayed = Some(DelayedSeal::start(&leader).await);
            seal(&mut model, &leader.clock);
        }
        check(&leader.partition, &model);
    }
    let follower = replay_and_compare(follower, &leader).await;
    check(&follower.partition, &model);
    check(&leader.crash(Crash::Power).await.partition, &model);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 600, ..ProptestConfig::default() })]
    #[test]
    fn partition_matches_the_model_while_a_sweep_is_delayed(steps in steps(20..60, 1), seed: u64) {
        block_on(run_scenario(steps, seed));
    }
}

#[tokio::test]
async fn seal_waits_while_other_heads_use_all_cores_but_appends_do_not() {
    let seals = SealLimiter::new(1);
    let fixture = Fixture::with_config(1, HeadConfig { seals: seals.clone(), ..config() }).await;
    fixture.append(floats("up", &[(T0, 1.0)])).await;
    let large_seal = seals.acquire(u64::MAX).await;
    let (partition, index) = (Arc::clone(&fixture.partition), fixture.partition.applied() + 1);
    let mut seal = tokio::spawn(async move { partition.seal().await.unwrap() });
    fixture.partition.wait_applied(index).await;
    assert_eq!(fixture.append(floats("up", &[(T0 + 1, 1.0)])).await.samples, 1);
    // The paused clock advances only while no blocking task is running.
    tokio::time::pause();
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut seal).await.is_err());
    assert_eq!(fixture.partition.stats().sealed, 0);
    drop(large_seal);
    seal.await.unwrap();
    assert_eq!(fixture.partition.stats().sealed, index);
}
