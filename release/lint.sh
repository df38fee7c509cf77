#!/usr/bin/env bash
# Checks the dependency policy in deny.toml, the workflows, the release scripts and the version
# numbers. Installs the linters if they are missing.
cd "$(dirname "$0")/.." || exit
source release/common.sh

install_linters
check_dependencies licenses bans sources
actionlint .github/workflows/*.yml
shellcheck release/*.sh

for key in version appVersion; do
  grep -qFx "$key: $version" charts/varve/Chart.yaml || fail "the chart's $key is not $version"
done
grep -qFx "## $version" CHANGELOG.md || fail "CHANGELOG.md has no section for $version"
