#!/usr/bin/env bash
# Installs the Helm chart in a Kubernetes cluster that it makes on this machine (cluster/), and
# does to it what docs/operations/kubernetes.md tells people to do. Needs root.
#
#   run.sh STATIC_VARVE [TEST…]      such as test_pods.Pods.test_upgrade; without any, all
#
# install.sh brings the programs. Their logs and those of the pods stay in target/kubernetes.
set -euo pipefail
VARVE=$(realpath "$1")
cd "$(dirname "$0")"
tools=${VARVE_TOOLS:-$HOME/.cache/varve-tools}
PATH=$tools/kubernetes/bin:$tools/bin:$tools/node_modules/.bin:$PATH
LOGS=${LOGS:-$PWD/../../target/kubernetes} STATE=$(mktemp -d)
export VARVE LOGS STATE PYTHONDONTWRITEBYTECODE=1
mkdir -p "$LOGS"
rm -f "$LOGS"/*.log

# Processes, mounts and networks end with the namespaces. Control groups of containers that ran
# just then do not.
clean() {
  for bundle in "$STATE"/varve-test-*; do
    find /sys/fs/cgroup -type d -name "${bundle##*/}" -prune -exec rmdir {} +
  done
  rm -rf "$STATE"
}
trap clean EXIT
unshare --net --mount --pid --kill-child --mount-proc python3 -m unittest --verbose "${@:2}"
