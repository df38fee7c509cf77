//! Estimates the share of an import that is done.
//!
//! The unit of work is a chunk, which is counted once when it is read and once when it is written.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Job;

/// The work of all jobs.
#[derive(Default)]
pub(super) struct Progress {
    total: AtomicU64,
    done: AtomicU64,
}

impl Progress {
    /// Adds a job that has not started yet.
    pub(super) fn plan(&self, job: &Job) {
        self.total.fetch_add(work(job), Ordering::Relaxed);
    }

    /// Removes a planned job that needs no work.
    pub(super) fn cancel(&self, job: &Job) {
        self.total.fetch_sub(work(job), Ordering::Relaxed);
    }

    /// Starts a planned job. All of its work counts as done when the result is dropped.
    pub(super) fn start(&self, job: &Job) -> JobProgress<'_> {
        JobProgress { all: self, left: work(job) }
    }

    /// Returns the share of the work that is done, from 0 to 1.
    pub(super) fn share(&self) -> f64 {
        self.done.load(Ordering::Relaxed) as f64 / self.total.load(Ordering::Relaxed).max(1) as f64
    }
}

/// The remaining work of a running job.
pub(super) struct JobProgress<'a> {
    all: &'a Progress,
    left: u64,
}

impl JobProgress<'_> {
    pub(super) fn add_chunks(&mut self, chunks: usize) {
        // The last unit is the commit.
        let work = (chunks as u64).min(self.left - 1);
        self.left -= work;
        self.all.done.fetch_add(work, Ordering::Relaxed);
    }
}

impl Drop for JobProgress<'_> {
    fn drop(&mut self) {
        self.all.done.fetch_add(self.left, Ordering::Relaxed);
    }
}

fn work(job: &Job) -> u64 {
    let chunks = job.blocks.iter().map(|block| block.meta.stats.num_chunks.min(u32::MAX.into()));
    2 * chunks.sum::<u64>() + 1
}
