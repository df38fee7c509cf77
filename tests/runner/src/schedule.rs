//! Decides which jobs run at the same time.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::cpu_load;
use crate::plan::{Job, Lane};

/// Calls `run_job` for all jobs: first for up to `concurrency` jobs at a time, of which at most one
/// is heavy, and then for one exclusive job at a time. Meanwhile, one background job per core uses
/// the idle CPU time.
///
/// More jobs than cores start only while CPU time is available. Servers and workloads do periodic
/// work, so a test that waits for the CPU also needs more of it.
pub(crate) fn run<'a>(
    jobs: &'a [Job<'a>],
    concurrency: usize,
    run_job: impl Fn(&'a Job<'a>) + Sync,
) {
    let [background, heavy, concurrent, exclusive] =
        [Lane::Background, Lane::Heavy, Lane::Concurrent, Lane::Exclusive]
            .map(|lane| Queue::new(jobs, lane));
    let drain = |queue: &Queue<'a>| std::iter::from_fn(|| queue.pop()).for_each(&run_job);
    // One thread at a time observes the CPUs, so that it sees the load of the previous job.
    let observer = Mutex::new(());
    let drain_with_spare_cpu = || {
        let next = || {
            let _turn = observer.lock();
            while !concurrent.is_empty() && !cpu_load::has_capacity() {}
            concurrent.pop()
        };
        std::iter::from_fn(next).for_each(&run_job);
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        (0..cores).for_each(|_| drop(scope.spawn(|| drain(&background))));
        thread::scope(|scope| {
            (1..cores.min(concurrency)).for_each(|_| drop(scope.spawn(|| drain(&concurrent))));
            (cores..concurrency).for_each(|_| drop(scope.spawn(drain_with_spare_cpu)));
            drain(&heavy);
            drain(&concurrent);
        });
        drain(&exclusive);
    });
}

/// The jobs of one lane, which several threads can take.
struct Queue<'a> {
    jobs: Vec<&'a Job<'a>>,
    next: AtomicUsize,
}

impl<'a> Queue<'a> {
    fn new(jobs: &'a [Job<'a>], lane: Lane) -> Self {
        Self { jobs: jobs.iter().filter(|job| job.lane == lane).collect(), next: 0.into() }
    }

    fn pop(&self) -> Option<&'a Job<'a>> {
        self.jobs.get(self.next.fetch_add(1, Ordering::Relaxed)).copied()
    }

    fn is_empty(&self) -> bool {
        self.next.load(Ordering::Relaxed) >= self.jobs.len()
    }
}
