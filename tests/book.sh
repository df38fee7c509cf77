#!/usr/bin/env bash
# Builds the documentation into target/book and checks every internal link and anchor.
#
# Installs mdBook and lychee into $VARVE_TOOLS (default ~/.cache/varve-tools) if they are missing:
# from conda-forge if micromamba is available, and otherwise with `cargo install`.
set -euo pipefail
cd "$(dirname "$0")/.."

prefix=${VARVE_TOOLS:-$HOME/.cache/varve-tools}/book
export PATH=$prefix/bin:$PATH
mdbook=0.5.2 lychee=0.23.0

if ! command -v mdbook >/dev/null || ! command -v lychee >/dev/null; then
  if command -v micromamba >/dev/null; then
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge \
      "mdbook=$mdbook" "lychee=$lychee"
  else
    cargo install --locked --root "$prefix" "mdbook@$mdbook" "lychee@$lychee"
  fi
fi

mdbook build
check_links() { lychee --offline --include-fragments --no-progress "$@"; }
# The 404 page uses absolute paths, which depend on where the book is hosted.
check_links --exclude-path '404\.html$' 'target/book/**/*.html'
# The sources must also work as plain Markdown.
check_links '*.md' 'docs/**/*.md' 'benches/**/*.md' 'findings/*.md'
