#!/usr/bin/env bash
# Repeats the chaos test (tests/system/chaos.rs) with a new seed each time.
#   MINUTES=60   how long to start new runs
set -euo pipefail
cd "$(dirname "$0")/.."
for ((seed = 2; SECONDS < 60 * ${MINUTES:-60}; seed++)); do
  VARVE_SEED=$seed cargo test --test system chaos:: -- --ignored --nocapture
done
