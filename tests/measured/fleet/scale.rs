//! The time scale, which lets one scenario run in real time or faster.
//!
//! Scenario times are real milliseconds since the start of the scenario.

use regex::{Captures, Regex};

/// Maximum time in which the cluster replaces a failed node. Elections do not scale.
pub(super) const FAILOVER_MS: i64 = 20_000;
/// The `group_interval` of the Alertmanagers, which does not scale either.
const GROUP_INTERVAL_MS: i64 = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Scale {
    minute_ms: i64,
}

impl Scale {
    pub(super) const REAL_TIME: Self = Self { minute_ms: 60_000 };
    pub(super) const TENTH: Self = Self { minute_ms: 6_000 };

    /// Converts scaled minutes to real milliseconds.
    pub(super) fn minutes(self, minutes: f64) -> i64 {
        (minutes * self.minute_ms as f64).round() as i64
    }

    /// Converts real milliseconds to scaled seconds.
    pub(super) fn seconds(self, time_ms: i64) -> f64 {
        60.0 * time_ms as f64 / self.minute_ms as f64
    }

    /// Formats scaled minutes as a duration for a configuration file.
    pub(super) fn duration(self, minutes: f64) -> String {
        format!("{}ms", self.minutes(minutes))
    }

    /// Scales every duration of the form `5m`, `6h` or `3d` in `text`.
    pub(super) fn durations_in(self, text: &str) -> String {
        let pattern = Regex::new(r"\b(\d+)([mhd])\b").expect("the pattern is valid");
        let scaled = |found: &Captures<'_>| {
            let unit_minutes = match &found[2] {
                "m" => 1.0,
                "h" => 60.0,
                _ => 24.0 * 60.0,
            };
            self.duration(unit_minutes * found[1].parse::<f64>().expect("parse digits"))
        };
        pattern.replace_all(text, scaled).into_owned()
    }

    /// Returns the scrape interval, which is kube-prometheus-stack's default.
    pub(super) fn scrape_interval_ms(self) -> i64 {
        self.minutes(0.5)
    }

    /// Returns the maximum time between corresponding notifications of Prometheus and Varve.
    ///
    /// The query offset takes one minute. A group and the group that it reads can each be
    /// evaluated up to a minute later, and the other server of an HA pair can scrape later.
    pub(super) fn max_delay_ms(self) -> i64 {
        self.minutes(3.0) + self.scrape_interval_ms() + FAILOVER_MS + GROUP_INTERVAL_MS
    }

    /// Formats a scenario time in scaled minutes.
    pub(super) fn format(self, time_ms: i64) -> String {
        format!("{:.1}m", time_ms as f64 / self.minute_ms as f64)
    }
}
