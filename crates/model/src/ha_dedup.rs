//! Per-series deduplication of samples from a Prometheus HA pair.
//!
//! The servers of an HA pair scrape the same targets at different times. One server is the
//! *source*, and its samples are accepted. Another server takes over after the source has sent
//! nothing for at least half a scrape interval. As a result, no scrape is counted twice, and clock
//! skew between the servers does not make a counter appear to reset.
//!
//! The decision depends only on sample timestamps, not on the wall clock or on configuration.

/// The scrape interval assumed until it has been estimated, in milliseconds.
const DEFAULT_INTERVAL: u32 = 30_000;
/// The minimum scrape interval, in milliseconds, at which another server takes over after a gap of
/// half an interval. Series with shorter intervals need a gap of a full interval plus the estimated
/// arrival delay.
const SLOW_INTERVAL: u32 = 4_500;
/// The minimum gap in a series, in milliseconds, before another server can take over as the source.
const MIN_GAP: u32 = 2_500;
/// The minimum time, in milliseconds, for which the non-source server is considered alive after its
/// last sample.
const MIN_LIVENESS_TIMEOUT: u32 = 10_000;
/// The lower and upper bounds of the estimated scrape interval.
const INTERVAL_BOUNDS: (u32, u32) = (10, 655_350);
/// The maximum delay, in milliseconds, of a sample that still counts toward the estimated arrival
/// delay (`HaDedup::lateness`).
const MAX_LATENESS: u32 = 12_000;
/// The unit of [`HaDedup::lateness`] in milliseconds. The estimate is capped at 240 units.
const LATENESS_UNIT: u32 = 25;

/// The deduplication state of one series.
///
/// Servers are numbered from 1. Timestamps and durations are in milliseconds.
#[derive(Clone, Debug)]
pub struct HaDedup {
    /// The timestamp of the newest accepted sample, or `i64::MIN` if there is none.
    newest: i64,
    /// The start and end of the most recent gap in the series, in milliseconds before `newest`.
    /// Samples from another server may fill this gap.
    hole: (u32, u32),
    /// The estimated scrape interval.
    interval: u32,
    /// The time by which the series has advanced since the last sample from the `other` server.
    quiet: u32,
    /// The source server, or 0 if unknown.
    source: u16,
    /// The number of a second server that also sends this series, or 0 if there is none.
    other: u16,
    /// The estimated arrival delay of samples, in multiples of [`LATENESS_UNIT`].
    lateness: u8,
    /// Whether the other server's last sample was a value rather than a stale marker.
    other_has_value: bool,
    /// Whether the newest accepted sample is a stale marker.
    after_marker: bool,
    /// Whether the source has marked the series as stale.
    source_is_stale: bool,
}

impl Default for HaDedup {
    /// Returns the state of a series without samples.
    fn default() -> Self {
        Self::resumed(0, i64::MIN, DEFAULT_INTERVAL)
    }
}

impl HaDedup {
    /// Creates the state of a series that already has samples up to `newest` from `source`.
    ///
    /// A `source` of 0 means unknown. Until the source is known, samples older than `newest` are
    /// accepted from every server.
    pub fn resumed(source: u16, newest: i64, interval: u32) -> Self {
        Self {
            newest,
            hole: (0, 0),
            interval: interval.clamp(INTERVAL_BOUNDS.0, INTERVAL_BOUNDS.1),
            quiet: 0,
            source,
            other: 0,
            lateness: 0,
            other_has_value: false,
            after_marker: false,
            source_is_stale: false,
        }
    }

    /// Returns the server whose samples are accepted, or 0 if it is unknown.
    pub fn source(&self) -> u16 {
        self.source
    }

    /// Returns the timestamp of the newest accepted sample, or `i64::MIN` if there is none.
    pub fn newest(&self) -> i64 {
        self.newest
    }

    /// Returns the estimated scrape interval in milliseconds.
    pub fn interval(&self) -> u32 {
        self.interval
    }

