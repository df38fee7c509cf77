#!/usr/bin/env bash
# Compiles a static binary for each architecture, into target/<Rust target>/release.
cd "$(dirname "$0")/.." || exit
source release/common.sh

require aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
for arch in "${architectures[@]}"; do
  cargo rustc --release --locked -p varve --bin varve --target "$(rust_target "$arch")" \
    -- -C target-feature=+crt-static
done
