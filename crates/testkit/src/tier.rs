//! The two test tiers, which determine how much work a randomized test does.
//!
//! `make test` runs the quick tier. `make test-long` sets `VARVE_TEST_TIER=long` and also runs the
//! tests marked `#[ignore = "long tier"]`.

use crate::env;

/// Returns `long` in the long tier and `quick` otherwise.
///
/// # Panics
/// Panics if `VARVE_TEST_TIER` is set to a value other than `quick` or `long`.
pub fn by_tier<T>(quick: T, long: T) -> T {
    match env("VARVE_TEST_TIER").as_deref() {
        None | Some("quick") => quick,
        Some("long") => long,
        Some(other) => panic!("VARVE_TEST_TIER must be quick or long, got {other:?}"),
    }
}

/// Returns the number of cases for a randomized test: `VARVE_CASES` if it is set, and otherwise
/// the number for the current tier.
///
/// # Panics
/// Panics if `VARVE_CASES` is not a number.
pub fn cases(quick: u64, long: u64) -> u64 {
    match env("VARVE_CASES") {
        Some(cases) => cases.parse().expect("VARVE_CASES is a number"),
        None => by_tier(quick, long),
    }
}
