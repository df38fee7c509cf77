//! The test tier, which determines how much work a randomized test does, and whether a test may use
//! external programs. `tests/tiers.toml` defines the tiers and sets `VARVE_TEST_TIER`.

use crate::env;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Short runs without external programs.
    Quick,
    /// Short runs. Plain `cargo test` also uses this tier.
    System,
    /// Full-size runs.
    Long,
}

impl Tier {
    pub(crate) fn current() -> Self {
        match env("VARVE_TEST_TIER").as_deref() {
            Some("quick") => Self::Quick,
            None | Some("system") => Self::System,
            Some("long") => Self::Long,
            Some(other) => panic!("VARVE_TEST_TIER must be quick, system or long, got {other:?}"),
        }
    }
}

/// Returns `long` in the long tier and `quick` otherwise.
///
/// # Panics
/// Panics if `VARVE_TEST_TIER` is set to a value other than `quick`, `system` or `long`.
pub fn by_tier<T>(quick: T, long: T) -> T {
    if Tier::current() == Tier::Long { long } else { quick }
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

/// Returns the first seed of a randomized test, if `VARVE_SEED` is set to a number.
pub fn seed() -> Option<u64> {
    env("VARVE_SEED")?.parse().ok()
}
