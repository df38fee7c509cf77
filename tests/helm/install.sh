#!/usr/bin/env bash
# Installs what run.sh needs beside the parts of tests/install-parts.sh: runc, nftables and dnsmasq
# (apt); Kubernetes, etcd and Helm (micromamba); Prometheus and its Operator (built with Go, which
# takes a quarter of an hour). Quick when all are there.
set -euo pipefail
prefix=${VARVE_TOOLS:-$HOME/.cache/varve-tools}/kubernetes

if ! hash runc nft dnsmasq ip openssl sysctl 2>/dev/null; then
  apt-get update -q
  apt-get install -q -y --no-install-recommends runc nftables dnsmasq-base iproute2 openssl procps
fi

if [ ! -x "$prefix/bin/kube-apiserver" ]; then
  micromamba create -y -p "$prefix" -c conda-forge \
    kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16
fi

# `go install` refuses modules that replace others, so programs are tools of a module of ours.
build() ( # the program that tells that it is done, packages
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
# Apart, as these need an older Prometheus.
build prometheus-config-reloader \
  github.com/prometheus-operator/prometheus-operator/cmd/{operator,prometheus-config-reloader}@v0.95.2
