name: Test environment
description: Installs the toolchains with which `make test-deps` installs the programs for the tests.

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version-file: tests/oracle/go.mod
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - uses: actions/setup-python@v5
      with:
        python-version: "3.15"
    - uses: mamba-org/setup-micromamba@v2
    - run: rustup toolchain install
      shell: bash
