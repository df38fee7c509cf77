//! Seeded crashes: random changes of several partitions (entries at positions
//! and after the last, truncations, purges, skips, votes), a disk that fills up,
//! a crash in the middle of any change to it, recovery, and again.
//!
//! What was acknowledged must be there; of what was not, any beginning may be
//! ([`Model`]); and no start may refuse. With any one sync taken out the same
//! run must find loss, or it proves nothing.
//!
//! `VARVE_SIM_CRASHES` sets how many crashes there are, `VARVE_SIM_SEED` runs
//! one seed again: equal seeds give equal runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use futures_join::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_disk::{Crash, SimDisk, Unsynced};

use super::model::{Content, Model, Step, ask};
use super::{dir, small};
use crate::{LogError, PartitionLog, Position, Replica, SegmentLog, SegmentLogConfig, Vote};

/// Waiting for several futures without a dependency.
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

/// What the log is doing.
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

/// Lives of a log on one disk.
const LIVES: u64 = 8;

/// Runs one seed; the error says what was lost.
async fn run(seed: u64, disk: SimDisk, phase: &Phase) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut models: [Model; 3] = Default::default();
    let mut disk = disk;
    let config = SegmentLogConfig { stepped: true, ..small() };
    for life in 0..LIVES {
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
                live(&log, &mut models, &mut random)
                    .await
                    .map_err(|e| format!("seed {seed}, life {life}: {e}"))?;
                phase.set(CLOSING);
                if random.random_bool(0.5) {
                    log.close();
                }
            }
            // A sync that fails is the disk's refusal, not ours.
            Err(error) if error.to_string().contains("simulated sync") => {}
            Err(_) if disk.has_crashed() => {}
            Err(error) => {
                return Err(format!("seed {seed}, life {life}: refused to start: {error}"));
            }
        }
        disk.crash(crash);
    }
    Ok(())
}

/// One life: check what is there, then change it until the disk stops.
async fn live(
    log: &Arc<SegmentLog>,
    models: &mut [Model],
    random: &mut StdRng,
) -> Result<(), String> {
    let logs: Vec<Replica> = (0..).map(|id| log.replica(id)).take(models.len()).collect();
    for (log, model) in logs.iter().zip(&mut *models) {
        match Content::of(log).await {
            // A crash while reading says nothing.
            Err(error) if error.to_string().contains("has crashed") => return Ok(()),
            found => found.map_err(|e| e.to_string()).and_then(|found| model.check(found)),
        }
        .map_err(|e| format!("partition {}: {e}", log.id()))?;
    }
    for _ in 0..random.random_range(0..60) {
        let mut plans: Vec<Plan> = models.iter().map(Plan::new).collect();
        let asked: Vec<(usize, Vec<Step>)> = (0..random.random_range(1..5))
            .map(|_| {
                let id = random.random_range(0..plans.len());
                (id, plans[id].steps(random))
            })
            .collect();
        let waiting = asked.iter().map(|(id, steps)| ask(&logs[*id], steps)).collect();
        let answers = join_all(waiting).await;
        let closed = answers.iter().any(|answer| matches!(answer, Err(LogError::Closed { .. })));
        for ((id, steps), answer) in asked.iter().zip(answers) {
            models[*id].answered(steps, &answer).map_err(|e| format!("partition {id}: {e}"))?;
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

/// Where a partition will stand, for choosing what to ask for next.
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
                // Now and then one that has to be refused.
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
            // Refused, although the second would follow.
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

#[expect(clippy::disallowed_methods, reason = "how a run is repeated, or made longer")]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[tokio::test]
async fn crashes_lose_nothing_that_was_acknowledged() {
    if let Some(seed) = setting("VARVE_SIM_SEED") {
        assert_eq!(run(seed, SimDisk::new(seed), &Phase::default()).await, Ok(()));
        return;
    }
    let crashes = setting("VARVE_SIM_CRASHES").unwrap_or(3000);
    for seed in 0..crashes.div_ceil(LIVES) {
        let result = run(seed, SimDisk::new(seed), &Phase::default()).await;
        assert_eq!(result, Ok(()), "VARVE_SIM_SEED={seed}");
    }
}

#[tokio::test]
async fn equal_seeds_give_equal_runs() {
    for seed in 0..10 {
        let disks = [SimDisk::new(seed), SimDisk::new(seed)];
        for disk in &disks {
            run(seed, disk.clone(), &Phase::default()).await.unwrap();
        }
        assert_eq!(disks[0].changes(), disks[1].changes(), "seed {seed}");
    }
}

/// With every sync of one place taken out, some seed below `within` finds it.
async fn check(within: u64, place: fn(&Unsynced<'_>, &Phase) -> bool) {
    for seed in 0..within {
        let (disk, phase) = (SimDisk::new(seed), Phase::default());
        let during = phase.clone();
        disk.ignore_syncs(move |sync| place(sync, &during));
        if let Err(found) = run(seed, disk, &phase).await {
            println!("found: {found}");
            return;
        }
    }
    panic!("no seed below {within} finds that this sync is missing");
}

/// `writer.rs` `write_batch`: the batch.
#[tokio::test]
async fn the_sync_of_a_batch_is_needed() {
    check(40, |sync, phase| !sync.is_dir && phase.is(RUNNING) && sync.last_offset > Some(0)).await;
}

/// `files.rs` `rotate`: the header of a segment, before its first batch.
#[tokio::test]
async fn the_sync_of_a_header_is_needed() {
    check(2000, |sync, phase| !sync.is_dir && phase.is(RUNNING) && sync.last_offset == Some(0))
        .await;
}

/// `files.rs` `rotate`: the name of a new segment.
#[tokio::test]
async fn the_sync_of_a_new_name_is_needed() {
    check(40, |sync, phase| sync.is_dir && phase.is(RUNNING)).await;
}

/// `recover.rs` `make_durable`: the last batch of a process that is gone.
#[tokio::test]
async fn the_sync_of_what_was_recovered_is_needed() {
    check(2000, |sync, phase| !sync.is_dir && phase.is(OPENING)).await;
}

/// `recover.rs` `recover`: the names that a process left that is gone.
#[tokio::test]
async fn the_sync_of_recovered_names_is_needed() {
    check(2000, |sync, phase| sync.is_dir && phase.is(OPENING) && sync.path == dir()).await;
}

/// `Disk::create_dir_all`: the folder itself.
#[tokio::test]
async fn the_sync_of_the_folder_above_is_needed() {
    check(40, |sync, _| sync.is_dir && sync.path != dir()).await;
}
