#!/usr/bin/env bash
# Rust 1.95.0: a crate built with opt-level = "s" calls its dependency's unoptimized copy of a
# generic standard library function, even one marked #[inline], if that dependency is built with
# opt-level = 0 and uses the same instantiation. With opt-level = 3, the function is inlined.
#
# Output seen (number of external declarations of Range::next in the LLVM IR):
#   opt-level=s: 1, opt-level=3: 0
#
# A per-package override that disables optimization of a cold dependency can therefore slow down
# loops in a crate that is optimized for size.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
rustup toolchain list | grep -q '^1\.95\.0' || {
  export RUSTUP_HOME=$dir/rustup
  rustup toolchain install --profile minimal --no-self-update 1.95.0
}
rustc() { rustup run 1.95.0 rustc --edition 2024 --crate-type lib "$@"; }

cat >cold.rs <<'RUST'
pub fn count(n: usize) -> usize {
    let mut total = 0;
    for _ in 0..n { total += 1; }
    total
}
RUST
cat >hot.rs <<'RUST'
pub use cold::count;
#[unsafe(no_mangle)]
pub fn sum(values: &[u64]) -> u64 {
    let mut total = 0;
    for i in 0..values.len() { total += values[i]; }
    total
}
RUST
rustc -C opt-level=0 cold.rs

external_next_calls() {
  rustc -C "opt-level=$1" --extern cold=libcold.rlib --emit llvm-ir hot.rs
  grep -c '^declare.*range.*next' hot.ll || true
}
size=$(external_next_calls s) speed=$(external_next_calls 3)
echo "opt-level=s: $size, opt-level=3: $speed"
[[ $size == 1 && $speed == 0 ]] || { echo "the behavior has changed" >&2; exit 1; }
