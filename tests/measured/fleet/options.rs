//! The variant of the test, which environment variables select.

use varve_tests::seed::seed;

use super::scale::Scale;
use super::schedule::NODES;
use crate::BINARY;

/// Length of the short variant's scenario, in scaled minutes.
const SHORT_MINUTES: f64 = 30.0;
/// The part of a real-time run that is reserved for the setup and the comparison, in minutes.
const SETUP_MINUTES: f64 = 4.5;
/// Length of the short variant's overload, in scaled minutes.
const SHORT_OVERLOAD_MINUTES: f64 = 20.0;
/// Number of SLOs per site in a real-time run. The short variant has none, so CI needs no Sloth.
const REAL_TIME_SLOS: usize = 12;
/// The zone of each node, unless the scenario has other zones.
const ONE_NODE_PER_ZONE: [usize; NODES] = [0, 1, 2];

pub(super) struct Options {
    pub(super) seed: u64,
    pub(super) scale: Scale,
    /// Length of the scenario, or of its overload, in scaled minutes.
    pub(super) minutes: f64,
    /// Number of SLOs in each site of the main tenant.
    pub(super) slos: usize,
    /// The zone of each node.
    pub(super) zones: &'static [usize],
    /// Whether each node has CPU and memory limits.
    pub(super) has_limits: bool,
    /// Path of the Varve binary.
    pub(super) binary: String,
    /// Path of the binary of the previous release, with which the nodes start.
    pub(super) previous_binary: Option<String>,
    /// Whether the incidents happen without the faults.
    pub(super) is_control_run: bool,
}

impl Options {
    /// Returns the options of the scenario with faults.
    pub(super) fn for_faults() -> Self {
        let (scale, minutes) = match variable("VARVE_FLEET_MINUTES") {
            Some(total) => {
                let total: f64 = total.parse().expect("parse VARVE_FLEET_MINUTES");
                (Scale::REAL_TIME, total - SETUP_MINUTES)
            }
            None => (Scale::TENTH, SHORT_MINUTES),
        };
        let is_control_run = variable("VARVE_FLEET_CONTROL").is_some();
        let previous_binary = variable("VARVE_UPGRADE_FROM");
        let default_slos = if scale == Scale::REAL_TIME { REAL_TIME_SLOS } else { 0 };
        let slos = variable("VARVE_FLEET_SLOS")
            .map_or(default_slos, |count| count.parse().expect("parse VARVE_FLEET_SLOS"));
        Self { slos, is_control_run, previous_binary, ..Self::new(scale, minutes) }
    }

    /// Returns the options of the noisy tenant scenario.
    pub(super) fn for_overload() -> Self {
        let (scale, minutes) = match variable("VARVE_OVERLOAD_MINUTES") {
            Some(text) => (Scale::REAL_TIME, text.parse().expect("parse VARVE_OVERLOAD_MINUTES")),
            None => (Scale::TENTH, SHORT_OVERLOAD_MINUTES),
        };
        Self { has_limits: true, ..Self::new(scale, minutes) }
    }

    /// Returns the options of the zone scenario, whose schedule determines its length.
    pub(super) fn for_zones() -> Self {
        Self { zones: &[0, 1, 2, 0, 1], ..Self::new(Scale::TENTH, 0.0) }
    }

    fn new(scale: Scale, minutes: f64) -> Self {
        Self {
            seed: seed("fleet"),
            scale,
            minutes,
            slos: 0,
            zones: &ONE_NODE_PER_ZONE,
            has_limits: false,
            binary: variable("VARVE_FLEET_BINARY").unwrap_or_else(|| BINARY.to_owned()),
            previous_binary: None,
            is_control_run: false,
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "tests are configured through the environment")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
