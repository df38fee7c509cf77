//! Parsing and formatting of times and durations in parameters, compatible with Prometheus.

use varve_model::DAY_MS;
use varve_model::date::{parse_rfc3339, parse_rfc3339_or_date};
use varve_promql::parse::{parse_duration, quote};

/// Prometheus' minimum and maximum time, as formatted text and in milliseconds.
const MIN_TIME: (&str, i64) =
    ("-292273086-05-16T16:47:06Z", (i64::MIN / 1000 + 62_135_596_801) * 1000);
const MAX_TIME: (&str, i64) =
    ("292277025-08-18T07:12:54.999999999Z", (i64::MAX / 1000 - 62_135_596_801) * 1000 + 999);

/// The magnitudes of plausible Unix timestamps, which start in 1973. Smaller numbers are dates such
/// as 20270108 or lengths of time. Larger numbers are dates with a time, or milliseconds.
const PLAUSIBLE_SECONDS: std::ops::Range<f64> = 1e8..1e12;

/// Parses the time in a flag or in a parameter of Varve's own admin routes into milliseconds since
/// the epoch. The text is a UTC date, an RFC 3339 time or Unix seconds.
///
/// # Errors
/// Returns the cause, without the text. Unlike Prometheus' API, this function rejects a number that
/// is evidently not a Unix timestamp, because an operation on the wrong period can delete data.
pub fn parse_admin_time(text: &str, now_ms: i64) -> Result<i64, String> {
    const EXPECTED: &str =
        "expected a date such as 2027-01-08, an RFC 3339 time or a Unix timestamp in seconds";
    let ms = parse_rfc3339_or_date(text).or_else(|| parse_time(text).ok()).ok_or(EXPECTED)?;
    let Some(seconds) = float(text).filter(|seconds| *seconds != 0.0) else { return Ok(ms) };
    let is_far_ahead = ms > now_ms.saturating_add(DAY_MS);
    if !PLAUSIBLE_SECONDS.contains(&seconds.abs()) || is_far_ahead && is_date_with_hour(seconds) {
        return Err(format!("the number is not a plausible Unix timestamp; {EXPECTED}"));
    }
    Ok(ms)
}

/// Returns whether the digits of `number` are a date and an hour, with or without minutes, such as
/// 2027010812 or 202701081230.
fn is_date_with_hour(number: f64) -> bool {
    let digits = number.to_string();
    [format!("{digits}00"), digits].iter().any(|digits| {
        let part = |at: usize, length: usize| digits.get(at..at + length).unwrap_or_default();
        let (year, month, day) = (part(0, 4), part(4, 2), part(6, 2));
        let time = format!("{year}-{month}-{day}T{}:{}:00Z", part(8, 2), part(10, 2));
        digits.len() == 12 && digits.starts_with("20") && parse_rfc3339(&time).is_some()
    })
}

/// Parses Unix seconds or an RFC 3339 time into milliseconds since the epoch.
pub(crate) fn parse_time(text: &str) -> Result<i64, String> {
    if let Some(seconds) = float(text) {
        let ms = (seconds * 1000.0).round();
        if ms.is_finite() && ms.abs() < 9e18 {
            // Convert the integer and fractional parts separately to keep the precision of large
            // times.
            let fraction = (seconds.fract() * 1000.0).round() as i64;
            return Ok((seconds.trunc() as i64).saturating_mul(1000).saturating_add(fraction));
        }
    }
    for (formatted, ms) in [MIN_TIME, MAX_TIME] {
        if text == formatted {
            return Ok(ms);
        }
    }
    parse_rfc3339(text).ok_or_else(|| format!("cannot parse {} to a valid timestamp", quote(text)))
}

/// Parses seconds or a Prometheus duration such as `5m` into nanoseconds.
pub(crate) fn parse_duration_ns(text: &str) -> Result<i64, String> {
    if let Some(seconds) = float(text) {
        // The range check below also rejects 2^63 and NaN.
        let ns = seconds * 1e9;
        if !(i64::MIN as f64..i64::MAX as f64).contains(&ns) {
            let text = quote(text);
            return Err(format!("cannot parse {text} to a valid duration. It overflows int64"));
        }
        return Ok(ns as i64);
    }
    parse_duration(text)
        .and_then(|ms| ms.checked_mul(1_000_000))
        .ok_or_else(|| format!("cannot parse {} to a valid duration", quote(text)))
}

