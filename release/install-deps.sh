#!/usr/bin/env bash
# Installs the tools for `make dist` and `make dist-check` on Debian or Ubuntu for amd64.
cd "$(dirname "$0")/.." || exit
source release/common.sh

packages=(
  binutils binutils-aarch64-linux-gnu buildah ca-certificates curl file gcc gcc-aarch64-linux-gnu jq
  libc6-dev libc6-dev-arm64-cross python3 qemu-user-static runc skopeo systemd umoci
)
missing=()
for package in "${packages[@]}"; do
  # Check for the program too: Docker's packages contain runc, and conflict with the runc package.
  hash "$package" 2>/dev/null || dpkg --status "$package" &>/dev/null || missing+=("$package")
done
if ((${#missing[@]} > 0)); then
  as_root apt-get update -q
  as_root env DEBIAN_FRONTEND=noninteractive \
    apt-get install -q -y --no-install-recommends "${missing[@]}"
fi

install_from_conda docker-compose=5.5.1 kubernetes-helm=4.2.0 syft=1.44.0

for arch in "${architectures[@]}"; do
  target=$(rust_target "$arch")
  [[ -d $(rustc --print target-libdir --target "$target") ]] || rustup target add "$target"
done
