#!/usr/bin/env bash
# Runs Thanos' StoreAPI acceptance tests against Varve. Requires Go. Takes several minutes, because
# the tests are compiled as part of the Thanos module.
#
# Usage: run.sh VARVE_BINARY
set -euo pipefail
varve=$(realpath "$1") here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d) pid=''
trap '[ -z "$pid" ] || kill "$pid"; wait; rm -rf "$work"' EXIT

GOTOOLCHAIN=go$(sed -n 's/^go //p' "$here/../oracle/go.mod")
export GOTOOLCHAIN
source=$(go mod download -json github.com/thanos-io/thanos@v0.42.5 | sed -n 's/^.*"Dir": "\(.*\)".*$/\1/p')
cp -R "$source/." "$work/thanos"
chmod -R u+w "$work/thanos"
cp "$here/varve_test.go" "$work/thanos/pkg/store/"

# Each test case uses its own tenant.
tenants=$(seq 60 | sed 's/.*/case-&: case-&/' | paste -sd, -)
http=127.0.0.1:21977 store=127.0.0.1:21978
cat >"$work/varve.yaml" <<YAML
federation: {label: region, label_value: eu-west, store_api: {listen: '$store', tenants: {$tenants}}}
YAML
"$varve" run --config-file "$work/varve.yaml" --data-dir "$work/data" \
  --http-listen "$http" --grpc-listen 127.0.0.1:0 >"$work/log" 2>&1 &
pid=$!

cd "$work/thanos/pkg/store"
VARVE_WRITE_URL="http://$http/api/v1/write" VARVE_STORE=$store CGO_ENABLED=0 \
  go test -p 2 -tags netgo,slicelabels -count=1 -run '^TestVarve$' .
