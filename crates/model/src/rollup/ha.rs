//! Chooses one server of an HA pair for each downsampled window (docs/design/federation.md).
//!
//! The servers scrape at different times, so their sample counts per window alternate. Always
//! choosing the higher count would yield more samples than either server has.

use crate::TimeRange;

/// Minimum share of the best server's samples with which an earlier server is still preferred.
/// Without this margin, scrape jitter would switch between servers.
const MIN_SAMPLE_SHARE: f64 = 0.9;
/// The longest scrape interval at which the windows of two servers count once.
const MAX_INTERVAL_MS: i64 = 3_600_000;

/// The servers that have samples in one window.
#[derive(Clone, Debug)]
pub struct WindowCandidates {
    /// The time range of the window.
    pub window: TimeRange,
    /// The number and the sample count of each server, in ascending order of the numbers.
    pub servers: Vec<(usize, u32)>,
}

/// Returns the range of the windows that can affect the choice for the windows of `range`.
pub fn context(range: TimeRange) -> TimeRange {
    let TimeRange { start, end } = range;
    TimeRange::new(start.saturating_sub(MAX_INTERVAL_MS), end.saturating_add(MAX_INTERVAL_MS))
}

/// Returns the server to use for each of `windows`, which must be sorted by resolution and time.
///
/// This is the first server that has nearly all samples, or only one sample less than the best
/// server. The result is `None` if a window lies between two scrapes of the preferred server.
pub fn preferred_servers(windows: &[WindowCandidates]) -> impl Iterator<Item = Option<usize>> {
    windows.iter().enumerate().map(|(at, WindowCandidates { servers, .. })| {
        let most = servers.iter().map(|(_, samples)| *samples).max()?;
        let is_complete = |samples: u32| {
            most - samples <= 1 || f64::from(samples) >= MIN_SAMPLE_SHARE * f64::from(most)
        };
        let (server, _) = *servers.iter().find(|(_, samples)| is_complete(*samples))?;
        let is_spanned = || surrounding_server(windows, at).is_some_and(|other| other < server);
        (most > 1 || !is_spanned()).then_some(server)
    })
}

/// Returns the first server that has both neighbors of a window, if they are at most an hour apart.
fn surrounding_server(windows: &[WindowCandidates], at: usize) -> Option<usize> {
    let (before, after) = (windows.get(at.checked_sub(1)?)?, windows.get(at + 1)?);
    let distance = after.window.end.saturating_sub(before.window.end);
    let mut common = before.servers.iter().map(|(server, _)| *server);
    common
        .find(|server| after.servers.iter().any(|(other, _)| other == server))
        .filter(|_| (0..=MAX_INTERVAL_MS).contains(&distance))
}
