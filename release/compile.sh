#!/usr/bin/env bash
# Compiles a static binary for each architecture, into target/static/<architecture>.
#
# Usage: release/compile.sh [ARCHITECTURE...]
cd "$(dirname "$0")/.." || exit
source release/common.sh

require aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
for arch in "${@:-${architectures[@]}}"; do
  target=$(rust_target "$arch")
  # Without --target, the build reuses the crates of other release builds.
  [[ $target != "$(rustc --print host-tuple)" ]] || target=
  cargo rustc --release --locked -p varve --bin varve ${target:+--target "$target"} \
    -- -C target-feature=+crt-static
  install -D "$target_dir/$target/release/varve" "$(binary "$arch")"
done