    /// Records a sample and returns whether to accept it.
    ///
    /// Samples must be passed in arrival order. `is_marker` indicates a stale marker.
    pub fn accept(&mut self, server: u16, time: i64, is_marker: bool) -> bool {
        if self.newest == i64::MIN {
            if !is_marker {
                (self.source, self.newest) = (server, time);
            }
            return !is_marker;
        }
        if is_marker {
            return self.accept_marker(server, time);
        }
        if time <= self.newest {
            return self.accept_late(server, milliseconds(self.newest, time));
        }
        let gap = milliseconds(time, self.newest);
        if gap < self.required_gap(server) {
            self.record_other(server);
            return false;
        }
        self.hole = if gap >= self.interval * 3 / 2 {
            (gap, 0)
        } else {
            (self.hole.0.saturating_add(gap), self.hole.1.saturating_add(gap))
        };
        if server == self.source {
            if !self.after_marker {
                let longer = gap.min(2 * self.interval).saturating_sub(self.interval) / 4;
                self.interval = gap.min(self.interval + longer);
            }
            self.quiet = self.quiet.saturating_add(gap);
        } else {
            (self.other, self.other_has_value, self.quiet) = (self.source, false, 0);
            self.source = server;
            self.interval += self.interval / 4;
        }
        self.interval = self.interval.clamp(INTERVAL_BOUNDS.0, INTERVAL_BOUNDS.1);
        (self.newest, self.after_marker, self.source_is_stale) = (time, false, false);
        true
    }

    /// Returns the minimum gap after the newest sample at which a sample from `server` is accepted.
    fn required_gap(&self, server: u16) -> u32 {
        if server == self.source || self.after_marker {
            0
        } else if self.source_is_stale || self.interval >= SLOW_INTERVAL {
            (self.interval / 2).max(MIN_GAP)
        } else {
            (self.interval + u32::from(self.lateness) * LATENESS_UNIT).max(MIN_GAP)
        }
    }

    fn accept_marker(&mut self, server: u16, time: i64) -> bool {
        if self.other == server {
            self.other_has_value = false;
        }
        let is_relevant = self.is_source(server) || self.source_is_stale;
        if time <= self.newest || self.after_marker || !is_relevant {
            return false;
        }
        self.source_is_stale = true;
        if self.other_is_alive() {
            return false;
        }
        (self.newest, self.after_marker) = (time, true);
        true
    }

    /// Returns whether to accept a sample that is `behind` milliseconds older than the newest
    /// sample.
    ///
    /// Late or resent samples from the source are always accepted. A sample from another server is
    /// accepted only if it falls well inside the most recent gap in the series.
    fn accept_late(&mut self, server: u16, behind: u32) -> bool {
        if self.is_source(server) {
            return true;
        }
        self.record_other(server);
        let lateness = u32::from(self.lateness) * LATENESS_UNIT;
        if self.interval < SLOW_INTERVAL && lateness < behind && behind <= MAX_LATENESS {
            self.lateness = u8::try_from(behind / LATENESS_UNIT).unwrap_or(u8::MAX).min(240);
        }
        let margin = (self.interval * 3 / 4).max(MIN_GAP);
        let (begin, end) = self.hole;
        let fills = behind.saturating_add(margin) <= begin && end.saturating_add(margin) <= behind;
        if fills {
            self.hole.0 = behind;
        }
        fills
    }

    fn is_source(&self, server: u16) -> bool {
        self.source == server || self.source == 0
    }

    fn other_is_alive(&self) -> bool {
        self.other_has_value && self.quiet <= (self.interval * 3 / 2).max(MIN_LIVENESS_TIMEOUT)
    }

    /// Records that a server other than the source is alive, after it sent a sample that did not
    /// advance the series.
    fn record_other(&mut self, server: u16) {
        if server != self.source && (server == self.other || !self.other_is_alive()) {
            (self.other, self.other_has_value, self.quiet) = (server, true, 0);
        }
    }
}

