//! Tests the runner on a shell script that imitates a test program.
#![allow(clippy::unwrap_used, reason = "tests panic on failure")]

#[path = "../src/cpu_load.rs"]
#[expect(dead_code, reason = "only the unit tests of the module run here")]
mod cpu_load;

use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

const BINARY: &str = env!("CARGO_BIN_EXE_varve_test_runner");

struct Run {
    dir: TempDir,
    passed: bool,
    output: String,
}

/// Runs the runner with the tiers in `config` on the tests of `fake-tests.sh`.
fn run(config: &str, args: &[&str]) -> Run {
    let dir = tempfile::tempdir().unwrap();
    let artifact = json!({
        "profile": {"test": true},
        "target": {"name": "fake"},
        "executable": concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake-tests.sh"),
        "manifest_path": dir.path().join("Cargo.toml"),
    });
    std::fs::write(dir.path().join("artifacts"), artifact.to_string()).unwrap();
    std::fs::write(dir.path().join("config"), config).unwrap();
    let mut runner = Command::new(BINARY);
    runner.args(["--config=config", "--artifacts=artifacts", "--times-dir=times", "--jobs=4"]);
    let result = runner.args(args).env_remove("CI").current_dir(&dir).output().unwrap();
    let output = String::from_utf8([result.stdout, result.stderr].concat()).unwrap();
    Run { dir, passed: result.status.success(), output }
}

impl Run {
    /// Returns the CPU seconds and the ID of each test in the saved times of `tier`.
    fn times(&self, tier: &str) -> Vec<(f64, String)> {
        let text = std::fs::read_to_string(self.dir.path().join(format!("times/{tier}.tsv")));
        let parse = |line: &str| {
            let cells: Vec<&str> = line.split('\t').collect();
            (cells[0].parse().unwrap(), cells[3].to_owned())
        };
        text.expect(&self.output).lines().skip(1).map(parse).collect()
    }

    fn ids(&self, tier: &str) -> Vec<String> {
        let mut ids: Vec<String> = self.times(tier).into_iter().map(|(_, id)| id).collect();
        ids.sort();
        ids
    }

    #[track_caller]
    fn assert(&self, passed: bool, fragments: &[&str]) {
        let has_fragments = fragments.iter().all(|fragment| self.output.contains(fragment));
        assert!(self.passed == passed && has_fragments, "{}", self.output);
    }
}

#[test]
fn tiers_select_their_tests() {
    let config = r#"
        tiers.first = { tests = ["fake::passes::*", "!*::{b,c}", "*::passes::c"] }
        tiers.rest = { tests = ["fake::passes::*"], without = ["first"] }
        tiers.all = { tests = ["fake::passes::*"], include_ignored = true }"#;
    let all = run(config, &["first,rest,all"]);
    all.assert(true, &["7 passed, 0 failed, 0 skipped"]);
    assert_eq!(all.ids("first"), ["fake::passes::a", "fake::passes::c"]);
    assert_eq!(all.ids("rest"), ["fake::passes::b"]);
    assert_eq!(run(config, &["all", "::b", "ignored"]).ids("all").len(), 2);
}

#[test]
fn failure_crash_and_early_exit_fail_the_run() {
    let run = run(r#"tiers.t.tests = ["fake::fails::*", "fake::passes::a"]"#, &["t"]);
    run.assert(false, &["1 passed, 3 failed, 0 skipped", "the cause", "SIGKILL"]);
}

#[test]
fn hanging_test_is_killed_and_named() {
    let run = run(r#"tiers.t = { tests = ["fake::hangs"], timeout = 1 }"#, &["t"]);
    run.assert(false, &["output of fake::hangs", "exceeded the timeout"]);
}

#[test]
fn run_that_checks_nothing_fails() {
    let config = r#"tiers.t.tests = ["fake::skips", "fake::passes::a"]"#;
    run(config, &["t"]).assert(true, &["1 passed, 0 failed, 1 skipped", "install it"]);
    run(config, &["t", "skips"]).assert(false, &["No test ran."]);
    run(config, &["t", "typo"]).assert(false, &["no test of the tiers"]);
    run(config, &["typo"]).assert(false, &["unknown tier"]);
    let stale = r#"tiers.t.tests = ["fake::passes::a", "fake::renamed"]"#;
    run(stale, &["t"]).assert(false, &[r#"no test matches "fake::renamed""#]);
}

#[test]
fn cpu_time_includes_servers_and_counts_against_the_budget() {
    let config =
        |budget| format!(r#"tiers.t = {{ tests = ["*::server"], cpu_budget = {budget} }}"#);
    let unenforced = run(&config(0.1), &["t"]);
    unenforced.assert(true, &[]);
    assert!(unenforced.times("t")[0].0 >= 0.9, "{}", unenforced.output);
    run(&config(0.1), &["--enforce-budgets", "t"]).assert(false, &["exceeds 2 times"]);
    run(&config(1.0), &["--enforce-budgets", "t"]).assert(true, &[]);
}

#[test]
fn exclusive_tests_run_alone() {
    let config = r#"
        exclusive = ["fake::alone::{b,c}"]
        tiers.t.tests = ["fake::alone::*"]"#;
    run(config, &["t"]).assert(true, &["3 passed"]);
}

#[test]
fn heavy_tests_do_not_overlap() {
    let config = r#"
        heavy = ["fake::alone::*"]
        tiers.t.tests = ["fake::{alone,passes}::*"]"#;
    run(config, &["t"]).assert(true, &["6 passed"]);
}
