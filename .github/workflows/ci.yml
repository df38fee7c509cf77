# Checks pull requests and the main branch. See docs/development/testing.md.
name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-environment
      # Some tests need root for network namespaces, mounts and cgroups.
      - name: Lint, build and test
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" bash .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - name: Build the binary and all tests
        run: cargo test --locked --no-run
      - name: Run the unit tests
        run: cargo test --locked --lib --no-fail-fast
