#!/usr/bin/env bash
# Installs the programs that run.sh needs in addition to those from tests/install-deps.sh:
#   apt          runc, nftables and dnsmasq
#   Go           Prometheus and the Prometheus Operator (the build takes about 15 minutes)
# Programs that are already installed are skipped.
set -euo pipefail
prefix=${VARVE_TOOLS:-$HOME/.cache/varve-tools}/kubernetes

if ! hash runc nft dnsmasq ip openssl sysctl 2>/dev/null; then
  apt-get update -q
  apt-get install -q -y --no-install-recommends runc nftables dnsmasq-base iproute2 openssl procps
fi

if [ ! -x "$prefix/bin/kube-apiserver" ]; then
  echo "Kubernetes is not installed: install micromamba, then run \`make test-deps\`" >&2
  exit 1
fi

oracle=$(dirname "$0")/../oracle
GOTOOLCHAIN=go$(sed -n 's/^go //p' "$oracle/go.mod")
export GOTOOLCHAIN CGO_ENABLED=0
flags=(-p "${JOBS:-2}" -tags 'remove_all_sd,enable_kubernetes_sd' -o "$prefix/bin/")

# Prometheus has the version of the oracle. Go's build cache makes a repeated build fast.
go -C "$oracle" build "${flags[@]}" github.com/prometheus/prometheus/cmd/prometheus

# The operator depends on an older Prometheus module, and `go install` rejects its replace
# directives. Build its programs as tools of a temporary module.
if [ ! -x "$prefix/bin/prometheus-config-reloader" ]; then
  module=$(mktemp -d)
  trap 'rm -rf "$module"' EXIT
  go -C "$module" mod init tools
  go -C "$module" get -tool \
    github.com/prometheus-operator/prometheus-operator/cmd/{operator,prometheus-config-reloader}@v0.95.2
  go -C "$module" build "${flags[@]}" tool
fi
