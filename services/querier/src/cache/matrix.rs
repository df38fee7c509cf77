//! Copies and concatenates the steps of range query results.

use std::collections::BTreeMap;

use varve_model::{Column, Labels, Series, TimeRange};

/// Returns a matrix that has the given steps of each part. The parts must be sorted by time.
pub(super) fn concatenate<'a>(
    parts: impl IntoIterator<Item = (TimeRange, &'a [Series])>,
) -> Vec<Series> {
    let mut all: BTreeMap<&Labels, Series> = BTreeMap::new();
    for (steps, matrix) in parts {
        let indices = |times: &[i64]| {
            times.partition_point(|t| *t <= steps.start)..times.partition_point(|t| *t <= steps.end)
        };
        for from in matrix {
            let (floats, histograms) =
                (indices(&from.floats.times), indices(&from.histograms.times));
            if !floats.is_empty() || !histograms.is_empty() {
                let new = || Series { labels: from.labels.clone(), ..Series::default() };
                let to = all.entry(&from.labels).or_insert_with(new);
                to.floats.append(&from.floats, floats);
                to.histograms.append(&from.histograms, histograms);
            }
        }
    }
    all.into_values().collect()
}
