# Runs the checks that are too slow for a pull request, or whose result can change without a commit.
# See docs/development/testing.md.
name: Scheduled

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: scheduled-${{ github.ref }}

defaults:
  run:
    shell: bash

env:
  # A test fails instead of being skipped if a dependency is unavailable.
  VARVE_REQUIRE_DEPENDENCIES: "1"

jobs:
  long-tier:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-environment
      - run: bash tests/install-deps.sh peers
      # Some tests need root for network namespaces, mounts and cgroups.
      - name: Run the long tier
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" make test-deps oracle test-long

  explore:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-environment
      - name: Run the randomized tests with new seeds
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" make test-deps oracle explore MINUTES=60

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: make fuzz SECONDS=300
      - name: Save the logs and the failing inputs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-findings
          path: |
            target/fuzz/runs
            !target/fuzz/runs/*/corpus
          retention-days: 14

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install
      - run: make advisories
