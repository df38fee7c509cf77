//! Compares the results of a query on two servers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use super::server::Series;
use crate::endpoint::label_text;
use crate::table::utc;

/// Maximum number of differing series that are kept for a report.
const MAX_EXAMPLES: usize = 6;

/// The values of a series by time in milliseconds. A float is a JSON string.
pub(super) type Points = BTreeMap<i64, Value>;

/// The differences between two query results.
#[derive(Debug, Default)]
pub(super) struct Difference {
    /// The number of series that only the old server returned, and the labels of the first.
    only_old: (usize, String),
    only_new: (usize, String),
    /// The number of differing points, and the total number of points.
    points: (usize, usize),
    /// A description of the first differing point.
    first: String,
    /// The labels of the first differing series, with their old and new points.
    pub(super) examples: Vec<(String, [Points; 2])>,
}

impl Difference {
    /// Compares two results. Returns `None` if they are equal within `tolerance` after removing the
    /// `ignored` labels. If they include a replica label, several old series may match one new series.
    pub(super) fn between(
        old: Vec<Series>,
        new: Vec<Series>,
        ignored: &[String],
        tolerance: f64,
    ) -> Option<Self> {
        let (old, mut new) = (by_labels(old, ignored), by_labels(new, ignored));
        let mut difference = Self::default();
        let has_replicas = ignored.iter().any(|name| name.contains("replica"));
        for (labels, replicas) in old {
            let mut others = new.remove(&labels).unwrap_or_default();
            let extra = others.split_off(others.len().min(replicas.len()));
            for (at, points) in replicas.into_iter().enumerate() {
                match others.get(at).or(others.first().filter(|_| has_replicas)) {
                    Some(other) => difference.compare(&labels, points, other, tolerance),
                    None => difference.add_unmatched(&labels, [points, Points::new()]),
                }
            }
            new.insert(labels, extra);
        }
        for (labels, all) in new {
            all.into_iter().for_each(|one| difference.add_unmatched(&labels, [Points::new(), one]));
        }
        (!difference.examples.is_empty()).then_some(difference)
    }

    fn compare(&mut self, labels: &str, old: Points, new: &Points, tolerance: f64) {
        let (times, before) =
            (old.keys().chain(new.keys()).collect::<BTreeSet<_>>(), self.points.0);
        self.points.1 += times.len();
        for time in times {
            let (old, new) = (old.get(time), new.get(time));
            if old.zip(new).is_some_and(|(old, new)| is_within_tolerance(old, new, tolerance)) {
                continue;
            }
            if self.points.0 == 0 {
                let [old, new] =
                    [old, new].map(|v| v.map_or("no value".to_owned(), Value::to_string));
                self.first = format!("{labels} at {}: {old} (old) and {new} (new)", utc(*time));
            }
            self.points.0 += 1;
        }
        if self.points.0 > before {
            self.add_example(labels, [old, new.clone()]);
        }
    }

    fn add_unmatched(&mut self, labels: &str, points: [Points; 2]) {
        let (count, first) =
            if points[0].is_empty() { &mut self.only_new } else { &mut self.only_old };
        if *count == 0 {
            labels.clone_into(first);
        }
        *count += 1;
        self.add_example(labels, points);
    }

    fn add_example(&mut self, labels: &str, points: [Points; 2]) {
        if self.examples.len() < MAX_EXAMPLES {
            self.examples.push((labels.to_owned(), points));
        }
    }
}

fn by_labels(all: Vec<Series>, ignored: &[String]) -> BTreeMap<String, Vec<Points>> {
    let mut grouped: BTreeMap<String, Vec<Points>> = BTreeMap::new();
    for Series { metric, values, histograms } in all {
        let labels = label_text(metric.iter().filter(|(name, _)| !ignored.contains(name)));
        let points = values.into_iter().map(|(time, text)| (time, text.into())).chain(histograms);
        let points = points.map(|(time, value)| ((time * 1000.0).round() as i64, value));
        grouped.entry(labels).or_default().push(points.collect());
    }
    grouped
}

/// Compares two floats, or all numbers in two histograms.
fn is_within_tolerance(old: &Value, new: &Value, tolerance: f64) -> bool {
    let is_close = |(old, new)| is_within_tolerance(old, new, tolerance);
    match (old, new) {
        _ if old == new => true,
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(is_close)
        }
        (Value::Object(old), Value::Object(new)) => {
            old.len() == new.len()
                && old.iter().all(|(key, v)| new.get(key).is_some_and(|w| is_close((v, w))))
        }
        _ => number(old)
            .zip(number(new))
            .is_some_and(|(old, new)| (old - new).abs() <= tolerance * old.abs().max(new.abs())),
    }
}

/// Returns a float, or the number of observations in a histogram, if it is finite.
pub(super) fn number(value: &Value) -> Option<f64> {
    let text = value.get("count").unwrap_or(value).as_str()?;
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        for (server, (count, first)) in [("old", &self.only_old), ("new", &self.only_new)] {
            if *count > 0 {
                parts.push(format!(
                    "{count} series that only the {server} server has, such as {first}"
                ));
            }
        }
        if self.points.0 > 0 {
            let (differ, all) = self.points;
            parts
                .push(format!("{differ} of {all} points differ, first difference: {}", self.first));
        }
        f.write_str(&parts.join("; "))
    }
}
