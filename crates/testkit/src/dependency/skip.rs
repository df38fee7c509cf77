//! Reports skipped tests to the runner in `tests/runner`, which does not count them as passed.

use std::cell::Cell;
use std::io::Write;

use crate::env;

thread_local! {
    /// Whether the test of this thread was reported. Each test has its own thread.
    static IS_REPORTED: Cell<bool> = const { Cell::new(false) };
}

/// Reports that the current test is skipped because only root can create `resource`.
///
/// # Panics
/// Panics in the same cases as [`Dependency::require`](super::Dependency::require).
pub fn skip_not_root(resource: &str) {
    let reason = format!("failed to create {resource}");
    report(&current_test(), &reason, "run the tests as root on Linux");
}

/// Returns whether the system is Linux. Otherwise reports that the current test is skipped because
/// it needs `feature`.
///
/// # Panics
/// Panics in the same cases as [`Dependency::require`](super::Dependency::require).
#[must_use]
pub fn require_linux(feature: &str) -> bool {
    let (test, is_linux) = (current_test(), cfg!(target_os = "linux"));
    if !is_linux {
        report(&test, &format!("only Linux supports {feature}"), "run the tests on Linux");
    }
    is_linux
}

/// Returns the name of the current test, which the test harness uses as the thread name.
pub(super) fn current_test() -> String {
    let thread = std::thread::current();
    let is_path = |name: &&str| name.chars().all(|c| c.is_alphanumeric() || "_:".contains(c));
    let name = thread.name().filter(is_path);
    name.expect("a test must require its dependencies before it uses other threads").to_owned()
}

/// Panics if tests must not run without a dependency.
pub(super) fn assert_allowed(reason: &str, remedy: &str) {
    assert!(
        env("VARVE_REQUIRE_DEPENDENCIES").is_none(),
        "{reason}, and VARVE_REQUIRE_DEPENDENCIES is set: {remedy}"
    );
}

/// Prints `SKIPPED test | reason | remedy`, at most once per test.
pub(super) fn report(test: &str, reason: &str, remedy: &str) {
    assert_allowed(reason, remedy);
    if !IS_REPORTED.replace(true) {
        // Unlike `eprintln!`, a direct write is not captured by the test harness, which discards
        // the output of passing tests.
        let line = format!("\nSKIPPED {test} | {} | {remedy}\n", reason.replace('|', "/"));
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_the_thread_of_a_test_can_skip_it() {
        assert!(current_test().ends_with("skip::tests::only_the_thread_of_a_test_can_skip_it"));
        assert!(std::thread::spawn(current_test).join().is_err());
        assert!(tokio::spawn(async { current_test() }).await.is_err());
    }
}
