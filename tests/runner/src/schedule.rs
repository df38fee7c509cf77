//! Decides which jobs run at the same time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::plan::{Job, Lane};

/// Calls `run_job` for all jobs: first for `concurrency` jobs at a time, of which at most one is
/// heavy, and then for one exclusive job at a time. Meanwhile, one background job per core uses the
/// idle CPU time.
pub(crate) fn run<'a>(
    jobs: &'a [Job<'a>],
    concurrency: usize,
    run_job: impl Fn(&'a Job<'a>) + Sync,
) {
    // Returns a function that runs jobs of `lane` until none is left. Several threads can call it.
    let worker = |lane: Lane| {
        let queue: Vec<&Job<'_>> = jobs.iter().filter(|job| job.lane == lane).collect();
        let (next, run_job) = (AtomicUsize::new(0), &run_job);
        move || {
            while let Some(job) = queue.get(next.fetch_add(1, Ordering::Relaxed)) {
                run_job(job);
            }
        }
    };
    let [background, heavy, concurrent, exclusive] =
        [Lane::Background, Lane::Heavy, Lane::Concurrent, Lane::Exclusive].map(worker);
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        (0..cores).for_each(|_| drop(scope.spawn(&background)));
        thread::scope(|scope| {
            (1..concurrency).for_each(|_| drop(scope.spawn(&concurrent)));
            heavy();
            concurrent();
        });
        exclusive();
    });
}
