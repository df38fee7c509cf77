#!/usr/bin/env bash
# Builds the tests, and runs tiers of tests/tiers.toml with the runner in tests/runner.
#
# Usage: tests/run.sh TIER[,TIER...] [TEST NAME FILTER...]
set -euo pipefail
cd "$(dirname "$0")/.."

# The quick tier has no tests of the benchmarks and the fuzz targets, so it does not build them.
packages=--workspace
[[ ${1:?usage: tests/run.sh TIER[,TIER...] [FILTER...]} != quick ]] || packages=

artifacts=$(mktemp) memory_dir=
trap 'rm -rf "$artifacts" "$memory_dir"' EXIT
cargo test $packages --no-run --message-format=json-render-diagnostics >"$artifacts"
runner=$(sed -n 's|.*"executable":"\([^"]*/varve_test_runner\)".*|\1|p' "$artifacts")

# Tests with servers are much faster without disk syncs, but need several GB for their files.
if [[ -z ${VARVE_TEST_TMPDIR:-} && -w /dev/shm ]] &&
  (($(df -Pk /dev/shm | awk 'NR == 2 { print $4 }') > 8 * 1024 * 1024)); then
  memory_dir=$(mktemp -d -p /dev/shm)
  export VARVE_TEST_TMPDIR=$memory_dir
fi

# Cargo applies these settings of .cargo/config.toml only to the tests that it runs itself.
[[ $OSTYPE != darwin* ]] || ulimit -S -n 10240
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
"$runner" --config tests/tiers.toml --artifacts "$artifacts" \
  --times-dir "${runner%/*/*}/test-times" "$@"
