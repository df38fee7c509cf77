//! External dependencies of tests: programs, Python modules and root privileges.
//!
//! A test whose dependency is missing returns early and reports the reason with [`skip`].
//! `make test` collects these reports into its final summary. In CI, a missing dependency fails
//! the test instead.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use crate::env;

/// Returns the path of an installed program, searching `PATH` and then [`tools_dir`].
pub fn find(program: &str) -> Option<PathBuf> {
    let path = env("PATH").unwrap_or_default();
    let tools = ["bin", "node_modules/.bin"].map(|dir| tools_dir().join(dir));
    std::env::split_paths(&path).chain(tools).map(|dir| dir.join(program)).find(|p| p.is_file())
}

/// Returns the path of an installed program, or skips the current test and returns `None`.
pub fn require(program: &str) -> Option<PathBuf> {
    let path = find(program);
    if path.is_none() {
        skip_not_installed(program);
    }
    path
}

/// Returns the path of a Python interpreter that can import `modules` (a comma-separated list),
/// or skips the current test and returns `None`.
pub fn require_python(modules: &str) -> Option<PathBuf> {
    let python = require("python3")?;
    let import = Command::new(&python).args(["-c", &format!("import {modules}")]).output();
    if import.is_ok_and(|output| output.status.success()) {
        return Some(python);
    }
    skip_not_installed(&format!("Python module {modules}"));
    None
}

/// Reports that the current test is skipped because `dependency` is not installed.
pub fn skip_not_installed(dependency: &str) {
    let remedy = match dependency {
        "go" => "install Go (https://go.dev/dl), then run `make test-deps`",
        "weed" | "kube-apiserver" | "etcd" | "helm" => {
            "install micromamba (https://mamba.readthedocs.io), then run `make test-deps`"
        }
        _ => "run `make test-deps`",
    };
    skip(&format!("{dependency} is not installed"), remedy);
}

/// Reports that the current test is skipped because only root can create `resource`.
pub fn skip_not_root(resource: &str) {
    skip(&format!("failed to create {resource}"), "run `make test` as root on Linux");
}

/// Reports that the current test is skipped, with the reason and the action that enables it.
///
/// # Panics
/// Panics if the environment variable `CI` is set.
pub fn skip(reason: &str, remedy: &str) {
    assert!(env("CI").is_none(), "{reason}, and CI must not skip tests: {remedy}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("unnamed test");
    // `tests/run.sh` parses this line. Unlike `eprintln!`, a direct write is not captured by the
    // test harness, which discards the output of passing tests.
    let line = format!("\nSKIPPED {test} | {reason} | {remedy}\n");
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Returns the directory in which `make test-deps` installs Go and npm programs: `VARVE_TOOLS`,
/// or `~/.cache/varve-tools` by default.
pub fn tools_dir() -> PathBuf {
    let default = || PathBuf::from(env("HOME").unwrap_or_default()).join(".cache/varve-tools");
    env("VARVE_TOOLS").map_or_else(default, PathBuf::from)
}