/// Formats nanoseconds like a Go duration: `1h2m3.5s`, `1.5ms`, `0s`.
pub(crate) fn format_go_duration(ns: i64) -> String {
    let (sign, ns) = (if ns < 0 { "-" } else { "" }, ns.unsigned_abs());
    let in_units = |ns: u64, digits: usize| {
        let unit = 10_u64.pow(digits as u32);
        let text = format!("{}.{:0digits$}", ns / unit, ns % unit);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let formatted = match ns {
        0 => "0s".to_owned(),
        1..1_000 => format!("{ns}ns"),
        1_000..1_000_000 => in_units(ns, 3) + "µs",
        1_000_000..1_000_000_000 => in_units(ns, 6) + "ms",
        _ => {
            let (minutes, rest) = (ns / 60_000_000_000, ns % 60_000_000_000);
            let seconds = in_units(rest, 9) + "s";
            match (minutes / 60, minutes % 60) {
                (0, 0) => seconds,
                (0, minutes) => format!("{minutes}m{seconds}"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}"),
            }
        }
    };
    format!("{sign}{formatted}")
}

fn float(text: &str) -> Option<f64> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_times_reject_numbers_that_are_not_timestamps() {
        let parse = |text| parse_admin_time(text, 1_799_452_800_000);
        let slips = "20270108 08012027 270108 202701 2027 2027.01 30 -7 2.0270108e+07 20270108.000 \
                     2027010812 202701081230 20270108123000 1799366400000";
        for text in slips.split(' ') {
            assert!(parse(text).expect_err(text).contains("not a plausible"), "{text}");
        }
        for text in ["2027-01-08", "2027-01-08T01:00:00+01:00", "1799366400", "1.7993664e+09"] {
            assert_eq!(parse(text), Ok(1_799_366_400_000), "{text}");
        }
        for text in ["0", "0.000", "1970-01-02", "946684800.5", "2000000000", "9999999999"] {
            assert!(parse(text).is_ok(), "{text}");
        }
        // In April 2034, this number is the current time.
        assert!(parse_admin_time("2027010812", 2_027_010_812_000).is_ok());
    }

    #[test]
    fn parse_time_accepts_seconds_and_rfc3339() {
        let cases = [
            ("0", 0),
            ("1.5", 1500),
            ("-1.5", -1500),
            ("1e9", 1_000_000_000_000),
            ("1603775019.123", 1_603_775_019_123),
            ("1970-01-01T00:00:01Z", 1000),
            ("2015-06-03T13:21:58.555Z", 1_433_337_718_555),
            ("2015-06-03T14:21:58.5559+01:00", 1_433_337_718_555),
            ("2000-02-29T00:00:00-00:30", 951_784_200_000),
            ("-292273086-05-16T16:47:06Z", MIN_TIME.1),
            ("292277025-08-18T07:12:54.999999999Z", MAX_TIME.1),
        ];
        for (text, want) in cases {
            assert_eq!(parse_time(text), Ok(want), "{text}");
        }
        let bad = [
            "",
            "now",
            "inf",
            "nan",
            "2015-02-29T00:00:00Z",
            "2015-06-03",
            "2015-06-03T25:00:00Z",
            "2015-06-03T13:21:58",
        ];
        for text in bad {
            let want = format!("cannot parse \"{text}\" to a valid timestamp");
            assert_eq!(parse_time(text), Err(want));
        }
    }

    #[test]
    fn parse_duration_accepts_seconds_and_units() {
        assert_eq!(parse_duration_ns("1.5"), Ok(1_500_000_000));
        assert_eq!(parse_duration_ns("5m"), Ok(300_000_000_000));
        assert_eq!(parse_duration_ns("-1"), Ok(-1_000_000_000));
        for text in ["1e30", "NaN", "9223372036.854775807"] {
            let overflow =
                format!("cannot parse \"{text}\" to a valid duration. It overflows int64");
            assert_eq!(parse_duration_ns(text), Err(overflow));
        }
        let bad = "cannot parse \"5x\" to a valid duration".to_owned();
        assert_eq!(parse_duration_ns("5x"), Err(bad));
    }

    #[test]
    fn duration_format_matches_go() {
        for (ns, formatted) in [
            (0, "0s"),
            (-1_000_000_000, "-1s"),
            (15, "15ns"),
            (1_500, "1.5µs"),
            (100_000_000, "100ms"),
            (60_000_000_000, "1m0s"),
            (3_723_500_000_000, "1h2m3.5s"),
        ] {
            assert_eq!(format_go_duration(ns), formatted);
        }
    }
}
