//! Decides which jobs run at the same time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::plan::{Job, Lane};

/// Calls `run_job` for all jobs: first for `concurrency` concurrent jobs at a time, and then for one
/// exclusive job at a time. Meanwhile, one background job per core uses the idle CPU time.
pub(crate) fn run<'a>(
    jobs: &'a [Job<'a>],
    concurrency: usize,
    run_job: impl Fn(&'a Job<'a>) + Sync,
) {
    let run_lane = |lane: Lane, threads: usize| {
        let queue: Vec<&Job<'_>> = jobs.iter().filter(|job| job.lane == lane).collect();
        let next = AtomicUsize::new(0);
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while let Some(job) = queue.get(next.fetch_add(1, Ordering::Relaxed)) {
                        run_job(job);
                    }
                });
            }
        });
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        scope.spawn(|| run_lane(Lane::Background, cores));
        run_lane(Lane::Concurrent, concurrency);
        run_lane(Lane::Exclusive, 1);
    });
}
