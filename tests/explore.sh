#!/usr/bin/env bash
# Runs the randomized tests with a new seed in each round, until a test fails.
# Each round prints the environment variables that reproduce it.
#   ROUNDS=10   number of rounds (default: unlimited)
#   MINUTES=60  time after which no new round starts, excluding the build (default: unlimited)
set -euo pipefail
cd "$(dirname "$0")/.."
export VARVE_TEST_TIER=long
random_seed() { od -An -N4 -tu4 /dev/urandom | tr -d ' '; }
cargo test --no-run
deadline=$((SECONDS + 60 * ${MINUTES:-1000000}))
for ((round = 1; round <= ${ROUNDS:-1000000} && SECONDS < deadline; round++)); do
  seed=$(random_seed)
  printf '\n== round %d: PROPTEST_RNG_SEED=%s VARVE_SEED=%s VARVE_SIM_SEED=%s\n' "$round" "$seed" "$seed" "$seed"
  # Run the libraries' property tests, then the ingester's crash simulation.
  PROPTEST_RNG_SEED=$seed cargo test --lib --test block --test bucket --test engine
  VARVE_SIM_SEED=$seed VARVE_SIM_CRASHES=20000 \
    cargo test --test ingester crashes_never_lose_acknowledged_samples
  # Kill real processes at random, then compare random queries with the oracle.
  VARVE_SEED=$seed cargo test --test system random_kills:: -- --include-ignored
  target/debug/varve-differ --binary target/debug/varve --seed "$seed" --rounds 10
done
