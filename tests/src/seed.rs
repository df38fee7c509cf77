//! Seeds for randomized tests. Seeds are fixed by default, and `VARVE_SEED` overrides them. `make
//! explore` sets it to random values.

/// Prints and returns the seed for `test`: the value of `VARVE_SEED`, or 1 by default.
pub fn seed(test: &str) -> u64 {
    let seed = varve_testkit::seed().unwrap_or(1);
    eprintln!("{test}: VARVE_SEED={seed}");
    seed
}
