#!/usr/bin/env bash
# Runs all benchmarks on a release binary. docs/performance.md summarizes the results.
#
# Usage: benches/release.sh VARVE_BINARY [BENCHMARK...]
#
# benches/README.md lists the prerequisites. Each benchmark writes its report to
# benches/results/<version>/<benchmark>. If a benchmark fails, the remaining benchmarks still run.
#
#   BASELINE            The binary of the previous release, for comparisons of two builds.
#   VARVE_SCRAPE_DATA   A file of recorded scrapes for `bytes`, `chunk` and `rollup`.
set -euo pipefail

all=(
  write write-series write-connections ha-pair replicas freshness
  bytes memory memory-million
  recent recent-shipped recent-million queries history history-builds rules clusters bucket
  restart outage consensus
  fleet-writes fleet-queries fleet-compaction fleet-series fleet-series-victoria
  tenants large-bucket dashboard containers
  chunk rollup head labels pauses large-cluster
)

run() { # BENCHMARK
  local thanos=(--thanos "$peers/thanos") builds=("${baseline:--}" "$varve")
  case $1 in
    write) cost --rounds 3 write --series 20000 --samples 8000000 --request 100,1000 ;;
    write-series) cost write --series 100000,1000000 --samples 16000000 ;;
    write-connections) cost --servers varve,victoria --connections 16 write --series 20000,100000 --samples 16000000 ;;
    ha-pair) cost --servers varve write --ha-pair --series 100000 --samples 10000000 ;;
    replicas) cost --servers varve replicas --scrapes 60 "${thanos[@]}" --cortex "$peers/cortex" ;;
    freshness) cost freshness --seconds 20 ;;
    bytes) cost bytes --series 4000 ${VARVE_SCRAPE_DATA:+--recorded "$VARVE_SCRAPE_DATA"} ;;
    memory) cost memory --series 100000 --interval 60 --rate 130000 ;;
    memory-million) cost memory --series 1000000 --interval 60 --rate 300000 --changes churn ;;
    recent) cost recent ;;
    recent-shipped) cost recent --half-shipped ;;
    recent-million) cost recent --series 1000000 --interval 60 --repetitions 3 ;;
    queries) cost queries --series 20000 ;;
    history) cost history "${thanos[@]}" ;;
    history-builds) cost history-builds --baseline "${baseline:-$varve}" "${thanos[@]}" ;;
    rules) cost --servers varve,prometheus rules --minutes 2 --idle 1 ;;
    clusters) cost --servers varve clusters --repetitions 1 "${thanos[@]}" ;;
    restart) cost restart ;;
    outage) cost outage ;;
    bucket | consensus) record "benches/$1.py" "${builds[@]}" ;;
    fleet-writes) record benches/fleet/writes.py "${builds[@]}" ;;
    fleet-queries) record benches/fleet/queries.py "${builds[@]}" --fleet-series 20000 ;;
    fleet-compaction) record benches/fleet/compaction.py "${builds[@]}" 150000 ;;
    fleet-series) record benches/fleet/series.py varve "$varve" target/release/varve-load ;;
    fleet-series-victoria) record benches/fleet/series.py victoria "$peers/victoria-metrics" target/release/varve-load ;;
    tenants | large-bucket | dashboard | containers)
      record benches/fleet/single_node.py "$1" "$varve" target/release/varve-load
      ;;
    # Cargo builds these benchmarks from the working tree, so they do not use VARVE_BINARY.
    chunk | rollup) record cargo bench -q --workspace --bench "$1" ;;
    head) record cargo bench -q --workspace --bench head -- --series 1000000 ;;
    labels) measured label_scale ;;
    pauses) measured pauses ;;
    large-cluster) record large_cluster ;;
  esac
}

cost() { # ARGUMENT...
  target/release/varve-cost --varve "$varve" --label "$version" --results "$results" --temp "$temp" \
    --victoria "$peers/victoria-metrics" --prometheus "$peers/prometheus" "$@"
}

measured() { # TEST MODULE
  record cargo test -q --release --workspace --test measured -- "$1::" --ignored --show-output
}

large_cluster() {
  VARVE_CASES=1000 cargo test -q --release --workspace --lib -- large_cluster --show-output |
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
  results=benches/results/$version/$benchmark SECONDS=0
  mkdir -p "$results"
  if run "$benchmark"; then
    echo "== $benchmark finished in $SECONDS s"
  else
    echo "== $benchmark failed after $SECONDS s" >&2
    status=1
  fi
done
exit "$status"
