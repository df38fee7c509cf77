//! Runs PromQL test scripts in Prometheus' format against any [`Backend`].
//!
//! | File | Purpose |
//! |---|---|
//! | `script.rs` | Parses a script into commands |
//! | `run.rs` | Executes the commands |
//! | `load.rs` | Converts `load` commands to series |
//! | `variations.rs` | Derives queries that must return the same result |
//! | `check.rs` | Checks errors, warnings and infos |
//! | `compare.rs` | Checks values |
//! | `stages.rs` | Extracts the series and queries, for a comparison with the oracle |
//!
//! The [`memory`] backend runs the engine over in-memory series, [`services`] runs it over a head
//! or shipped blocks, and [`http`] uses the Varve binary. The script semantics follow Prometheus'
//! promql/promqltest (README.md and test.go).

pub mod http;
pub mod memory;
pub mod services;
pub mod stages;

mod api_histogram;
mod check;
mod compare;
mod load;
mod nhcb;
mod result;
mod rollup;
mod run;
mod script;
mod variations;

use std::path::{Path, PathBuf};

pub use result::{Point, QueryResult, ResultValue};
use varve_model::Series;
use varve_promql::engine::{EngineOptions, Query};
use varve_promql::parse;

use crate::report::report;

/// A storage and query engine that test scripts run against.
pub trait Backend {
    /// Removes all series.
    fn clear(&mut self);

    /// Stores series. Their samples must be newer than any samples already stored for them.
    fn load(&mut self, series: Vec<Series>);

    /// Evaluates a query.
    ///
    /// # Errors
    /// Returns the error message, worded as in Prometheus' engine.
    fn evaluate(&mut self, query: &Query) -> Result<QueryResult, String>;
}

/// Returns the engine options that the scripts require.
pub fn options() -> EngineOptions {
    EngineOptions {
        delayed_name_removal: true,
        start_timestamps: true,
        parse: parse::Options::all(),
        threads: 2,
        ..EngineOptions::default()
    }
}

/// Returns Varve's own scripts.
pub fn own_scripts() -> Vec<PathBuf> {
    scripts_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("promqltest"))
}

/// Returns Prometheus' conformance scripts. Reports a skipped test and returns `None` if they are
/// unavailable.
pub fn prometheus_scripts() -> Option<Vec<PathBuf>> {
    Some(scripts_in(&varve_testkit::conformance::promql_scripts_dir()?))
}

fn scripts_in(dir: &Path) -> Vec<PathBuf> {
    let list =
        std::fs::read_dir(dir).unwrap_or_else(|e| panic!("failed to read {}: {e}", dir.display()));
    let mut files: Vec<PathBuf> = list
        .map(|f| f.expect("read a directory entry").path())
        .filter(|f| f.extension().is_some_and(|e| e == "test"))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "no scripts in {}", dir.display());
    files
}

/// Runs `scripts` against `backend` and panics if any evaluation fails. `backend_name` labels the
/// output.
pub fn check(scripts: &[PathBuf], backend: &mut dyn Backend, backend_name: &str) {
    let (mut passed, mut failures) = (0, Vec::new());
    for path in scripts {
        let name =
            path.file_name().expect("the path has a file name").to_string_lossy().into_owned();
        let text = std::fs::read_to_string(path).expect("read the script");
        let commands = script::parse(&text).unwrap_or_else(|e| panic!("{name}: {e}"));
        let outcome = run::run(backend, &commands);
        passed += outcome.passed;
        failures.extend(
            outcome.failures.iter().map(|(line, message)| format!("{name}:{line}: {message}")),
        );
    }
    report(format!("{backend_name}: {passed} evaluations passed, {} failed", failures.len()));
    assert!(
        failures.is_empty(),
        "{backend_name}: {} failures:\n{}",
        failures.len(),
        failures.join("\n")
    );
}
