//! Prometheus' PromQL conformance scripts.
//!
//! The scripts are not part of this repository. They come from the Prometheus Go module, at the
//! version that `tests/oracle/go.mod` pins, so the scripts and the oracle always agree.

use std::path::{Path, PathBuf};

use crate::dependency::{ORACLE_SOURCE, PROMETHEUS_MODULE, PROMETHEUS_SOURCE};

/// Returns the directory of the `.test` scripts, downloading the module if it is not cached.
///
/// Skips the current test and returns `None` if Go is not installed or the download fails.
pub fn promql_scripts_dir() -> Option<PathBuf> {
    let mut go = PROMETHEUS_SOURCE.require()?.command();
    go.args(["-C", ORACLE_SOURCE, "list", "-m", "-f", "{{.Dir}}", PROMETHEUS_MODULE]);
    let output = go.output().expect("run Go");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let dir = String::from_utf8_lossy(&output.stdout);
    Some(Path::new(dir.trim()).join("promql/promqltest/testdata"))
}
