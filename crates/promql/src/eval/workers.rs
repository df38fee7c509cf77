//! Parallel processing of batches, on the query's own thread and on any idle threads of the
//! engine's shared pool.

use std::sync::Mutex;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use rayon_core::{ThreadPool, ThreadPoolBuilder};
use varve_model::Error;
use varve_runtime::cpu;

use super::context::{Context, locked};

/// Number of batches per thread in one round. A round is a group of batches that are processed in
/// parallel.
///
/// Larger rounds reduce the time that threads wait for each other, but all results of a round may be
/// held in memory together.
const BATCHES_PER_THREAD: usize = 8;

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

/// Applies `work` to each batch of a stream. Batches that are ready at the same time are processed in parallel.
///
/// `then` receives the results in the order of the stream, usually on the thread that has just computed
/// them. The returned stream has the results that `then` does not consume, and the first error of a round.
pub(crate) fn map_parallel<'a, T: Send + 'a, R: Send + 'a>(
    ctx: &'a Context<'a>,
    batches: BoxStream<'a, Result<T, Error>>,
    work: impl Fn(T) -> Result<R, Error> + Send + Sync + 'a,
    mut then: impl FnMut(R) -> Result<Option<R>, Error> + Send + 'a,
) -> BoxStream<'a, Result<R, Error>> {
    let workers = ctx.workers;
    let work = move |batch: Result<T, Error>| {
        ctx.check()?;
        work(batch?)
    };
    let run = move |round| {
        let mut results: Vec<Result<R, Error>> = Vec::new();
        run_parallel(workers, round, &work, |result| {
            if results.last().is_none_or(Result::is_ok) {
                results.extend(result.and_then(&mut then).transpose());
            }
        });
        stream::iter(results)
    };
    let round = if workers.threads == 1 { 1 } else { workers.threads * BATCHES_PER_THREAD };
    batches.ready_chunks(round).flat_map(run).boxed()
}

/// Applies `work` to all items in parallel, and passes the results to `consume` in order.
fn run_parallel<T: Send, R: Send>(
    workers: &Workers,
    items: Vec<T>,
    work: &(impl Fn(T) -> R + Sync),
    consume: impl FnMut(R) + Send,
) {
    let threads = workers.threads.min(items.len());
    let Some(pool) = workers.pool.as_ref().filter(|_| threads > 1) else {
        return items.into_iter().map(work).for_each(consume);
    };
    let results: Vec<Mutex<Option<R>>> = items.iter().map(|_| Mutex::new(None)).collect();
    let queue = Mutex::new(items.into_iter().zip(&results));
    let next = || locked(&queue).next();
    let consumer = Mutex::new((consume, 0));
    // No thread waits for its turn. A result that is early is consumed together with an earlier one.
    let consume_ready = || {
        let Ok(mut consumer) = consumer.try_lock() else { return };
        let (consume, consumed) = &mut *consumer;
        while let Some(result) = results.get(*consumed).and_then(|slot| locked(slot).take()) {
            consume(result);
            *consumed += 1;
        }
    };
    let take = || {
        while let Some((item, slot)) = next() {
            let result = work(item);
            *locked(slot) = Some(result);
            consume_ready();
        }
    };
    let delegated = Mutex::new(Duration::ZERO);
    let help = || {
        let before = cpu::thread_time();
        take();
        let used = cpu::thread_time().saturating_sub(before);
        *locked(&delegated) += used;
    };
    pool.in_place_scope(|scope| {
        (1..threads).for_each(|_| scope.spawn(|_| help()));
        take();
    });
    cpu::add_delegated(*locked(&delegated));
    consume_ready();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_input_order_for_any_thread_count() {
        for threads in [0, 1, 2, 3, 8] {
            let workers = Workers::new(threads);
            for items in [0, 1, 2, 50] {
                let mut done = Vec::new();
                run_parallel(&workers, (0..items).collect(), &|i| i * 2, |i| done.push(i));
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
        run_parallel(&workers, vec![(), ()], &work, drop);
        assert!(cpu::thread_time() - before >= 2 * each);
    }

    #[test]
    #[should_panic(expected = "injected panic")]
    fn worker_panic_propagates_to_the_query() {
        let work = |i: usize| assert!(i < 40, "injected panic");
        run_parallel(&Workers::new(3), (0..50).collect(), &work, drop);
    }
}
