#!/usr/bin/env bash
# Checks the dependency policy in deny.toml, the workflows, the release scripts and the version
# numbers. Installs the linters if they are missing.
cd "$(dirname "$0")/.." || exit
source release/common.sh

install_from_conda actionlint=1.7.12 cargo-deny=0.19.0 shellcheck=0.11.0

cargo-deny --locked --manifest-path services/varve/Cargo.toml check licenses bans sources
actionlint
shellcheck release/*.sh

for key in version appVersion; do
  grep -qFx "$key: $version" charts/varve/Chart.yaml || fail "the chart's $key is not $version"
done
grep -qFx "## $version" CHANGELOG.md || fail "CHANGELOG.md has no section for $version"
