#!/usr/bin/env bash
# Creates a Kubernetes cluster on this machine (see cluster/), installs the Helm chart, and tests
# the procedures in docs/operations/kubernetes.md. Requires root and the programs from install.sh.
#
# Usage: run.sh STATIC_VARVE_BINARY [TEST...]
#
# TEST is a unittest name, such as test_pods.Pods.test_upgrade_loses_no_samples. By default, all
# tests run. The logs of the Kubernetes components and the pods are kept in target/kubernetes.
set -euo pipefail
VARVE=$(realpath "$1")
cd "$(dirname "$0")"
tools=${VARVE_TOOLS:-$HOME/.cache/varve-tools}
PATH=$tools/kubernetes/bin:$tools/bin:$tools/python/bin:$tools/node/node_modules/.bin:$PATH
LOGS=${LOGS:-$PWD/../../target/kubernetes} STATE=$(mktemp -d)
export VARVE LOGS STATE PYTHONDONTWRITEBYTECODE=1
mkdir -p "$LOGS"
rm -f "$LOGS"/*.log

# Processes, mounts and networks are removed with the namespaces, but the cgroups of containers
# that were still running must be removed explicitly.
clean() {
  for bundle in "$STATE"/varve-test-*; do
    find /sys/fs/cgroup -type d -name "${bundle##*/}" -prune -exec rmdir {} +
  done
  rm -rf "$STATE"
}
trap clean EXIT
unshare --net --mount --pid --kill-child --mount-proc python3 -m unittest --verbose "${@:2}"
