//! Seeded crash simulation. Each run repeatedly applies random operations to several partitions
//! (appends, truncations, purges, skips and votes), crashes during an arbitrary disk change, and
//! recovers. The disk may also fill up.
//!
//! Recovery must always succeed and return all acknowledged operations. Any prefix of the
//! unacknowledged ones may also survive ([`Model`]). To validate the simulation itself, further
//! tests disable one sync at a time and expect it to detect data loss.
//!
//! `VARVE_SIM_CRASHES` sets the number of crashes. `VARVE_SIM_SEED` reruns a single seed; runs are
//! deterministic.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use futures_join::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_disk::{Crash, SimDisk, SyncCall};

use super::model::{Content, Model, Step, submit};
use super::{dir, small};
use crate::{LogError, PartitionLog, Position, Replica, SegmentLog, SegmentLogConfig, Vote};

/// A minimal `join_all`, to avoid a dependency.
mod futures_join {
    use std::future::Future;
    use std::pin::Pin;
    use std::task::Poll;

    pub(super) async fn join_all<T>(futures: Vec<impl Future<Output = T>>) -> Vec<T> {
        let mut futures: Vec<Pin<Box<_>>> = futures.into_iter().map(Box::pin).collect();
        let mut results: Vec<Option<T>> = futures.iter().map(|_| None).collect();
        std::future::poll_fn(move |cx| {
            for (future, result) in futures.iter_mut().zip(&mut results) {
                if result.is_none()
                    && let Poll::Ready(value) = future.as_mut().poll(cx)
                {
                    *result = Some(value);
                }
            }
            if results.iter().any(Option::is_none) {
                return Poll::Pending;
            }
            Poll::Ready(results.drain(..).flatten().collect())
        })
        .await
    }
}

/// The WAL's current lifecycle phase.
#[derive(Clone, Default)]
struct Phase(Arc<AtomicU8>);

const OPENING: u8 = 1;
const RUNNING: u8 = 2;
const CLOSING: u8 = 3;

impl Phase {
    fn set(&self, phase: u8) {
        self.0.store(phase, Ordering::Relaxed);
    }

    fn is(&self, phase: u8) -> bool {
        self.0.load(Ordering::Relaxed) == phase
    }
}

/// Number of times the WAL is opened on one disk per seed.
const BOOTS: u64 = 8;

/// Runs one seed. The error describes the lost data.
async fn run(seed: u64, disk: SimDisk, phase: &Phase) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut models: [Model; 3] = Default::default();
    let mut disk = disk;
    let config = SegmentLogConfig { stepped: true, ..small() };
    for boot in 0..BOOTS {
        let crash = if random.random_bool(0.7) { Crash::Power } else { Crash::Process };
        disk = disk.reboot();
        if random.random_bool(0.8) {
            disk.crash_at(random.random_range(1..120), crash);
        }
        if random.random_bool(0.1) {
            disk.fail_sync(random.random_range(1..40));
        }
        let full = random.random_bool(0.3);
        let segments = if full { random.random_range(1..6) } else { 1 << 20 };
        disk.set_capacity(segments * config.segment_bytes);
        phase.set(OPENING);
        match SegmentLog::open(Arc::new(disk.clone()), dir(), config.clone()) {
            Ok(log) => {
                phase.set(RUNNING);
                run_boot(&log, &mut models, &mut random)
                    .await
                    .map_err(|e| format!("seed {seed}, boot {boot}: {e}"))?;
                phase.set(CLOSING);
                if random.random_bool(0.5) {
                    log.close();
                }
            }
            // An injected sync failure is allowed to fail recovery.
            Err(error) if error.to_string().contains("simulated sync") => {}
            Err(_) if disk.has_crashed() => {}
            Err(error) => {
                return Err(format!("seed {seed}, boot {boot}: recovery failed: {error}"));
            }
        }
        disk.crash(crash);
    }
    Ok(())
}

/// Runs one boot: verifies the recovered state, then applies random operations until the disk fails
/// or all operations are done.
async fn run_boot(
    log: &Arc<SegmentLog>,
    models: &mut [Model],
    random: &mut StdRng,
) -> Result<(), String> {
    let logs: Vec<Replica> = (0..).map(|id| log.replica(id)).take(models.len()).collect();
    for (log, model) in logs.iter().zip(&mut *models) {
        match Content::of(log).await {
            // If the disk crashes during the read, the state cannot be verified.
            Err(error) if error.to_string().contains("has crashed") => return Ok(()),
            recovered => {
                recovered.map_err(|e| e.to_string()).and_then(|recovered| model.check(recovered))
            }
        }
        .map_err(|e| format!("partition {}: {e}", log.id()))?;
    }
    for _ in 0..random.random_range(0..60) {
        let mut plans: Vec<Plan> = models.iter().map(Plan::new).collect();
        let submitted: Vec<(usize, Vec<Step>)> = (0..random.random_range(1..5))
            .map(|_| {
                let id = random.random_range(0..plans.len());
                (id, plans[id].steps(random))
            })
            .collect();
        let waiting = submitted.iter().map(|(id, steps)| submit(&logs[*id], steps)).collect();
        let results = join_all(waiting).await;
        let closed = results.iter().any(|outcome| matches!(outcome, Err(LogError::Closed { .. })));
        for ((id, steps), outcome) in submitted.iter().zip(results) {
            models[*id]
                .record_result(steps, &outcome)
                .map_err(|e| format!("partition {id}: {e}"))?;
        }
        if closed {
            return Ok(());
        }
        for (log, model) in logs.iter().zip(&mut *models) {
            model.narrow(log).map_err(|e| format!("partition {}: {e}", log.id()))?;
        }
    }
    Ok(())
}

