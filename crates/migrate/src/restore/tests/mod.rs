//! Generated schedules of a bucket's life, with backups and plain copies that are slow, reordered or
//! killed. Each restore must equal the model, or name the periods that it lacks. The last
//! backup follows an accident or a planned change, and must not prune history that the bucket lacks.
//!
//! `VARVE_SEED` selects the first schedule, and `VARVE_CASES` their number.

mod accidents;
mod checks;
mod copies;
mod history;
mod site;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_model::format;
use varve_runtime::SimScheduler;

use self::copies::{Backups, PlainCopy};
use self::history::History;

/// Seeds that have found a fault.
const REGRESSIONS: [u64; 5] = [1169, 1392, 3745, 4121, 4358];

async fn run_schedule(seed: u64) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut history = History::new(rng);
    let (mut backups, mut copy) = (Backups::new(&history), PlainCopy::new(rng));
    history.write(rng).await;
    for _ in 0..rng.random_range(8..30) {
        match rng.random_range(0..10) {
            0..6 => history.step(rng).await,
            6..8 => backups.step(&history, rng).await,
            _ => copy.step(&history, rng).await,
        }
    }
    backups.finish(&history).await;
    match rng.random_range(0..3) {
        0 => checks::restore_of_bucket(&history, &backups, rng).await,
        _ if rng.random_bool(0.3) => checks::restore_of_tenant(&history, &backups, rng).await,
        _ => checks::restore_of_copy(&history, &mut copy, rng).await,
    }
    accidents::backup_after_event(history, &backups, rng).await;
}

#[test]
fn restores_equal_the_model_or_name_the_missing_periods() {
    format::activate(format::NEWEST);
    let first = varve_testkit::seed().unwrap_or(0);
    let mut failed = Vec::new();
    for seed in (first..first + varve_testkit::cases(40, 5000)).chain(REGRESSIONS) {
        let run = || {
            // Block IDs determine the order in which a plain copy reaches the blocks.
            let scheduler = SimScheduler::new(seed);
            scheduler.use_threads(true);
            scheduler.enter();
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .start_paused(true)
                .on_thread_start(move || scheduler.enter())
                .build();
            runtime.expect("start a runtime").block_on(run_schedule(seed));
        };
        let thread = std::thread::Builder::new().name(format!("seed {seed}"));
        let result = std::thread::scope(|scope| {
            thread.spawn_scoped(scope, run).expect("start a thread").join()
        });
        failed.extend(result.err().map(|_| seed));
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}
