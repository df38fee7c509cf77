//! The test programs that Cargo has built, and their tests.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::Result;

/// An executable with the standard test harness.
pub(crate) struct Program {
    /// The name of the Cargo target, such as `system` or `varve_head`.
    name: String,
    executable: PathBuf,
    package_dir: PathBuf,
}

pub(crate) struct Test<'a> {
    pub(crate) program: &'a Program,
    /// The path of the test function within its program.
    pub(crate) name: String,
    /// The program's name and the test's name, joined by `::`.
    pub(crate) id: String,
    pub(crate) is_ignored: bool,
}

impl Program {
    /// Returns a command that runs the program in the same directory as `cargo test` does.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        command.current_dir(&self.package_dir).env("CARGO_MANIFEST_DIR", &self.package_dir);
        command
    }

    /// Returns the names of the tests that the harness options `args` select.
    fn list(&self, args: &[&str]) -> Result<BTreeSet<String>> {
        let failure = |cause: String| format!("failed to list the tests of {}: {cause}", self.name);
        let output = self.command().args(["--list", "--format=terse"]).args(args).output();
        let output = output.map_err(|error| failure(error.to_string()))?;
        if !output.status.success() {
            return Err(failure(output.status.to_string()).into());
        }
        let text = String::from_utf8(output.stdout)?;
        Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
    }
}

/// Reads the test programs from a file with Cargo's JSON messages, and sorts them by name.
pub(crate) fn read_artifacts(path: &Path) -> Result<Vec<Program>> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| format!("failed to read {}: {error}", path.display()))?;
    let messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let program = |message: Value| {
        Some(Program {
            name: message["target"]["name"].as_str()?.to_owned(),
            executable: message["executable"].as_str()?.into(),
            package_dir: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
        })
    };
    let tests = messages.filter(|message| message["profile"]["test"] == true);
    let mut programs: Vec<Program> = tests.filter_map(program).collect();
    programs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(programs)
}

/// Lists all tests, except those in a `subprocess` module, which are entry points that other tests
/// start.
pub(crate) fn list_tests(programs: &[Program]) -> Result<Vec<Test<'_>>> {
    let mut tests = Vec::new();
    for program in programs {
        let ignored = program.list(&["--ignored"])?;
        tests.extend(program.list(&["--skip", "subprocess::"])?.into_iter().map(|name| Test {
            program,
            id: format!("{}::{name}", program.name),
            is_ignored: ignored.contains(&name),
            name,
        }));
    }
    Ok(tests)
}
