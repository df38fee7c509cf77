//! Real neighbours that a machine may lack.

use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Whether a program is there. When it is not: in CI a failure, elsewhere a
/// loud line on standard error and `false`.
pub fn require(program: &str) -> bool {
    let found = Command::new("sh")
        .args(["-c", &format!("command -v {program}")])
        .stdout(Stdio::null())
        .status()
        .is_ok_and(|s| s.success());
    if !found {
        missing(program);
    }
    found
}

/// A program that `tests/install-parts.sh` builds; `None` as above when it is not there.
pub fn built(name: &str) -> Option<PathBuf> {
    let program = Some(tools().join("bin").join(name)).filter(|program| program.is_file());
    if program.is_none() {
        missing(name);
    }
    program
}

/// Says that a part is missing; panics in CI.
#[expect(clippy::disallowed_methods, reason = "CI is told apart by its environment")]
pub fn missing(part: &str) {
    let in_ci = std::env::var("CI").is_ok_and(|v| !v.is_empty());
    assert!(!in_ci, "{part} is not installed, and CI must not skip (tests/install-parts.sh)");
    eprintln!("SKIPPED: {part} is not installed (run tests/install-parts.sh)");
}

/// The folder of parts that are no packages of the system.
#[expect(clippy::disallowed_methods, reason = "tests find their parts through the environment")]
pub fn tools() -> PathBuf {
    let home = || PathBuf::from(std::env::var("HOME").unwrap_or_default());
    let tools = std::env::var("VARVE_TOOLS").map(PathBuf::from);
    tools.unwrap_or_else(|_| home().join(".cache/varve-tools"))
}
