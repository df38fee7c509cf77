//! The variant of the test, which environment variables select.

use varve_tests::seed::seed;

use super::scale::Scale;
use crate::BINARY;

/// Length of the short variant's scenario, in scaled minutes.
const SHORT_MINUTES: f64 = 30.0;
/// The part of a real-time run that is reserved for the setup and the comparison, in minutes.
const SETUP_MINUTES: f64 = 4.5;

pub(super) struct Options {
    pub(super) seed: u64,
    pub(super) scale: Scale,
    /// Length of the scenario, in scaled minutes.
    pub(super) minutes: f64,
    /// Path of the Varve binary.
    pub(super) binary: String,
    /// Whether the incidents happen without the faults.
    pub(super) is_control_run: bool,
}

impl Options {
    pub(super) fn from_env() -> Self {
        let (scale, minutes) = match variable("VARVE_FLEET_MINUTES") {
            Some(total) => {
                let total: f64 = total.parse().expect("parse VARVE_FLEET_MINUTES");
                (Scale::REAL_TIME, total - SETUP_MINUTES)
            }
            None => (Scale::TENTH, SHORT_MINUTES),
        };
        Self {
            seed: seed("fleet"),
            scale,
            minutes,
            binary: variable("VARVE_FLEET_BINARY").unwrap_or_else(|| BINARY.to_owned()),
            is_control_run: variable("VARVE_FLEET_CONTROL").is_some(),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "tests are configured through the environment")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
