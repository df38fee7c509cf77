//! Formats tables and times for command output.

use varve_model::date::CivilTime;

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
