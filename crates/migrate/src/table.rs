//! Formats tables and times for command output.

use indicatif::HumanBytes;
use varve_bucket::MissingPeriod;
use varve_model::date::CivilTime;
use varve_model::{TimeRange, TimeRanges};

/// The latest time that RFC 3339 can represent, in milliseconds since the epoch.
const MAX_DATE_MS: u64 = 253_402_300_799_000;

/// Returns the lines of a table with aligned columns.
pub(crate) fn lines<const N: usize>(rows: &[[String; N]]) -> impl Iterator<Item = String> {
    let width = |at: usize| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    rows.iter().map(move |row| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    })
}

/// Formats milliseconds since the epoch as an RFC 3339 time in whole seconds.
pub(crate) fn utc(ms: i64) -> String {
    format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000)))
}

/// Formats a time like [`utc`], unless it marks an open end of a period.
pub(crate) fn utc_or_unknown(ms: i64) -> String {
    if ms.unsigned_abs() > MAX_DATE_MS { "an unknown time".to_owned() } else { utc(ms) }
}

/// Escapes the control characters of a user's text, which a terminal would interpret.
pub(crate) fn printable(text: &str) -> String {
    let escape =
        |c: char| if c.is_control() { c.escape_default().collect() } else { c.to_string() };
    text.chars().map(escape).collect()
}

/// Formats a size in bytes.
pub(crate) fn bytes(size: u64) -> String {
    HumanBytes(size).to_string()
}

/// Summarizes periods by their first and last time.
pub(crate) fn describe_periods(periods: &TimeRanges) -> String {
    let Some(all) = periods.as_slice().iter().copied().reduce(TimeRange::hull) else {
        return "nothing".to_owned();
    };
    let range = format!(
        "from {} to {}",
        utc_or_unknown(all.start.saturating_add(1)),
        utc_or_unknown(all.end)
    );
    match periods.as_slice().len() {
        1 => range,
        count => format!("{range} in {count} periods"),
    }
}

/// Describes a missing period as a sentence.
pub(crate) fn describe_missing(MissingPeriod { tenant, range }: &MissingPeriod) -> String {
    let tenant = tenant.as_ref().map(|tenant| format!("of tenant {tenant} ")).unwrap_or_default();
    format!("samples {tenant}{} may be missing", describe_periods(&(*range).into()))
}
