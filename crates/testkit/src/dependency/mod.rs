//! External dependencies of tests: programs, their modules, and root privileges.
//!
//! Tests start an external program only through a [`Dependency`] of this module. A dependency is
//! unavailable if it is missing, has an unsuitable version or does not work.
//!
//! ```ignore
//! let Some(thanos) = dependency::THANOS.require() else { return };
//! thanos.command().arg("query").spawn();
//! ```

mod cache;
mod known;
mod probe;
mod program;
mod skip;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

pub use known::*;
use probe::Probe;
pub use program::{Program, tools_dir};
pub use skip::{require_linux, skip_not_root};

use crate::env;
use crate::tier::Tier;

/// An external program, and the conditions under which tests can use it.
pub struct Dependency {
    /// The file names under which the program can be installed.
    names: &'static [&'static str],
    /// The checks of the program. Their subjects identify the dependency.
    probes: &'static [Probe],
    /// The action that makes the dependency available.
    remedy: &'static str,
    /// Derives the program that tests run from the installed program.
    build: fn(Program) -> Program,
    found: OnceLock<Result<Program, String>>,
}

impl Dependency {
    const fn new(names: &'static [&'static str], probes: &'static [Probe]) -> Self {
        let (remedy, build) = ("run `make test-deps`", std::convert::identity);
        Self { names, probes, remedy, build, found: OnceLock::new() }
    }

    const fn remedy(mut self, remedy: &'static str) -> Self {
        self.remedy = remedy;
        self
    }

    const fn build(mut self, build: fn(Program) -> Program) -> Self {
        self.build = build;
        self
    }

    /// Returns the program, or reports the current test as skipped and returns `None`. The test
    /// must then return, and must not have checked anything yet.
    ///
    /// # Panics
    /// Panics outside the test's own thread, because another thread can neither name nor end the
    /// test. Also panics in the quick tier, and instead of skipping if `VARVE_REQUIRE_DEPENDENCIES`
    /// is set.
    pub fn require(&self) -> Option<&Program> {
        let test = skip::current_test();
        self.find().inspect_err(|reason| skip::report(&test, reason, self.remedy)).ok()
    }

    /// Returns the program if it is available, for a test that is complete without it and only
    /// adds a comparison. The test does not count as skipped.
    ///
    /// # Panics
    /// Panics in the quick tier, and if the program is unavailable and `VARVE_REQUIRE_DEPENDENCIES`
    /// is set.
    pub fn optional(&self) -> Option<&Program> {
        self.find().inspect_err(|reason| skip::assert_allowed(reason, self.remedy)).ok()
    }

    fn find(&self) -> Result<&Program, &String> {
        let subjects: Vec<&str> = self.probes.iter().map(Probe::subject).collect();
        assert!(
            Tier::current() != Tier::Quick,
            "the test needs {subjects:?}, but the quick tier uses no external program: \
             exclude the test from that tier in tests/tiers.toml"
        );
        let search = || self.search(&program::search_path()).map(self.build);
        let file_name = subjects.join(",").replace('/', "-");
        let shared_search = || match env("VARVE_TEST_RUN_DIR") {
            Some(dir) => cache::get_or_search(&Path::new(&dir).join(file_name), search),
            None => search(),
        };
        self.found.get_or_init(shared_search).as_ref()
    }

    /// Returns the first program in `dirs` that passes all probes. The error describes the first
    /// program that was rejected.
    fn search(&self, dirs: &[PathBuf]) -> Result<Program, String> {
        let paths = dirs.iter().flat_map(|dir| self.names.iter().map(|name| dir.join(name)));
        let mut rejection = None;
        for program in paths.filter(|path| path.is_file()).map(Program::new) {
            match self.probes.iter().try_for_each(|probe| probe.check(&program)) {
                Ok(()) => return Ok(program),
                Err(reason) => rejection = rejection.or(Some(reason)),
            }
        }
        Err(rejection.unwrap_or_else(|| format!("{} is not installed", self.names[0])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches for Prometheus 2 in one directory per script. Returns the index of the match.
    fn search(scripts: &[&str]) -> Result<usize, String> {
        let root = tempfile::tempdir().unwrap();
        let install = |(index, script): (usize, &&str)| {
            let dir = root.path().join(index.to_string());
            std::fs::create_dir(&dir).unwrap();
            // A file that this process has written cannot be executed while a concurrently forked
            // child still has it open. A link to a committed file has no such race.
            let stubs = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/programs/");
            std::os::unix::fs::symlink(format!("{stubs}{script}"), dir.join("prometheus")).unwrap();
            dir
        };
        let dirs: Vec<PathBuf> = scripts.iter().enumerate().map(install).collect();
        let program = PROMETHEUS_2.search(&dirs)?;
        Ok(dirs.iter().position(|dir| program.path().starts_with(dir)).unwrap())
    }

    #[test]
    fn first_suitable_program_is_used() {
        assert_eq!(search(&["prometheus-2", "prometheus-2"]), Ok(0));
        assert_eq!(search(&["prometheus-3", "broken", "prometheus-2"]), Ok(2));
    }

    #[test]
    fn unavailable_program_has_a_reason() {
        for (scripts, reason) in [
            (&[][..], "prometheus is not installed"),
            (&["prometheus-3"], "Prometheus has version 3.5.0, but the tests need >=2.42, <3"),
            (&["broken", "prometheus-3"], "failed to use Prometheus: library not found"),
        ] {
            assert_eq!(search(scripts), Err(reason.to_owned()));
        }
    }
}
