//! Failpoints: named places in the code where a test can pause, delay, fail or kill the process.
//!
//! Failpoints do nothing unless this crate is built with the `failpoints` feature, which test
//! builds enable and release builds do not. In-process tests configure them with the `fail` crate.
//! Tests of the binary set `VARVE_FAILPOINTS`, for example to
//! `ship.before-commit=panic;seal.after-manifest=1*sleep(100)`. If the value is an absolute path,
//! the failpoints are read from that file, and again whenever the file changes.

use std::time::Duration;

pub use ::fail;

/// Interval between reads of a failpoint file.
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Declares a failpoint.
///
/// `failpoint!("x")` can pause, delay or kill the process. `failpoint!("x", |_| Err(e))` can also
/// return early from the enclosing function.
#[macro_export]
macro_rules! failpoint {
    ($name:expr) => {
        $crate::fail::fail_point!($name)
    };
    ($name:expr, $then:expr) => {
        $crate::fail::fail_point!($name, $then)
    };
}

/// Configures the failpoints listed in the `VARVE_FAILPOINTS` environment variable.
///
/// # Errors
/// Fails if the variable is malformed, or if it is set in a build without failpoints.
#[expect(clippy::disallowed_methods, reason = "only this crate reads environment variables")]
pub fn configure_failpoints_from_env() -> Result<(), String> {
    let points = std::env::var("VARVE_FAILPOINTS").unwrap_or_default();
    if points.is_empty() {
        return Ok(());
    }
    if !fail::has_failpoints() {
        return Err("VARVE_FAILPOINTS is set, but this build has no failpoints".to_owned());
    }
    if points.starts_with('/') {
        std::thread::spawn(move || watch_failpoint_file(&points));
        return Ok(());
    }
    configure_failpoints(&points)
}

/// Applies the failpoints in the file at `path` each time that its content changes.
fn watch_failpoint_file(path: &str) -> ! {
    let mut applied = String::new();
    loop {
        let points = std::fs::read_to_string(path).unwrap_or_default();
        if points != applied {
            if let Err(error) = configure_failpoints(&points) {
                tracing::error!(error, path, "failed to configure failpoints");
            }
            applied = points;
        }
        std::thread::sleep(FILE_POLL_INTERVAL);
    }
}

fn configure_failpoints(points: &str) -> Result<(), String> {
    for point in points.split(';').filter(|p| !p.trim().is_empty()) {
        let (name, actions) = point.split_once('=').ok_or_else(|| {
            format!("invalid VARVE_FAILPOINTS entry {point:?}: expected name=actions")
        })?;
        if actions.trim() == "exit" {
            fail::cfg_callback(name.trim(), || std::process::exit(137))
        } else {
            fail::cfg(name.trim(), actions.trim())
        }
        .map_err(|e| format!("invalid VARVE_FAILPOINTS entry {point:?}: {e}"))?;
    }
    Ok(())
}
