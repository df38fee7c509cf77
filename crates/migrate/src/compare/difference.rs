//! Compares the results of a query on two servers.

use std::collections::BTreeMap;
use std::fmt;

use super::server::Series;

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
}

type Points = BTreeMap<i64, String>;

impl Difference {
    /// Compares two results. Returns `None` if they are equal within `tolerance` after removing the
    /// `ignored` labels.
    pub(super) fn between(
        old: Vec<Series>,
        new: Vec<Series>,
        ignored: &[String],
        tolerance: f64,
    ) -> Option<Self> {
        let (old, mut new) = (by_labels(old, ignored), by_labels(new, ignored));
        let mut difference = Self::default();
        for (labels, points) in old {
            match new.remove(&labels) {
                Some(other) => difference.compare(&labels, &points, &other, tolerance),
                None => add(&mut difference.only_old, labels),
            }
        }
        new.into_keys().for_each(|labels| add(&mut difference.only_new, labels));
        let Self { only_old, only_new, points, .. } = &difference;
        (only_old.0 + only_new.0 + points.0 > 0).then_some(difference)
    }

    fn compare(&mut self, labels: &str, old: &Points, new: &Points, tolerance: f64) {
        let times: std::collections::BTreeSet<&i64> = old.keys().chain(new.keys()).collect();
        self.points.1 += times.len();
        for time in times {
            let (old, new) = (old.get(time), new.get(time));
            if old.zip(new).is_some_and(|(old, new)| is_within_tolerance(old, new, tolerance)) {
                continue;
            }
            if self.points.0 == 0 {
                let describe =
                    |value: Option<&String>| value.map_or("no value", String::as_str).to_owned();
                self.first = format!("{labels} at {time}: {} and {}", describe(old), describe(new));
            }
            self.points.0 += 1;
        }
    }
}

fn add(only: &mut (usize, String), labels: String) {
    if only.0 == 0 {
        only.1 = labels;
    }
    only.0 += 1;
}

fn by_labels(series: Vec<Series>, ignored: &[String]) -> BTreeMap<String, Points> {
    let one = |series: Series| {
        let labels = series.metric.iter().filter(|(name, _)| !ignored.contains(name));
        let labels: Vec<String> = labels.map(|(name, value)| format!("{name}={value:?}")).collect();
        let histograms = series.histograms.into_iter().map(|(time, h)| (time, h.to_string()));
        let points = series.values.into_iter().chain(histograms);
        (format!("{{{}}}", labels.join(",")), points.map(|(t, v)| (t as i64, v)).collect())
    };
    series.into_iter().map(one).collect()
}

fn is_within_tolerance(old: &str, new: &str, tolerance: f64) -> bool {
    if old == new {
        return true;
    }
    let (Ok(old), Ok(new)) = (old.parse::<f64>(), new.parse::<f64>()) else { return false };
    (old - new).abs() <= tolerance * old.abs().max(new.abs())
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