/// The expected bounds of a partition's log, used to generate the next operations.
struct Plan {
    purged: u64,
    last: Position,
}

impl Plan {
    fn new(model: &Model) -> Self {
        let newest = model.newest();
        Self { purged: newest.purged.index, last: newest.last }
    }

    fn steps(&mut self, random: &mut StdRng) -> Vec<Step> {
        let Position { term, index } = self.last;
        let payload = |random: &mut StdRng| {
            let mut bytes = random.random::<u64>().to_le_bytes().to_vec();
            bytes.resize(random.random_range(8..6000), bytes[0]);
            Bytes::from(bytes)
        };
        match random.random_range(0..100) {
            0..20 => {
                self.last = Position { term: term.max(1), index: index + 1 };
                vec![Step::Next(payload(random))]
            }
            20..60 => (0..random.random_range(1..5))
                .map(|_| {
                    self.last.index += 1;
                    self.last.term += u64::from(random.random_bool(0.1));
                    Step::Append(self.last, payload(random))
                })
                .collect(),
            60..70 => {
                self.purged = random.random_range(self.purged..=index + 1).min(index);
                vec![Step::Purge(self.purged)]
            }
            70..80 => {
                // Occasionally generate a truncation that must be refused.
                let after = random.random_range(self.purged.saturating_sub(1)..=index);
                if after >= self.purged {
                    self.last.index = after;
                }
                vec![Step::Truncate(after)]
            }
            80..82 => {
                self.last = Position { term, index: index + random.random_range(1..4) };
                self.purged = self.last.index;
                vec![Step::Skip(self.last)]
            }
            // Both entries must be refused, even though the second alone would be valid.
            82..84 => (index..index + 2)
                .map(|index| Step::Append(Position { term, index }, payload(random)))
                .collect(),
            _ => {
                let (term, node) = (random.random_range(0..9), random.random_range(0..3));
                vec![Step::Vote(Vote { term, node, committed: random.random() })]
            }
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "environment variables select the seed and run length"
)]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[tokio::test]
async fn crashes_never_lose_acknowledged_operations() {
    if let Some(seed) = setting("VARVE_SIM_SEED") {
        assert_eq!(run(seed, SimDisk::new(seed), &Phase::default()).await, Ok(()));
        return;
    }
    let crashes = setting("VARVE_SIM_CRASHES").unwrap_or(3000);
    for seed in 0..crashes.div_ceil(BOOTS) {
        let result = run(seed, SimDisk::new(seed), &Phase::default()).await;
        assert_eq!(result, Ok(()), "VARVE_SIM_SEED={seed}");
    }
}

#[tokio::test]
async fn simulation_is_deterministic() {
    for seed in 0..10 {
        let disks = [SimDisk::new(seed), SimDisk::new(seed)];
        for disk in &disks {
            run(seed, disk.clone(), &Phase::default()).await.unwrap();
        }
        assert_eq!(disks[0].changes(), disks[1].changes(), "seed {seed}");
    }
}

/// Disables the syncs that match `site` and asserts that some seed below `within` detects it.
async fn assert_missing_sync_is_detected(within: u64, site: fn(&SyncCall<'_>, &Phase) -> bool) {
    for seed in 0..within {
        let (disk, phase) = (SimDisk::new(seed), Phase::default());
        let during = phase.clone();
        disk.ignore_syncs(move |sync| site(sync, &during));
        if let Err(loss) = run(seed, disk, &phase).await {
            println!("detected: {loss}");
            return;
        }
    }
    panic!("no seed below {within} detected the missing sync");
}

/// Disables the batch sync in `write_batch` (`writer.rs`).
#[tokio::test]
async fn missing_batch_sync_is_detected() {
    assert_missing_sync_is_detected(40, |sync, phase| {
        !sync.is_dir && phase.is(RUNNING) && sync.last_offset > Some(0)
    })
    .await;
}

/// Disables the segment header sync in `rotate` (`files.rs`).
#[tokio::test]
async fn missing_header_sync_is_detected() {
    assert_missing_sync_is_detected(2000, |sync, phase| {
        !sync.is_dir && phase.is(RUNNING) && sync.last_offset == Some(0)
    })
    .await;
}

/// Disables the directory sync for a new segment in `rotate` (`files.rs`).
#[tokio::test]
async fn missing_directory_sync_for_new_segment_is_detected() {
    assert_missing_sync_is_detected(40, |sync, phase| sync.is_dir && phase.is(RUNNING)).await;
}

/// Disables the sync of the last recovered batch in `make_durable` (`recover.rs`).
#[tokio::test]
async fn missing_sync_of_recovered_batch_is_detected() {
    assert_missing_sync_is_detected(2000, |sync, phase| !sync.is_dir && phase.is(OPENING)).await;
}

/// Disables the directory sync in `recover` (`recover.rs`).
#[tokio::test]
async fn missing_directory_sync_in_recovery_is_detected() {
    assert_missing_sync_is_detected(2000, |sync, phase| {
        sync.is_dir && phase.is(OPENING) && sync.path == dir()
    })
    .await;
}

/// Disables the sync of the WAL directory's parent in `Disk::create_dir_all`.
#[tokio::test]
async fn missing_parent_directory_sync_is_detected() {
    assert_missing_sync_is_detected(40, |sync, _| sync.is_dir && sync.path != dir()).await;
}
