//! Parallel processing of batches, on the query's own thread and on any idle threads of the
//! engine's shared pool.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use varve_model::Error;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use rayon_core::{ThreadPool, ThreadPoolBuilder};
use varve_runtime::cpu;

use super::context::Context;

/// Number of batches per thread in one round. A round is a group of batches that are processed in
/// parallel. The maximum size of a round is never less than `MIN_BATCHES`.
///
/// Larger rounds reduce the time that threads wait for each other, but all results of a round are
/// held in memory together.
const BATCHES_PER_THREAD: usize = 4;
const MIN_BATCHES: usize = 32;

/// The thread pool shared by all queries of an engine.
#[derive(Debug)]
pub(crate) struct Workers {
    pool: Option<ThreadPool>,
    /// Maximum number of threads per query, including the query's own thread.
    threads: usize,
}

impl Workers {
    /// Creates a pool that lets a query use `threads` threads, including its own. If the threads
    /// cannot be spawned, queries run single-threaded.
    pub(crate) fn new(threads: usize) -> Self {
        let others = threads.saturating_sub(1);
        let builder = ThreadPoolBuilder::new().num_threads(others);
        let build = |b: ThreadPoolBuilder| b.thread_name(|i| format!("query-{i}")).build().ok();
        let pool = (others > 0).then(|| build(builder)).flatten();
        let threads = if pool.is_some() { threads } else { 1 };
        Self { pool, threads }
    }
}

/// Applies `work` to each batch of a stream and returns the results in the same order. Batches that
/// are ready at the same time are processed in parallel.
pub(crate) fn map_parallel<'a, T: Send + 'a, R: Send + 'a>(
    ctx: &'a Context<'a>,
    batches: BoxStream<'a, Result<T, Error>>,
    work: impl Fn(T) -> Result<R, Error> + Send + Sync + 'a,
) -> BoxStream<'a, Result<R, Error>> {
    let workers = ctx.workers;
    let work = move |batch: Result<T, Error>| {
        ctx.check()?;
        work(batch?)
    };
    if workers.threads == 1 {
        return batches.map(work).boxed();
    }
    let rounds = batches.ready_chunks((workers.threads * BATCHES_PER_THREAD).max(MIN_BATCHES));
    rounds.flat_map(move |round| stream::iter(run_parallel(workers, round, &work))).boxed()
}

/// Applies `work` to all items in parallel and returns the results in order.
fn run_parallel<T: Send, R: Send>(
    workers: &Workers,
    items: Vec<T>,
    work: &(impl Fn(T) -> R + Sync),
) -> Vec<R> {
    let threads = workers.threads.min(items.len());
    let Some(pool) = workers.pool.as_ref().filter(|_| threads > 1) else {
        return items.into_iter().map(work).collect();
    };
    let queue = Mutex::new(items.into_iter().enumerate());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let done = Mutex::new(Vec::new());
    let take = || {
        let mut own = Vec::new();
        while let Some((index, item)) = next() {
            own.push((index, work(item)));
        }
        done.lock().unwrap_or_else(PoisonError::into_inner).extend(own);
    };
    let delegated = Mutex::new(Duration::ZERO);
    let help = || {
        let before = cpu::thread_time();
        take();
        let used = cpu::thread_time().saturating_sub(before);
        *delegated.lock().unwrap_or_else(PoisonError::into_inner) += used;
    };
    pool.in_place_scope(|scope| {
        (1..threads).for_each(|_| scope.spawn(|_| help()));
        take();
    });
    cpu::add_delegated(delegated.into_inner().unwrap_or_else(PoisonError::into_inner));
    let mut done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
    done.sort_unstable_by_key(|(index, _)| *index);
    done.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_input_order_for_any_thread_count() {
        for threads in [0, 1, 2, 3, 8] {
            let workers = Workers::new(threads);
            for items in [0, 1, 2, 50] {
                let done = run_parallel(&workers, (0..items).collect(), &|i| i * 2);
                assert_eq!(done, (0..items).map(|i| i * 2).collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn cpu_time_of_pool_threads_is_charged_to_the_query() {
        let (barrier, each) = (std::sync::Barrier::new(2), Duration::from_millis(5));
        let work = |()| {
            // The barrier makes each thread process one item.
            barrier.wait();
            let start = cpu::thread_time();
            while cpu::thread_time() - start < each {}
        };
        let (workers, before) = (Workers::new(2), cpu::thread_time());
        run_parallel(&workers, vec![(), ()], &work);
        assert!(cpu::thread_time() - before >= 2 * each);
    }

    #[test]
    #[should_panic(expected = "injected panic")]
    fn worker_panic_propagates_to_the_query() {
        let work = |i: usize| assert!(i < 40, "injected panic");
        run_parallel(&Workers::new(3), (0..50).collect(), &work);
    }
}
