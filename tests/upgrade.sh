#!/usr/bin/env bash
# Upgrades a cluster from an earlier build to the current build, one node at a time, under write
# and query load.
#   FROM=HEAD~20   commit of the earlier build (default: the upstream of the current branch)
set -euo pipefail
cd "$(dirname "$0")/.."
from=$(git rev-parse --verify "${FROM:-@{upstream\}}^{commit}")
place=target/upgrade
rm -rf "$place/source" && mkdir -p "$place/source"
git archive "$from" | tar -x -C "$place/source"
printf '== from %s\n' "$(git log -1 --format='%h %s' "$from")"
cargo build --release --manifest-path "$place/source/Cargo.toml" --target-dir "$place/build" -p varve --bin varve
VARVE_UPGRADE_FROM=$PWD/$place/build/release/varve \
  cargo test --release -p varve --test system rolling_restart_loses_no_samples
