//! Prometheus' PromQL conformance scripts.
//!
//! The scripts are not part of this repository. They come from the Prometheus Go module, at the
//! version that `tests/oracle/go.mod` pins, so the scripts and the oracle always agree.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use serde_json::Value;

use crate::dependency;

const MODULE: &str = "github.com/prometheus/prometheus";
const ORACLE_GO_MOD: &str = include_str!("../../../tests/oracle/go.mod");

/// Returns the directory of the `.test` scripts, downloading the module if it is not cached.
///
/// Skips the current test and returns `None` if Go is not installed or the download fails.
pub fn promql_scripts_dir() -> Option<PathBuf> {
    static MODULE_DIR: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let go = dependency::require("go")?;
    match MODULE_DIR.get_or_init(|| download(Command::new(go))) {
        Ok(dir) => Some(dir.join("promql/promqltest/testdata")),
        Err(error) => {
            let reason = format!("failed to download {MODULE}: {error}");
            dependency::skip(&reason, "run `make test` with access to a Go module proxy");
            None
        }
    }
}

fn download(mut go: Command) -> Result<PathBuf, String> {
    let version = ORACLE_GO_MOD
        .lines()
        .find_map(|line| line.trim().strip_prefix(MODULE)?.strip_prefix(' '))
        .expect("the oracle requires the Prometheus module");
    // In the oracle's directory, Go selects a toolchain that is new enough for the module.
    go.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/oracle"));
    go.env("GOTOOLCHAIN", "auto");
    go.args(["mod", "download", "-json", &format!("{MODULE}@{version}")]);
    let output = go.output().map_err(|error| error.to_string())?;
    let module: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    module["Dir"].as_str().map(PathBuf::from).ok_or_else(|| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        module["Error"].as_str().unwrap_or(stderr.trim()).replace('\n', " ")
    })
}
