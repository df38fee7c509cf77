#!/usr/bin/env bash
# The rustc wrapper of run.sh. It adds libFuzzer's coverage instrumentation to Varve's crates and
# to the YAML parser. Other dependencies would only slow down the build and the fuzzer.
case ${CARGO_CRATE_NAME:-} in
varve_* | libyaml_rs)
  exec "$@" -Copt-level=1 -Cdebug-assertions -Coverflow-checks -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares}
  ;;
*) exec "$@" ;;
esac
