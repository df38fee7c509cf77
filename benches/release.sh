#!/usr/bin/env bash
# Runs all benchmarks on a binary of the `dist` profile. docs/performance.md summarizes the results.
#
# Usage: benches/release.sh VARVE_BINARY [BENCHMARK...]
#
# benches/README.md lists the prerequisites. Each benchmark writes its report to
# benches/results/<benchmark>. If a benchmark fails, the remaining benchmarks still run.
#
#   BASELINE            The binary of the previous release, which becomes another peer.
#   VARVE_SCRAPE_DATA   A file of recorded scrapes for `bytes`, `chunk` and `rollup`.
set -euo pipefail

all=(
  write write-series write-connections ha-pair replicas replicas-real-time lifecycle freshness
  bytes memory memory-million
  recent recent-shipped recent-million queries history grafana rules alerts slos clusters bucket labels
  wide wide-unshared wide-histograms
  cancellation restart outage consensus
  fleet-writes fleet-queries fleet-compaction fleet-series fleet-count
  tenants large-bucket backup idle dashboard containers
  capacity-churn capacity-rollout capacity-restart capacity-replicas capacity-cluster
  chunk rollup head large-cluster
)

run() { # BENCHMARK
  local thanos=(--thanos "$peers/thanos")
  case $1 in
    write) cost --rounds 3 write --series 20000 --samples 8000000 --request 100,2000 ;;
    write-series) cost write --series 100000,1000000 --samples 16000000 ;;
    write-connections) cost --servers varve,victoria --connections 16 write --series 20000,100000 --samples 16000000 ;;
    ha-pair) cost --servers varve write --ha-pair --series 100000 --samples 10000000 ;;
    replicas) cost replicas --scrapes 60 "${thanos[@]}" --cortex "$peers/cortex" ;;
    replicas-real-time) cost replicas --real-time --series 300000 --scrapes 8 "${thanos[@]}" ;;
    freshness) cost freshness --seconds 20 ;;
    bytes) cost bytes --series 4000 ${VARVE_SCRAPE_DATA:+--recorded "$VARVE_SCRAPE_DATA"} ;;
    memory) cost memory --series 100000 --interval 60 --rate 130000 ;;
    memory-million) cost memory --series 1000000 --interval 60 --rate 300000 --changes churn ;;
    recent-shipped) cost recent --half-shipped ;;
    recent-million) cost recent --series 1000000 --interval 60 --repetitions 3 ;;
    queries) cost queries --series 20000 ;;
    wide-*) cost wide --data "${1#wide-}" ;;
    history) cost history "${thanos[@]}" ;;
    grafana) cost history --parts grafana ;;
    rules) cost rules --minutes 2 --idle 1 ;;
    slos) cost slos --sloth "${VARVE_TOOLS:-$HOME/.cache/varve-tools}/bin/sloth" ;;
    clusters) cost clusters "${thanos[@]}" ;;
    fleet-queries) cost fleet-queries --series 20000 ;;
    fleet-series) cost --servers varve,victoria fleet-series ;;
    # Release 0.2.0 refuses series in these scenarios, so the baseline is omitted.
    capacity-churn | capacity-rollout | capacity-cluster) baseline='' cost capacity "${1#capacity-}" ;;
    capacity-*) cost capacity "${1#capacity-}" ;;
    dashboard) cost dashboard --browser ;;
    # Cargo builds these benchmarks from the working tree, so they do not use VARVE_BINARY.
    chunk | rollup) record cargo bench -q --profile dist -p varve-benches --bench "$1" ;;
    head) record cargo bench -q --profile dist -p varve-benches --bench head -- --series 1000000 ;;
    large-cluster) record large_cluster ;;
    *) cost "$1" ;;
  esac
}

cost() { # ARGUMENT...
  target/release/varve-cost --varve "$varve" ${baseline:+--baseline "$baseline"} \
    --label "$version" --results "$results" --temp "$temp" \
    --victoria "$peers/victoria-metrics" --prometheus "$peers/prometheus" "$@"
}

# This simulation counts messages in simulated time, so it does not need an optimized build.
large_cluster() {
  VARVE_CASES=1000 cargo test -q --lib -- large_cluster --show-output |
    sed -n '/^---- /,/^successes:$/p'
}

# Saves the output of a command as a report, if the command succeeds.
record() { # COMMAND...
  local output words=("${@/#\/*\//}")
  output=$("$@") || { echo "$output" && return 1; }
  [[ $output == '|'* ]] || output=$'```text\n'$output$'\n```'
  tee "$results/report.md" <<EOF
# Results of the \`${results##*/}\` benchmark

- Date: $(date -u '+%F %R') UTC; run label: $version
- Machine: $(nproc) × $(sed -n '0,/^model name/s/^model name.*: //p' /proc/cpuinfo), shared by all processes
- Command: \`${words[*]}\`

$output
EOF
}

varve=$(realpath "${1:?usage: benches/release.sh VARVE_BINARY [BENCHMARK...]}")
baseline=${BASELINE:+$(realpath "$BASELINE")}
[[ -z ${VARVE_SCRAPE_DATA:-} ]] || VARVE_SCRAPE_DATA=$(realpath "$VARVE_SCRAPE_DATA")
shift
for benchmark; do
  if [[ " ${all[*]} " != *" $benchmark "* ]]; then
    echo "unknown benchmark $benchmark; choose from: ${all[*]}" >&2
    exit 2
  fi
done

cd "$(dirname "$0")/.."
version=$("$varve" --version | cut -d ' ' -f 2)
# Some benchmarks keep their data for the next run. Another binary must not reuse that data.
temp=target/cost/$(sha256sum "$varve" | cut -c -12)
peers=$PWD/target/peers status=0
for benchmark in "${@:-${all[@]}}"; do
  results=benches/results/$benchmark SECONDS=0
  mkdir -p "$results"
  if run "$benchmark"; then
    echo "== $benchmark finished in $SECONDS s"
  else
    echo "== $benchmark failed after $SECONDS s" >&2
    status=1
  fi
done
exit "$status"
