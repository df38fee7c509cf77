//! Wall-clock time, for the timestamps of generated samples.

/// One hour, in milliseconds.
pub const HOUR_MS: i64 = 3_600_000;
/// One day, in milliseconds.
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// Returns the start of the previous UTC day in Unix milliseconds.
pub fn start_of_yesterday_ms() -> i64 {
    (now_ms() / DAY_MS - 1) * DAY_MS
}

/// Returns the current Unix time in milliseconds.
#[allow(clippy::disallowed_methods, reason = "benchmarks run against real time")]
pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}
