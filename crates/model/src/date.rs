//! UTC calendar arithmetic for every year that a PromQL number can represent. Date libraries
//! support a much smaller range.
//!
//! Days are counted from 0000-03-01 so that leap days come last in a year (Howard Hinnant,
//! "chrono-Compatible Low-Level Date Algorithms").

use std::fmt;

const SECONDS_PER_DAY: i64 = 86_400;

/// A UTC date and time in the proleptic Gregorian calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CivilTime {
    /// Year in astronomical numbering, where 0 is 1 BC.
    pub year: i64,
    /// Month, from 1 to 12.
    pub month: i64,
    /// Day of the month, from 1 to 31.
    pub day: i64,
    /// Hour, from 0 to 23.
    pub hour: i64,
    /// Minute, from 0 to 59.
    pub minute: i64,
    /// Second, from 0 to 59. Leap seconds are not represented.
    pub second: i64,
    /// Day of the week, from 0 (Sunday) to 6.
    pub weekday: i64,
    /// Day of the year, from 1 to 366.
    pub day_of_year: i64,
}

/// Formats the time as RFC 3339 without a time zone: `2026-01-31T23:59:59`.
impl fmt::Display for CivilTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { year, month, day, hour, minute, second, .. } = self;
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
    }
}

impl CivilTime {
    /// Converts seconds since the Unix epoch to a date and time.
    pub fn from_unix(seconds: i64) -> Self {
        let days = seconds.div_euclid(SECONDS_PER_DAY);
        let rest = seconds.rem_euclid(SECONDS_PER_DAY);
        let shifted = days + 719_468;
        let era = shifted.div_euclid(146_097);
        let of_era = shifted.rem_euclid(146_097);
        let year_of_era = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
        let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let shifted_month = (5 * of_year + 2) / 153;
        let day = of_year - (153 * shifted_month + 2) / 5 + 1;
        let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
        let year = year_of_era + era * 400 + i64::from(month <= 2);
        let before: i64 = (1..month).map(|m| days_in_month(year, m)).sum();
        Self {
            year,
            month,
            day,
            hour: rest / 3600,
            minute: rest / 60 % 60,
            second: rest % 60,
            weekday: (days + 4).rem_euclid(7),
            day_of_year: before + day,
        }
    }

    /// Returns the number of days in this date's month.
    pub fn days_in_month(&self) -> i64 {
        days_in_month(self.year, self.month)
    }
}

/// Returns the number of days from the Unix epoch to a date, or `None` if the date is invalid.
pub fn days_since_epoch(year: i64, month: i64, day: i64) -> Option<i64> {
    if !(1..=12).contains(&month) || !(1..=days_in_month(year, month)).contains(&day) {
        return None;
    }
    let y = if month <= 2 { year - 1 } else { year };
    let (era, of_era) = (y.div_euclid(400), y.rem_euclid(400));
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    Some(era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468)
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Parses a time such as `2006-01-02T15:04:05.999Z` or `2006-01-02T15:04:05+07:00` into
/// milliseconds since the epoch. The fraction is truncated.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let bytes = text.as_bytes();
    let number = |range: std::ops::Range<usize>| {
        let digits = bytes.get(range)?;
        digits
            .iter()
            .all(u8::is_ascii_digit)
            .then(|| digits.iter().fold(0_i64, |n, d| n * 10 + i64::from(d - b'0')))
    };
    let is = |at: usize, c: u8| bytes.get(at) == Some(&c);
    let shape = is(4, b'-') && is(7, b'-') && is(10, b'T') && is(13, b':') && is(16, b':');
    if !shape {
        return None;
    }
    let (year, month, day) = (number(0..4)?, number(5..7)?, number(8..10)?);
    let (hour, minute, second) = (number(11..13)?, number(14..16)?, number(17..19)?);
    let mut at = 19;
    let mut ms = 0;
    if is(at, b'.') || is(at, b',') {
        let digits = bytes[at + 1..].iter().take_while(|b| b.is_ascii_digit()).count();
        if digits == 0 {
            return None;
        }
        for i in 0..3 {
            let digit = if i < digits { i64::from(bytes[at + 1 + i] - b'0') } else { 0 };
            ms = ms * 10 + digit;
        }
        at += 1 + digits;
    }
    let offset = match bytes.get(at)? {
        b'Z' if bytes.len() == at + 1 => 0,
        sign @ (b'+' | b'-') if bytes.len() == at + 6 && is(at + 3, b':') => {
            let (hours, minutes) = (number(at + 1..at + 3)?, number(at + 4..at + 6)?);
            if hours > 24 || minutes > 59 {
                return None;
            }
            let seconds = (hours * 60 + minutes) * 60;
            if *sign == b'-' { -seconds } else { seconds }
        }
        _ => return None,
    };
    if hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let days = days_since_epoch(year, month, day)?;
    Some((days * 86400 + hour * 3600 + minute * 60 + second - offset) * 1000 + ms)
}

/// Parses an RFC 3339 time, or a date such as `2006-01-02`, into milliseconds since the epoch. A date
/// means midnight UTC.
pub fn parse_rfc3339_or_date(text: &str) -> Option<i64> {
    parse_rfc3339(text).or_else(|| parse_rfc3339(&format!("{text}T00:00:00Z")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unix_seconds_convert_to_expected_dates() {
        let check = |seconds, year, month, day, weekday, of_year| {
            let t = CivilTime::from_unix(seconds);
            let got = (t.year, t.month, t.day, t.weekday, t.day_of_year);
            assert_eq!(got, (year, month, day, weekday, of_year));
            assert_eq!(
                days_since_epoch(year, month, day),
                Some(seconds.div_euclid(SECONDS_PER_DAY))
            );
        };
        check(0, 1970, 1, 1, 4, 1);
        check(-1, 1969, 12, 31, 3, 365);
        check(951_782_400, 2000, 2, 29, 2, 60);
        check(1_136_239_445, 2006, 1, 2, 1, 2);
        check(1_230_768_000 - 1, 2008, 12, 31, 3, 366);
    }

    #[test]
    fn invalid_dates_are_rejected() {
        for (year, month, day) in [(2015, 2, 29), (1900, 2, 29), (2015, 4, 31), (2015, 13, 1)] {
            assert_eq!(days_since_epoch(year, month, day), None);
        }
        assert!(days_since_epoch(2000, 2, 29).is_some());
    }
}
