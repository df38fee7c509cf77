#!/usr/bin/env bash
# Runs one test tier, then prints the totals and the list of skipped tests.
#
# Usage: tests/run.sh quick|long [TEST NAME FILTER...]
set -uo pipefail
cd "$(dirname "$0")/.." || exit

export VARVE_TEST_TIER=${1:?usage: tests/run.sh quick|long [FILTER...]}
arguments=("${@:2}")
if [[ $VARVE_TEST_TIER == long ]]; then
  # Tests in a `subprocess` module are entry points that other tests start.
  arguments+=(--include-ignored --skip subprocess::)
fi

log=$(mktemp)
trap 'rm -f "$log"' EXIT
cargo test --release --workspace --no-fail-fast -- ${arguments[@]+"${arguments[@]}"} 2>&1 | tee "$log"
status=${PIPESTATUS[0]}

printf '\n== Slowest test programs\n'
awk '/^ *Running / { program = $NF; gsub(/^.*\/|-[0-9a-f]+\)$/, "", program) }
     /^test result:/ { printf "%8.1f s  %s\n", $NF, program }' "$log" | sort -rn | sed -n 1,8p

# One line per skip: remedy, test and reason. varve_testkit::dependency writes the SKIPPED lines.
skips=$(awk -F ' [|] ' '
  /^SKIPPED / { print $3 "\t" substr($1, 9) "\t" $2 }
  /^test .* ignored, long tier$/ { split($0, word, " "); print "run `make test-long`\t" word[2] "\tlong tier" }
' "$log" | sort -u)

printf '\n== Totals\n'
awk '/^test result:/ { passed += $4; failed += $6; seconds += $NF }
     END { printf "The tests ran for %d s.\n%d passed, %d failed\n", seconds, passed, failed }' "$log"

printf '\n== Skipped tests\n'
if [[ -z $skips ]]; then
  echo "None."
else
  awk -F '\t' '$1 != remedy { remedy = $1; print "To enable these tests, " remedy ":" }
               { print "  " $2 " (" $3 ")" }' <<<"$skips"
  if grep -q '^SKIPPED ' "$log"; then
    echo "Cargo counts a test as passed if it returns early because a dependency is missing."
  fi
fi
exit "$status"
