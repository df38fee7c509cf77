#!/usr/bin/env bash
# Builds the servers that the benchmarks compare Varve with, from their Go modules.
#
# Usage: benches/peers.sh [DIRECTORY [PROGRAM...]]
#
# The binaries are written to DIRECTORY (default target/peers). Existing binaries are kept.
set -euo pipefail
oracle=$(realpath "$(dirname "$0")/../tests/oracle")
peers=$(realpath -m "${1:-target/peers}")
GOTOOLCHAIN=go$(sed -n 's/^go //p' "$oracle/go.mod")
export GOTOOLCHAIN CGO_ENABLED=0

build() ( # MODULE VERSION PACKAGE [BUILD TAGS]
  [[ ! -x $peers/${3##*/} ]] || exit 0
  module=$(mktemp -d)
  trap 'rm -rf "$module"' EXIT
  cd "$module"
  go mod init peer
  go get "$1@$2"
  # Go applies only the main module's replace directives, so copy the peer's.
  sed -n '/^replace (/,/^)/p; /^replace [^(]/p' "$(go list -m -f '{{.Dir}}' "$1")/go.mod" >>go.mod
  go build -mod=mod -tags "${4:-}" -ldflags "-X $1/lib/buildinfo.Version=$2 -X main.Version=$2" \
    -o "$peers/" "$1/$3"
)

programs=("${@:2}")
(($# > 1)) || programs=(prometheus victoria-metrics vmctl thanos cortex)
for program in "${programs[@]}"; do
  case $program in
    prometheus) go -C "$oracle" build -tags remove_all_sd -o "$peers/" github.com/prometheus/prometheus/cmd/prometheus ;;
    victoria-metrics | vmagent | vmctl) build github.com/VictoriaMetrics/VictoriaMetrics v1.154.1 "app/$program" ;;
    thanos) build github.com/thanos-io/thanos v0.42.5 cmd/thanos netgo,slicelabels ;;
    cortex) build github.com/cortexproject/cortex v1.21.1 cmd/cortex netgo,slicelabels ;;
    *) echo "unknown program $program" >&2 && exit 2 ;;
  esac
done
