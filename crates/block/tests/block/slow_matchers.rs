//! Tests that a slow matcher never keeps the thread of an async task.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use varve_block::BlockReader;
use varve_model::{Deletion, MatchOp, Matcher, PageBuilder};
use varve_runtime::cpu::thread_time;

use crate::common::{self, WINDOW, run};

/// Runs `read` until it has used 100 ms of CPU time. Fails if it ends earlier, or if one poll takes
/// more CPU time than that.
fn assert_yields<T>(name: &str, read: impl Future<Output = T>) {
    const LIMIT: Duration = Duration::from_millis(100);
    run(async {
        let (mut read, start, started) = (pin!(read), thread_time(), Instant::now());
        while thread_time() - start < LIMIT {
            let before = thread_time();
            assert!(futures::poll!(read.as_mut()).is_pending(), "{name} is not slow");
            assert!(thread_time() - before < LIMIT, "{name} blocks for {:?}", started.elapsed());
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn slow_matchers_yield_in_all_reads() {
    // Nearly every byte of these values leads to a new state of the lazy DFA.
    let value = |seed: u64| -> String {
        let numbers = (seed << 10..(seed + 1) << 10).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        numbers.map(|number| format!("{number:b}")).collect()
    };
    let series = |i| {
        let labels = common::labels(&[("__name__", "m"), ("a", &value(i))]);
        common::floats(labels, &[1000], |_| 1.0)
    };
    let dir = tempfile::tempdir().unwrap();
    let block = common::write(dir.path(), WINDOW, &mut (0..10).map(series).collect::<Vec<_>>());
    let slow = vec![Matcher::new(MatchOp::Regex, "a", ".*1.{1000}x").unwrap()];
    let check = |reader: &BlockReader, matchers: &[Matcher]| {
        let mut page = PageBuilder::default();
        assert_yields("select", reader.select(matchers.to_vec(), WINDOW).try_concat());
        assert_yields("series", reader.series(matchers.to_vec(), 0).try_concat());
        assert_yields("usage", reader.usage(matchers.to_vec(), WINDOW.into()).try_concat());
        assert_yields("names", reader.label_names(matchers.to_vec(), &mut page));
        assert_yields("values", reader.label_values("a", matchers.to_vec(), &mut page));
    };
    let reader = common::reader(&block, dir.path());
    assert_yields("estimate", reader.estimate(slow.clone(), WINDOW));
    check(&reader, &slow);
    let deletion = Deletion { version: u64::MAX, selectors: vec![slow], range: WINDOW };
    check(&reader.with_deletions([&deletion]), &[]);
}

#[test]
fn large_fill_of_the_series_cache_occupies_no_worker() {
    let series = |i: usize| {
        let (name, value) = (format!("label_{}", i % 100), i.to_string());
        common::floats(common::labels(&[("__name__", "m"), (&name, &value)]), &[1000], |_| 1.0)
    };
    let dir = tempfile::tempdir().unwrap();
    let block = common::write(dir.path(), WINDOW, &mut (0..8000).map(series).collect::<Vec<_>>());
    varve_testkit::assert_frees_worker(move || {
        let reader = common::reader(&block, dir.path());
        let read = reader.select(vec![Matcher::equal("__name__", "m")], WINDOW).try_concat();
        futures::executor::block_on(read).unwrap();
    });
}
