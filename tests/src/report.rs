//! Prints test measurements to standard error.

/// Prints one line, which is visible if the test fails or runs with `--nocapture`.
pub fn report(line: impl std::fmt::Display) {
    eprintln!("{line}");
}
