#!/usr/bin/env bash
# Upgrades clusters from an earlier build to the current build and rolls them back, one node at a
# time, under write and query load. Also federates a cluster of the earlier build.
#   FROM=HEAD~20   commit of the earlier build, or the path of its binary
#                  (default: the upstream of the current branch)
set -euo pipefail
from=${FROM:-@{upstream\}}
if [[ -f $from ]]; then
  earlier=$(cd "$(dirname "$from")" && pwd)/$(basename "$from")
fi
cd "$(dirname "$0")/.."
if [[ -z ${earlier:-} ]]; then
  commit=$(git rev-parse --verify "$from^{commit}")
  place=target/upgrade
  rm -rf "$place/source" && mkdir -p "$place/source"
  git archive "$commit" | tar -x -m -C "$place/source"
  printf '== from %s\n' "$(git log -1 --format='%h %s' "$commit")"
  cargo build --release --manifest-path "$place/source/Cargo.toml" --target-dir "$place/build" -p varve --bin varve
  earlier=$PWD/$place/build/release/varve
fi
VARVE_UPGRADE_FROM=$earlier bash tests/run.sh long upgrades::rolling:: with_an_earlier_build