/// Returns `later - earlier`, saturating at `u32::MAX` (about 49 days).
fn milliseconds(later: i64, earlier: i64) -> u32 {
    u32::try_from(later.saturating_sub(earlier)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a sample such as `A15x`: the server letter, the time in seconds and an optional `x`
    /// for a stale marker.
    fn parse(sample: &str) -> (u16, i64, bool) {
        let server = u16::from(sample.as_bytes()[0]);
        let seconds: i64 = sample[1..].trim_end_matches('x').parse().expect("seconds");
        (server, seconds * 1000, sample.ends_with('x'))
    }

    /// Returns the accepted samples in arrival order, listing resent samples once.
    fn accepted<'a>(dedup: &mut HaDedup, arrivals: &'a str) -> Vec<&'a str> {
        let mut accepted = Vec::new();
        for sample in arrivals.split(' ') {
            let (server, time, is_marker) = parse(sample);
            if dedup.accept(server, time, is_marker) && !accepted.contains(&sample) {
                accepted.push(sample);
            }
        }
        accepted
    }

    #[test]
    fn deduplication_follows_one_source_and_fails_over() {
        let cases = [
            ("follower close behind", "A0 B5 A15 B20 A30 B35", "A0 A15 A30"),
            ("follower over half behind", "A0 B10 A15 B25 A30 B40 A45 B55", "A0 A15 B25 B40 B55"),
            ("source dies", "A0 B5 A15 B20 A30 B35 B50 B65", "A0 A15 A30 B50 B65"),
            ("source fails once", "A0 B5 A15 B20 A30x B35 A45 B50 A60", "A0 A15 B35 A45 A60"),
            ("source's sample late", "A0 B5 A15 B20 B35 A30 A45 B50", "A0 A15 B35 A45"),
            ("target ends", "A0 B5 A15 B20 A30x B35x", "A0 A15 B35x"),
            ("other server marks stale first", "A0 B5 A15 B20x A30x", "A0 A15 A30x"),
            ("only one server", "A0 A15 A30 A45x A60", "A0 A15 A30 A45x A60"),
            (
                "other long silent",
                "A0 B5 A15 B20 A30 A45 A60 A75x A90",
                "A0 A15 A30 A45 A60 A75x A90",
            ),
            (
                "target returns",
                "A0 B5 A15 B20 A30x B35x B95 A105 B110 A120",
                "A0 A15 B35x B95 A105 A120",
            ),
            ("other behind fills hole", "A0 A15 A30 A90 B35 B50 B65 B80", "A0 A15 A30 A90 B50 B65"),
            ("repeated request", "A0 A15 A30 A15 A30 A45", "A0 A15 A30 A45"),
            ("equal times", "A0 B0 A15 B15", "A0 A15"),
            ("two of three die", "A0 B3 C6 A15 B18 C21 A30 C36 C51 C66", "A0 A15 A30 C51 C66"),
            ("marker first", "A0x B5 B20", "B5 B20"),
        ];
        for (name, arrivals, expected) in cases {
            let accepted = accepted(&mut HaDedup::default(), arrivals);
            assert_eq!(accepted.join(" "), expected, "{name}");
        }
    }

    #[test]
    fn deduplication_resumed_with_unknown_source_loses_no_samples() {
        let cases = [
            ("late samples", "A10 A40 A20", "A10 A40 A20"),
            ("follower comes first", "B35 A45 B50 A60", "A45 A60"),
            ("target ends", "A45x", "A45x"),
        ];
        for (name, arrivals, expected) in cases {
            let accepted = accepted(&mut HaDedup::resumed(0, 30_000, 15_000), arrivals);
            assert_eq!(accepted.join(" "), expected, "{name}");
        }
    }

    /// The size matters because one `HaDedup` is stored for every series of an HA pair.
    #[test]
    fn state_fits_in_32_bytes() {
        assert_eq!(size_of::<HaDedup>(), 32);
    }
}
