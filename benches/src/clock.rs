//! Wall-clock time, for the timestamps of generated samples.

/// Returns the current Unix time in milliseconds.
#[allow(clippy::disallowed_methods, reason = "benchmarks run against real time")]
pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}
