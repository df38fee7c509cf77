#!/usr/bin/env bash
# Runs fuzz targets one after another, and fails if any of them has a finding.
# Usage: run.sh SECONDS [TARGET...]   (default: all targets)
# The corpus, log and failing inputs of a target are kept in target/fuzz/runs/TARGET.
set -euo pipefail
cd "$(dirname "$0")/.."
seconds=$1
shift

RUSTC_WRAPPER=$PWD/fuzz/rustc.sh cargo build --locked -p varve-fuzz --features libfuzzer \
  --profile test --target-dir target/fuzz
fuzzer=target/fuzz/debug/varve-fuzz

failed=()
for target in ${*:-$($fuzzer --list)}; do
  dir=target/fuzz/runs/$target
  $fuzzer --target="$target" --prepare="$dir"
  if $fuzzer --target="$target" -max_total_time="$seconds" -timeout=60 -max_len=8192 \
    -len_control=10 -dict="$dir/dictionary" -artifact_prefix="$dir/" "$dir/corpus" \
    >"$dir/log" 2>&1; then
    echo "$target: $(grep -a DONE "$dir/log")"
  else
    tail -n 40 "$dir/log"
    echo "$target: FAILED. Reproduce with: $fuzzer --target=$target FILE"
    failed+=("$target")
  fi
done
if ((${#failed[@]})); then
  echo "Targets with findings: ${failed[*]}"
  exit 1
fi
