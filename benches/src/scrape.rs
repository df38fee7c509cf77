//! Reads recorded scrapes from an xz-compressed file, such as the one named by `VARVE_SCRAPE_DATA`.
//!
//! The format is little-endian and starts with a `u32` series count. Each series has a `u8` target,
//! a `u32` name length, the name, a `u32` sample count n, n `i64` timestamps in milliseconds, and n
//! `f64` values.

use std::io;
use std::path::Path;
use std::process::Command;

use varve_model::FloatSamples;

/// The scrape interval of a recording.
const INTERVAL_MS: i64 = 1_000;

/// One recorded series.
#[derive(Debug)]
pub struct RecordedSeries {
    /// The number of the scrape target. All series of a target share their timestamps.
    pub target: u8,
    /// The series in exposition format: `name{label="value",…}`.
    pub name: String,
    /// The samples, with timestamps in milliseconds.
    pub samples: FloatSamples,
}

impl RecordedSeries {
    /// Returns the labels as name and value pairs, starting with `__name__`.
    pub fn labels(&self) -> Vec<(String, String)> {
        let (name, rest) = self.name.split_once('{').unwrap_or((&self.name, ""));
        let mut labels = vec![("__name__".to_owned(), name.to_owned())];
        let mut rest = rest.trim_end_matches('}');
        while let Some((label, after)) = rest.split_once("=\"") {
            let (value, next) = unquote(after);
            labels.push((label.trim_start_matches(',').to_owned(), value));
            rest = next;
        }
        labels
    }
}

/// Moves the scrapes `interval_ms` apart, and preserves the jitter of each timestamp. The first
/// scrape is then one second after the Unix epoch.
pub fn stretch(all: &mut [RecordedSeries], interval_ms: i64) {
    let first = all.iter().filter_map(|series| series.samples.times.first()).min();
    let first = first.copied().unwrap_or_default();
    for time in all.iter_mut().flat_map(|series| &mut series.samples.times) {
        let scrape = (*time - first + INTERVAL_MS / 2).div_euclid(INTERVAL_MS);
        *time += INTERVAL_MS - first + scrape * (interval_ms - INTERVAL_MS);
    }
}

/// Reads all series from the file named by `VARVE_SCRAPE_DATA`.
///
/// # Errors
/// Fails if the variable is not set, or if [`read`] fails.
pub fn load() -> io::Result<Vec<RecordedSeries>> {
    let path = std::env::var_os("VARVE_SCRAPE_DATA")
        .ok_or_else(|| io::Error::other("set VARVE_SCRAPE_DATA to the path of scrape-1s.bin.xz"))?;
    read(Path::new(&path))
}

/// Reads all series from a file, decompressing it with `xz -dc`.
///
/// # Errors
/// Fails if the file or `xz` is missing, or if the file is malformed.
pub fn read(path: &Path) -> io::Result<Vec<RecordedSeries>> {
    let output = Command::new("xz").arg("-dc").arg(path).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("failed to decompress {} with xz", path.display())));
    }
    let truncated = || io::Error::new(io::ErrorKind::UnexpectedEof, "scrape data is truncated");
    parse(&output.stdout).ok_or_else(truncated)
}

fn parse(mut bytes: &[u8]) -> Option<Vec<RecordedSeries>> {
    let mut all = Vec::new();
    for _ in 0..count(&mut bytes)? {
        let target = *take(&mut bytes, 1)?.first()?;
        let name = count(&mut bytes)?;
        let name = String::from_utf8_lossy(take(&mut bytes, name)?).into_owned();
        let n = count(&mut bytes)?;
        let times = words(&mut bytes, n)?.map(i64::from_le_bytes).collect();
        let values = words(&mut bytes, n)?.map(f64::from_le_bytes).collect();
        let samples = FloatSamples { times, values, starts: Vec::new() };
        all.push(RecordedSeries { target, name, samples });
    }
    Some(all)
}

fn take<'a>(bytes: &mut &'a [u8], n: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(n)?;
    *bytes = rest;
    Some(taken)
}

fn count(bytes: &mut &[u8]) -> Option<usize> {
    let word = take(bytes, 4)?.first_chunk::<4>()?;
    usize::try_from(u32::from_le_bytes(*word)).ok()
}

fn words<'a>(bytes: &mut &'a [u8], n: usize) -> Option<impl Iterator<Item = [u8; 8]> + 'a> {
    Some(take(bytes, n.checked_mul(8)?)?.as_chunks::<8>().0.iter().copied())
}

/// Unescapes text up to the closing quote. Returns the value and the remaining text.
fn unquote(text: &str) -> (String, &str) {
    let (mut value, mut escaped) = (String::new(), false);
    for (at, c) in text.char_indices() {
        match (escaped, c) {
            (false, '\\') => escaped = true,
            (false, '"') => return (value, &text[at + 1..]),
            (true, 'n') => {
                value.push('\n');
                escaped = false;
            }
            _ => {
                value.push(c);
                escaped = false;
            }
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_parsed_from_series_name() {
        let cases: [(&str, &[(&str, &str)]); 2] = [
            ("up", &[("__name__", "up")]),
            (r#"a{b="c",d="x\"y,z=\"}"}"#, &[("__name__", "a"), ("b", "c"), ("d", "x\"y,z=\"}")]),
        ];
        for (name, expected) in cases {
            let name = name.to_owned();
            let labels =
                RecordedSeries { target: 0, name, samples: FloatSamples::default() }.labels();
            let labels: Vec<_> = labels.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            assert_eq!(labels, expected);
        }
    }
}
