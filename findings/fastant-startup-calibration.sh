#!/usr/bin/env bash
# A program that links fastant 0.1.11 spends at least 20 ms in a busy loop before `main`, even if it
# never reads the clock. On x86 Linux with a stable TSC, the crate calibrates the counter in a
# constructor, and no feature disables this. foyer 0.22 depends on fastant, so every command of a
# binary with a foyer cache pays this cost.
#
# Output seen:
#   without fastant: 1 ms per start
#   with fastant: 23 ms per start
set -euo pipefail
grep -q tsc /sys/devices/system/clocksource/clocksource0/current_clocksource 2>/dev/null ||
  grep -qw nonstop_tsc /proc/cpuinfo || { echo "this machine has no stable TSC" >&2; exit 2; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir -p src/bin
cat >Cargo.toml <<'TOML'
[package]
name = "finding"
edition = "2024"

[dependencies]
fastant = "=0.1.11"
TOML
echo 'fn main() {}' >src/bin/without.rs
cat >src/bin/with.rs <<'RUST'
fn main() {
    if std::env::args().count() > 1 {
        println!("{:?}", fastant::Instant::now());
    }
}
RUST
cargo build --quiet --release --target-dir target

milliseconds() { # PROGRAM
  local start
  start=$(date +%s%N)
  for _ in {1..50}; do "target/release/$1"; done
  echo $((($(date +%s%N) - start) / 50000000))
}
without=$(milliseconds without) with=$(milliseconds with)
echo "without fastant: $without ms per start"
echo "with fastant: $with ms per start"
((with >= 20 && without < 10)) || { echo "the behavior has changed" >&2; exit 1; }
