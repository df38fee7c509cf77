//! Checks that a program or one of its modules works and has a suitable version.

use semver::{Version, VersionReq};

use super::{Program, tools_dir};

/// The version requirement of a probe that only has to succeed.
pub(super) const ANY_VERSION: &str = "*";

/// A short run of a program that prints a version.
pub(super) struct Probe {
    /// The name of the checked program or module.
    subject: &'static str,
    /// The accepted versions, in Cargo's syntax.
    versions: &'static str,
    kind: Kind,
}

enum Kind {
    Arguments(&'static [&'static str]),
    PythonModule(&'static str),
    NodePackage(&'static str),
}

impl Probe {
    /// Runs the program with `arguments`.
    pub(super) const fn run(
        subject: &'static str,
        versions: &'static str,
        arguments: &'static [&'static str],
    ) -> Self {
        Self { subject, versions, kind: Kind::Arguments(arguments) }
    }

    /// Runs the program with `--version`.
    pub(super) const fn version(subject: &'static str, versions: &'static str) -> Self {
        Self::run(subject, versions, &["--version"])
    }

    /// Imports `module`, which belongs to the Python package `subject`.
    pub(super) const fn python(
        subject: &'static str,
        versions: &'static str,
        module: &'static str,
    ) -> Self {
        Self { subject, versions, kind: Kind::PythonModule(module) }
    }

    /// Reads the version of the npm package in `dir`, which is relative to the tools directory.
    pub(super) const fn npm(
        subject: &'static str,
        versions: &'static str,
        dir: &'static str,
    ) -> Self {
        Self { subject, versions, kind: Kind::NodePackage(dir) }
    }

    pub(super) fn subject(&self) -> &'static str {
        self.subject
    }

    /// Runs the probe. The error is one line that explains why tests cannot use `program`.
    pub(super) fn check(&self, program: &Program) -> Result<(), String> {
        let Self { subject, versions, .. } = *self;
        let output = self.output(program).map_err(|e| format!("failed to use {subject}: {e}"))?;
        if versions == ANY_VERSION {
            return Ok(());
        }
        let version = first_version(&output).ok_or(format!("{subject} reports no version"))?;
        if VersionReq::parse(versions).expect("the requirement is valid").matches(&version) {
            return Ok(());
        }
        Err(format!("{subject} has version {version}, but the tests need {versions}"))
    }

    /// Returns the output of the probe, or its last line if the probe fails.
    fn output(&self, program: &Program) -> Result<String, String> {
        let mut command = program.command();
        match self.kind {
            Kind::Arguments(arguments) => command.args(arguments),
            Kind::PythonModule(module) => command.arg("-c").arg(format!(
                "import {module}, importlib.metadata as m; print(m.version('{}'))",
                self.subject
            )),
            Kind::NodePackage(dir) => {
                let manifest = tools_dir().join(dir).join("package.json");
                if !manifest.is_file() {
                    return Err("the package is not installed".to_owned());
                }
                command.args(["-p", "require(process.argv[1]).version"]).arg(manifest)
            }
        };
        let output = command.output().map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            return Ok(text);
        }
        let last_line = text.lines().map(str::trim).rfind(|line| !line.is_empty());
        Err(last_line.map_or_else(|| output.status.to_string(), str::to_owned))
    }
}

/// Returns the first version in `text` that has at least a major and a minor number.
fn first_version(text: &str) -> Option<Version> {
    text.split(|c: char| !c.is_ascii_digit() && c != '.').find_map(|word| {
        let mut numbers = word.split('.').map_while(|number| number.parse().ok());
        Some(Version::new(numbers.next()?, numbers.next()?, numbers.next().unwrap_or(0)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_found_in_the_output_of_programs() {
        for (output, expected) in [
            ("go version go1.26.8 linux/amd64", Some("1.26.8")),
            ("version 30GB 4.18 linux amd64", Some("4.18.0")),
            ("prometheus, version 3.17.0-rc.0", Some("3.17.0")),
            ("Chromium 156.0.8078.73 built on Debian 12.1", Some("156.0.8078")),
            ("usage: program [-h]. See page 2.", None),
        ] {
            assert_eq!(first_version(output).map(|v| v.to_string()).as_deref(), expected);
        }
    }
}
