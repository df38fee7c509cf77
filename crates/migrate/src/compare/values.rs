//! Pairs the old and new values of a series, and describes how much they differ.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;

use super::noise::{MAX_VALUE, Pair, relative};
use crate::table::utc;

/// Largest relative difference that the order of additions explains.
const ROUNDING_ERROR: f64 = 1e-9;

/// The values of a series by time in milliseconds. A float is a JSON string.
pub(super) type Points = BTreeMap<i64, Value>;

/// The old and new values of a float series, or of one number in a series of histograms.
#[derive(Clone, Debug, Default)]
pub(super) struct Line {
    /// The text that identifies the number in a histogram. It ends with a separator.
    prefix: String,
    pub(super) times: Vec<i64>,
    pub(super) pairs: Vec<Pair>,
}

impl Line {
    /// Creates a line from points in time order.
    pub(super) fn new(points: impl IntoIterator<Item = (i64, Pair)>) -> Self {
        let (times, pairs) = points.into_iter().unzip();
        Self { prefix: String::new(), times, pairs }
    }

    /// Returns the lines at the times that both servers have. The first line always exists, and has
    /// the floats or the histogram counts. The sum and the buckets of histograms follow.
    pub(super) fn all([old, new]: [&Points; 2]) -> Vec<Self> {
        let common = || old.iter().filter_map(|(time, old)| Some((*time, [old, new.get(time)?])));
        let count = |value: &Value| finite(value.get("count").unwrap_or(value));
        let main = Self::new(common().map(|(time, both)| (time, both.map(count))));
        let mut parts: BTreeMap<String, Vec<Pair>> = BTreeMap::new();
        for (at, (_, both)) in common().enumerate() {
            for (side, value) in both.into_iter().enumerate() {
                let buckets = value["buckets"].as_array().into_iter().flatten();
                let buckets = buckets.map(|b| (format!("bucket {} to {}, ", b[1], b[2]), &b[3]));
                let sum = value.get("sum").map(|sum| ("sum, ".to_owned(), sum));
                for (prefix, number) in buckets.chain(sum) {
                    let pairs =
                        parts.entry(prefix).or_insert_with(|| vec![[0.0; 2]; main.times.len()]);
                    pairs[at][side] = finite(number);
                }
            }
        }
        let parts = parts.into_iter().map(|(prefix, pairs)| Self {
            prefix,
            times: main.times.clone(),
            pairs,
        });
        std::iter::once(main.clone()).chain(parts).collect()
    }

    /// Returns the old and the new graph.
    pub(super) fn points(&self) -> [Points; 2] {
        let points = || self.times.iter().zip(&self.pairs);
        [0, 1].map(|side| {
            points().map(|(time, pair)| (*time, pair[side].to_string().into())).collect()
        })
    }

    /// Returns the typical relative difference among the differing points of `period`, without its
    /// sign, and a description. Returns `None` if no points differ.
    pub(super) fn describe(&self, period: Range<usize>) -> Option<(f64, String)> {
        let differs = |at: &usize| relative(self.pairs[*at]).abs() > ROUNDING_ERROR;
        let mut differing = Vec::from_iter(period.filter(differs));
        let (first, last) = (self.times[*differing.first()?], self.times[*differing.last()?]);
        let distance = |at: usize| (self.pairs[at][1] - self.pairs[at][0]).abs();
        let largest = *differing.iter().max_by(|a, b| distance(**a).total_cmp(&distance(**b)))?;
        differing.sort_by(|a, b| change(self.pairs[*a]).total_cmp(&change(self.pairs[*b])));
        let typical = change(self.pairs[differing[differing.len() / 2]]);
        // Single precision omits the digits that a reader does not need.
        let [old, new] = self.pairs[largest].map(|value| value as f32);
        let description = format!(
            "{}from {} to {}, typical difference {:+.1}%, largest {old} (old) and {new} (new) at {}",
            self.prefix,
            utc(first),
            utc(last),
            100.0 * typical,
            utc(self.times[largest])
        );
        Some((typical.abs(), description))
    }
}

/// Returns the difference relative to the old value, or to the new value if the old one is 0.
fn change([old, new]: Pair) -> f64 {
    if old == 0.0 { relative([old, new]) } else { ((new - old) / old.abs()).clamp(-1e6, 1e6) }
}

/// Parses a float. NaN counts as 0, because a quantile or ratio is NaN whenever a range has no events.
fn finite(value: &Value) -> f64 {
    let number = value.as_str().and_then(|text| text.parse::<f64>().ok());
    number.filter(|number| !number.is_nan()).map_or(0.0, |n| n.clamp(-MAX_VALUE, MAX_VALUE))
}
