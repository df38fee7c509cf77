#!/usr/bin/env bash
# Compiles a static binary for each architecture with the `dist` profile. Writes the binary and its
# debug file to target/static/<architecture>.
#
# Usage: release/compile.sh [ARCHITECTURE...]
cd "$(dirname "$0")/.." || exit
source release/common.sh

# Moves the line tables to the debug file. The binary keeps its symbol names, which backtraces and
# CPU profiles need.
split_debug_info() { # ARCH EXECUTABLE
  local arch=$1 executable=$2 debug
  debug=$(debug_file "$arch")
  mkdir -p "${debug%/*}"
  binutils "$arch" objcopy --only-keep-debug --compress-debug-sections=zlib "$executable" "$debug"
  binutils "$arch" objcopy --strip-debug --add-gnu-debuglink="$debug" "$executable" "$(binary "$arch")"
}

require aarch64-linux-gnu-gcc {aarch64,x86_64}-linux-gnu-objcopy
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
for arch in "${@:-${architectures[@]}}"; do
  target=$(rust_target "$arch")
  # Without --target, the build reuses the crates of other `dist` builds.
  [[ $target != "$(rustc --print host-tuple)" ]] || target=
  cargo rustc --profile dist --locked -p varve --bin varve ${target:+--target "$target"} \
    -- -C target-feature=+crt-static
  split_debug_info "$arch" "$target_dir/$target/dist/varve"
done
