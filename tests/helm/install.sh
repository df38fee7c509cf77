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

# Usage: build BINARY PACKAGE...
# Builds the packages unless BINARY is already installed. `go install` rejects modules with replace
# directives, so the packages are built as tools of a temporary module.
build() (
  [ ! -x "$prefix/bin/$1" ] || exit 0
  module=$(mktemp -d)
  trap 'rm -rf "$module"' EXIT
  cd "$module"
  export GOTOOLCHAIN=auto CGO_ENABLED=0
  go mod init tools
  go get -tool "${@:2}"
  go build -p "${JOBS:-2}" -tags remove_all_sd,enable_kubernetes_sd -o "$prefix/bin/" tool
)
build prometheus github.com/prometheus/prometheus/cmd/prometheus@v0.316.0
# Build these separately, because they depend on an older version of the Prometheus module.
build prometheus-config-reloader \
  github.com/prometheus-operator/prometheus-operator/cmd/{operator,prometheus-config-reloader}@v0.95.2
