//! Seeds for randomized tests. Seeds are fixed by default, and `VARVE_SEED` overrides them. `make
//! explore` sets it to random values.

/// Prints and returns the seed for `test`: the value of `VARVE_SEED`, or 1 by default.
pub fn seed(test: &str) -> u64 {
    let seed = from_env().unwrap_or(1);
    eprintln!("{test}: VARVE_SEED={seed}");
    seed
}

/// Returns the value of `VARVE_SEED`, if it is set to a number.
#[expect(clippy::disallowed_methods, reason = "the seed to replay is read from the environment")]
pub fn from_env() -> Option<u64> {
    std::env::var("VARVE_SEED").ok().and_then(|s| s.parse().ok())
}
