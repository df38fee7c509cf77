//! Divides work whose cost a client controls into short time slices. Between two slices, the work
//! releases its lock or its async worker, and can be canceled.
//!
//! The work reports an upper bound of its *cost*, in units of about ten nanoseconds. The clock is
//! read only after a substantial cost, so ordinary requests never read it.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use crate::blocking::{block_in_place, cores, needs_handover};

/// Length of a slice.
const LENGTH: Duration = Duration::from_millis(2);
/// The cost between two readings of the clock.
const COST_PER_READING: usize = 1 << 16;
/// Maximum cost of work that [`block_if_costly`] runs on an async worker. It is small, because callers
/// repeat such work for many values.
const MAX_INLINE_COST: usize = 1 << 14;

/// Permits to queue for an async worker, one per CPU core. Any number of long computations therefore
/// delay another task by only a few slices.
static QUEUED: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(cores()));

/// Runs `work`, which cannot pause. If its cost is high, another thread takes over the async worker.
#[inline]
pub fn block_if_costly<T>(cost: usize, work: impl FnOnce() -> T) -> T {
    if cost > MAX_INLINE_COST { block_in_place(work) } else { work() }
}

/// The current time slice of a computation.
#[derive(Debug, Default)]
pub struct TimeSlice {
    /// The time of the first reading of the clock.
    started: Option<Instant>,
    /// The cost since the last reading.
    cost: usize,
    is_over: bool,
}

impl TimeSlice {
    /// Records work of the given cost.
    #[inline]
    pub fn spend(&mut self, cost: usize) {
        self.cost = self.cost.saturating_add(cost);
        if self.cost >= COST_PER_READING {
            self.read_clock();
        }
    }

    #[cold]
    fn read_clock(&mut self) {
        let now = Instant::now();
        self.is_over = now - *self.started.get_or_insert(now) >= LENGTH;
        self.cost = 0;
    }

    /// Returns whether the work must pause.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Calls `step` until it returns a result along with its cost, or until the slice is over.
    #[inline]
    pub fn try_run<T>(&mut self, mut step: impl FnMut() -> (usize, Option<T>)) -> Option<T> {
        while !self.is_over {
            let (cost, result) = step();
            self.spend(cost);
            if result.is_some() {
                return result;
            }
        }
        None
    }

    /// Calls `step` until it returns a result along with its cost. Other tasks run between slices.
    pub async fn run<T>(&mut self, mut step: impl FnMut() -> (usize, Option<T>)) -> T {
        loop {
            if let Some(result) = self.try_run(&mut step) {
                return result;
            }
            self.pause_if_over().await;
        }
    }

    /// Records work whose cost is unknown, and lets other tasks run if the slice is over.
    pub async fn checkpoint(&mut self) {
        self.spend(COST_PER_READING);
        self.pause_if_over().await;
    }

    /// If the slice is over, lets other tasks run and starts the next slice.
    pub async fn pause_if_over(&mut self) {
        if self.is_over {
            if needs_handover() {
                // A stream may stop polling this future, so a task of its own holds the permit.
                let _ = crate::spawn(async {
                    let _permit = QUEUED.acquire().await;
                    tokio::task::yield_now().await;
                })
                .await;
            } else {
                tokio::task::yield_now().await;
            }
            *self = Self { started: Some(Instant::now()), ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn endless_work_shares_its_thread_and_stops_when_aborted() {
        let endless = || tokio::spawn(async { TimeSlice::default().run(|| (1, None::<()>)).await });
        let tasks: Vec<_> = (0..20).map(|_| endless()).collect();
        tokio::time::sleep(5 * LENGTH).await;
        for task in tasks {
            task.abort();
            assert!(task.await.unwrap_err().is_cancelled());
        }
    }
}
