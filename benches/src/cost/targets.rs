//! Checks Varve's measurements against targets that can depend on a peer.

use std::io;

use super::bench::{Bench, log_progress};
use super::figures::number;
use super::report::{Report, table};

/// The highest acceptable result of a measurement.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    /// Varve's own value.
    Value(f64),
    /// The ratio of Varve's value to the peer's value.
    Ratio(f64),
}

/// A measurement with a target. A value is `None` if it was not measured, and NaN if the
/// measurement failed.
#[derive(Clone, Copy, Debug)]
pub struct Check {
    /// Name of the measurement, including its unit.
    pub name: &'static str,
    /// Varve's value.
    pub ours: Option<f64>,
    /// Name of the peer.
    pub peer: &'static str,
    /// The peer's value.
    pub theirs: Option<f64>,
    /// The target.
    pub target: Target,
}

impl Check {
    fn ratio(&self) -> Option<f64> {
        Some(self.ours? / self.theirs?)
    }

    /// Returns whether the target is met, or `None` if a necessary value was not measured.
    fn is_met(&self) -> Option<bool> {
        match self.target {
            Target::Value(max) => Some(self.ours? <= max),
            Target::Ratio(max) => Some(self.ratio()? <= max),
        }
    }

    fn row(&self) -> Vec<String> {
        let [ours, theirs, ratio] =
            [self.ours, self.theirs, self.ratio()].map(|value| number(value.unwrap_or(f64::NAN)));
        let target = match self.target {
            Target::Value(max) => format!("≤ {max}"),
            Target::Ratio(max) => format!("≤ {max} ×"),
        };
        let verdict = match self.is_met() {
            Some(true) => "yes",
            Some(false) => "**no**",
            None => "not measured",
        };
        vec![self.name.into(), self.peer.into(), ours, theirs, ratio, target, verdict.into()]
    }
}

/// Writes a report whose table lists the checks.
///
/// # Errors
/// Fails if the report cannot be written, or if Varve misses a target.
pub fn write(bench: &Bench, mut report: Report, checks: &[Check]) -> io::Result<()> {
    let header = ["Measurement", "Compared with", "Varve", "Peer", "Varve ÷ Peer", "Target", "Met"];
    report.header = header.map(str::to_owned).into();
    report.rows = checks.iter().map(Check::row).collect();
    log_progress(&table(&report.header, &report.rows));
    report.write(&bench.results)?;
    let missed = checks.iter().filter(|check| check.is_met() == Some(false));
    let missed: Vec<_> = missed.map(|check| check.name).collect();
    match missed.is_empty() {
        true => Ok(()),
        false => Err(io::Error::other(format!("missed targets: {}", missed.join("; ")))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_met_only_by_measured_values() {
        let is_met =
            |ours, theirs, target| Check { name: "", ours, peer: "", theirs, target }.is_met();
        assert_eq!(is_met(Some(2.0), Some(4.0), Target::Ratio(0.5)), Some(true));
        assert_eq!(is_met(Some(2.0), Some(3.0), Target::Ratio(0.5)), Some(false));
        assert_eq!(is_met(Some(f64::NAN), Some(4.0), Target::Ratio(0.5)), Some(false));
        assert_eq!(is_met(Some(2.0), None, Target::Ratio(0.5)), None);
        assert_eq!(is_met(Some(2.0), None, Target::Value(1.0)), Some(false));
        assert_eq!(is_met(None, Some(4.0), Target::Value(1.0)), None);
    }
}
