#!/usr/bin/env bash
# Checks the dependencies of the binary against the RustSec advisory database, which it downloads.
cd "$(dirname "$0")/.." || exit
source release/common.sh

install_linters
check_dependencies advisories
