#!/usr/bin/env bash
# Runs one test tier, then prints the list of skipped tests and the totals.
#
# Usage: tests/run.sh quick|long [TEST NAME FILTER...]
set -uo pipefail
cd "$(dirname "$0")/.." || exit

export VARVE_TEST_TIER=${1:?usage: tests/run.sh quick|long [FILTER...]}
arguments=("${@:2}")
if [[ $VARVE_TEST_TIER == long ]]; then
  arguments+=(--include-ignored)
fi

log=$(mktemp)
trap 'rm -f "$log"' EXIT
# Tests in a `subprocess` module are entry points that other tests start.
cargo test --no-fail-fast -- --skip subprocess:: ${arguments[@]+"${arguments[@]}"} 2>&1 | tee "$log"
status=${PIPESTATUS[0]}

printf '\n== Slowest test programs\n'
awk '/^ *Running / { program = $NF; gsub(/^.*\/|-[0-9a-f]+\)$/, "", program) }
     /^test result:/ { printf "%8.1f s  %s\n", $NF, program }' "$log" | sort -rn | sed -n 1,8p

# One line per skip: remedy, test and reason. varve_testkit::dependency writes the SKIPPED lines.
printf '\n== Skipped tests\n'
awk -F ' [|] ' '
  /^SKIPPED / { print $3 "\t" substr($1, 9) "\t" $2 }
  /^test .* ignored, long tier$/ { split($0, word, " "); print "run `make test-long`\t" word[2] "\tlong tier" }
' "$log" | sort -u | awk -F '\t' '
  $1 != remedy { remedy = $1; print "To enable these tests, " remedy ":" }
  { print "  " $2 " (" $3 ")" }
  END { if (NR == 0) print "None." }'

# Cargo counts a test as passed if it returns early because a dependency is missing. A test
# program that crashes reports no result, and counts as one failure.
printf '\n== Totals\n'
awk '/^ *Running / { program = $NF }
     /^SKIPPED / && !seen[program, $2]++ { returned++ }
     /exit successfully: .*signal: / { failed++ }
     /^test result:/ { passed += $4; failed += $6; ignored += $8; seconds += $NF }
     END {
       printf "The tests ran for %d s.\n", seconds
       printf "%d passed, %d failed, %d skipped\n", passed - returned, failed, ignored + returned
       if (passed + failed == returned) { print "No test ran."; exit 1 }
     }' "$log" || ((status)) || status=1
exit "$status"
