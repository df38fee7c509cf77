//! Parses and compares query results, so that benchmarks can detect a fast but incorrect server.

use std::collections::BTreeMap;
use std::io;

use serde_json::Value;

/// The result of a query: the points of each series, by label set and timestamp.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryResult(BTreeMap<String, BTreeMap<i64, f64>>);

/// The difference between two query results.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Difference {
    /// Number of series that are in only one of the results.
    pub series: usize,
    /// Fraction of points that are in only one result or have a relative difference above 1e-9.
    pub points: f64,
    /// Median relative difference between the values of matching points.
    pub median: f64,
}

impl QueryResult {
    /// Parses the JSON body of a query response. Label values become series without points.
    ///
    /// # Errors
    /// Fails if the body is an error response, or its result is not a vector, matrix or list.
    pub fn parse(body: &str) -> io::Result<Self> {
        let invalid = || {
            io::Error::other(format!("unexpected query response: {}", &body[..body.len().min(300)]))
        };
        let json: Value = serde_json::from_str(body).map_err(io::Error::other)?;
        if let Some(values) = json["data"].as_array() {
            return Ok(Self(
                values.iter().map(|value| (value.to_string(), BTreeMap::new())).collect(),
            ));
        }
        let result = json["data"]["result"].as_array().ok_or_else(invalid)?;
        let mut by_labels = BTreeMap::new();
        for series in result {
            let mut points = BTreeMap::new();
            let values = series["values"].as_array().map(Vec::as_slice);
            for pair in values.unwrap_or(std::slice::from_ref(&series["value"])) {
                let time = pair[0].as_f64().ok_or_else(invalid)?;
                let value = pair[1].as_str().and_then(|v| v.parse().ok()).ok_or_else(invalid)?;
                points.insert((time * 1000.0) as i64, value);
            }
            by_labels.insert(series["metric"].to_string(), points);
        }
        Ok(Self(by_labels))
    }

    /// Returns the number of series.
    pub fn series(&self) -> usize {
        self.0.len()
    }

    /// Returns the total number of points.
    pub fn points(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }

    /// Compares this result with `other`.
    pub fn difference(&self, other: &Self) -> Difference {
        let missing_from =
            |a: &Self, b: &Self| a.0.keys().filter(|k| !b.0.contains_key(*k)).count();
        let (mut total, mut differing, mut distances) = (0, 0, Vec::new());
        for (labels, ours) in &self.0 {
            let Some(theirs) = other.0.get(labels) else { continue };
            total += ours.len().max(theirs.len());
            differing += ours.len().abs_diff(theirs.len());
            for (time, a) in ours {
                let Some(b) = theirs.get(time) else { continue };
                let distance = match a == b || a.is_nan() && b.is_nan() {
                    true => 0.0,
                    false => (a - b).abs() / a.abs().max(b.abs()),
                };
                differing += usize::from(distance.is_nan() || distance > 1e-9);
                distances.push(distance);
            }
        }
        distances.sort_unstable_by(f64::total_cmp);
        Difference {
            series: missing_from(self, other) + missing_from(other, self),
            points: differing as f64 / (total as f64).max(1.0),
            median: distances.get(distances.len() / 2).copied().unwrap_or(0.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query_result(series: &[(&str, &[(f64, &str)])]) -> QueryResult {
        let series_json = |(name, values): &(&str, &[(f64, &str)])| serde_json::json!({"metric": {"a": name}, "values": values});
        let result: Vec<_> = series.iter().map(series_json).collect();
        QueryResult::parse(&serde_json::json!({"data": {"result": result}}).to_string()).unwrap()
    }

    #[test]
    fn difference_counts_missing_series_and_changed_points() {
        let a = query_result(&[("x", &[(1.0, "1"), (2.0, "NaN")]), ("y", &[(1.0, "3")])]);
        assert_eq!((a.series(), a.points()), (2, 3));
        assert_eq!(a.difference(&a), Difference::default());
        let b = query_result(&[("x", &[(1.0, "2"), (2.0, "NaN")]), ("z", &[(1.0, "3")])]);
        let expected = Difference { series: 2, points: 0.5, median: 0.5 };
        assert_eq!(a.difference(&b), expected);
        let shorter = query_result(&[("x", &[(1.0, "1")]), ("y", &[(1.0, "3")])]);
        assert_eq!(a.difference(&shorter).points, 1.0 / 3.0);
        assert!(QueryResult::parse("{\"status\":\"error\"}").is_err());
    }
}
