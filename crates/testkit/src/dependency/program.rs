//! Installed programs, and the directories in which they are searched.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::env;

/// An external program that has passed the checks of its [`Dependency`](super::Dependency).
#[derive(Clone, Debug)]
pub struct Program(PathBuf);

impl Program {
    pub(super) fn new(path: PathBuf) -> Self {
        Self(path)
    }

    /// Returns the path of the program.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns a command that runs the program.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.0);
        if self.0.ends_with("go") {
            // Go downloads the toolchain that a go.mod file requires.
            command.env("GOTOOLCHAIN", "auto").env("CGO_ENABLED", "0");
        } else if self.0.ends_with("node") {
            command.env("NODE_PATH", tools_dir().join("node/node_modules"));
        }
        command
    }
}

/// Returns the directory in which `make test-deps` installs programs: `VARVE_TOOLS`, or
/// `~/.cache/varve-tools` by default.
pub fn tools_dir() -> PathBuf {
    let default = || PathBuf::from(env("HOME").unwrap_or_default()).join(".cache/varve-tools");
    env("VARVE_TOOLS").map_or_else(default, PathBuf::from)
}

/// Returns the directories that contain programs. The pinned programs precede `PATH`.
pub(super) fn search_path() -> Vec<PathBuf> {
    let pinned = ["bin", "python/bin"].map(|dir| tools_dir().join(dir));
    pinned.into_iter().chain(std::env::split_paths(&env("PATH").unwrap_or_default())).collect()
}
