#!/usr/bin/env bash
# Compares a release binary with its peers. docs/performance.md summarizes the results.
#
# Usage: benches/release.sh VARVE_BINARY [BENCHMARK...]
#
# Run benches/peers.sh and `cargo build --release -p varve-benches` first. The results are written
# to benches/results/<version>.
#
#   BASELINE            The binary of the previous release (default: VARVE_BINARY).
#   VARVE_SCRAPE_DATA   A file of recorded scrapes for `bytes` (default: generated data only).
set -euo pipefail
varve=$(realpath "${1:?usage: benches/release.sh VARVE_BINARY [BENCHMARK...]}")
shift
cd "$(dirname "$0")/.."
version=$("$varve" --version | cut -d ' ' -f 2)
peers=$PWD/target/peers results=benches/results/$version
thanos=(--thanos "$peers/thanos")
mkdir -p "$results"

cost() {
  target/release/varve-cost --varve "$varve" --label "$version" --results "$results" \
    --victoria "$peers/victoria-metrics" --prometheus "$peers/prometheus" "$@"
}

all=(write recent history cold replicas bytes freshness memory queries rules clusters restart)
for benchmark in "${@:-${all[@]}}"; do
  case $benchmark in
    write) cost write --series 20000 --samples 8000000 --request 100,1000 ;;
    recent) cost recent ;;
    history) cost history --series 1000 --parts months,compactors,bytes "${thanos[@]}" ;;
    cold) cost history-builds --baseline "${BASELINE:-$varve}" --parts cold-year "${thanos[@]}" ;;
    replicas) cost --servers varve replicas --scrapes 60 "${thanos[@]}" --cortex "$peers/cortex" ;;
    bytes) cost bytes --series 4000 ${VARVE_SCRAPE_DATA:+--recorded "$VARVE_SCRAPE_DATA"} ;;
    freshness) cost freshness --seconds 20 ;;
    memory) cost memory --series 100000 --interval 60 --rate 200000 --changes churn ;;
    queries) cost queries --series 20000 --hours 6 ;;
    rules) cost --servers varve,prometheus rules --minutes 2 --idle 1 ;;
    clusters) cost --servers varve clusters --repetitions 1 "${thanos[@]}" ;;
    restart) cost --servers varve restart ;;
    *) echo "unknown benchmark $benchmark; choose from: ${all[*]}" >&2 && exit 2 ;;
  esac
done
