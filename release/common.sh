# Definitions that the release scripts share. Source this file from the root of the repository.
# shellcheck shell=bash disable=SC2034 # The scripts use the variables.
set -euo pipefail

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
target_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")
artifacts=$target_dir/artifacts
image_archive=$artifacts/varve-$version-image.oci.tar
chart_archive=$artifacts/varve-$version.tgz

architectures=(amd64 arm64)
declare -A cpu=([amd64]=x86_64 [arm64]=aarch64)

tools=${VARVE_TOOLS:-$HOME/.cache/varve-tools}/release
export PATH=$tools/bin:$PATH

fail() {
  echo "error: $*" >&2
  exit 1
}

# Prints the Rust target of an architecture.
rust_target() { echo "${cpu[$1]}-unknown-linux-gnu"; }

# Prints the path of an architecture's static binary.
binary() { echo "$target_dir/static/$1/varve"; }

# Prints the name of an architecture's archive, without the extension.
archive_name() { echo "varve-$version-linux-$1"; }

# Prints the name of an architecture's debug file. The binary refers to the file by this name.
debug_name() { echo "$(archive_name "$1").debug"; }

# Prints the path of an architecture's debug file, which is next to the binary.
debug_file() { echo "$target_dir/static/$1/$(debug_name "$1")"; }

# Runs a program of GNU Binutils for an architecture.
binutils() { "${cpu[$1]}-linux-gnu-$2" "${@:3}"; } # ARCH PROGRAM ARGUMENT...

as_root() { if ((EUID == 0)); then "$@"; else sudo "$@"; fi; }

# Fails unless all given programs are installed.
require() { hash "$@" || fail "a release tool is missing: run \`make dist-deps\`"; }

# Installs NAME=VERSION packages from conda-forge, unless these versions are installed.
install_from_conda() {
  local package missing=() action=create
  for package; do
    compgen -G "$tools/conda-meta/${package/=/-}-*.json" >/dev/null || missing+=("$package")
  done
  ((${#missing[@]} > 0)) || return 0
  hash micromamba || fail "failed to install ${missing[*]}: install micromamba first"
  [[ ! -d $tools/conda-meta ]] || action=install
  micromamba "$action" --quiet --yes --prefix "$tools" --channel conda-forge "${missing[@]}"
}

install_linters() { install_from_conda actionlint=1.7.12 cargo-deny=0.19.0 shellcheck=0.11.0; }

# Runs the given checks of cargo-deny on the dependencies of the binary.
check_dependencies() { cargo-deny --locked --manifest-path services/varve/Cargo.toml check "$@"; }
