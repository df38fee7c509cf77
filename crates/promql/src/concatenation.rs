//! Joins the results of separately evaluated steps into one matrix.
//!
//! Queries are divided in time by day splits, by the time bounds of clusters and by the results
//! cache.

use std::mem::take;

use varve_model::{Column, LabelMap, Labels, Series, TimeRange};

/// A matrix that is built from the series of several results, which are joined by their labels.
#[derive(Default)]
pub struct Concatenation {
    /// The series in the order of their first occurrence. Sorted results form long sorted runs.
    series: Vec<Series>,
    /// The index of each label set in `series`.
    indices: LabelMap<usize>,
}

impl Concatenation {
    /// Returns a sorted matrix with the given steps of each matrix. The steps must be in time order.
    pub fn of_steps<'a>(parts: impl IntoIterator<Item = (TimeRange, &'a [Series])>) -> Vec<Series> {
        let mut all = Self::default();
        for (steps, matrix) in parts {
            matrix.iter().for_each(|series| all.append(series, steps));
        }
        all.into_sorted()
    }

    pub(crate) fn contains(&self, labels: &Labels) -> bool {
        self.indices.contains_key(labels)
    }

    /// Copies the samples that a series has at `steps`. They must follow its earlier samples.
    pub(crate) fn append(&mut self, from: &Series, steps: TimeRange) {
        let (floats, histograms) = (from.floats.indices(steps), from.histograms.indices(steps));
        if !floats.is_empty() || !histograms.is_empty() {
            let to = self.entry(&from.labels);
            to.floats.append(&from.floats, floats);
            to.histograms.append(&from.histograms, histograms);
        }
    }

    /// Adds all samples of a series, in any time order. An operand can have several series with the
    /// same labels.
    pub(crate) fn merge(&mut self, from: Series) {
        let to = self.entry(&from.labels);
        to.floats = take(&mut to.floats).merge(from.floats);
        to.histograms = take(&mut to.histograms).merge(from.histograms);
    }

    pub(crate) fn into_unsorted(self) -> Vec<Series> {
        self.series
    }

    pub(crate) fn into_sorted(mut self) -> Vec<Series> {
        self.series.sort_by(|a, b| a.labels.cmp(&b.labels));
        // The results cache keeps the matrix.
        self.series.shrink_to_fit();
        self.series
    }

    fn entry(&mut self, labels: &Labels) -> &mut Series {
        let index = *self.indices.entry(labels.clone()).or_insert_with(|| {
            self.series.push(Series { labels: labels.clone(), ..Series::default() });
            self.series.len() - 1
        });
        &mut self.series[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(name: &str, times: &[i64]) -> Series {
        let labels = Labels::from_pairs([("a", name)]).unwrap();
        let mut series = Series { labels, ..Series::default() };
        times.iter().for_each(|time| series.floats.push(*time, *time as f64, 0));
        series
    }

    #[test]
    fn result_has_only_the_given_steps_and_is_sorted() {
        let early = [series("b", &[1, 2, 3]), series("c", &[3])];
        let late = [series("a", &[4]), series("b", &[2, 3, 4])];
        let parts = [(TimeRange::new(0, 2), &early[..]), (TimeRange::new(2, 4), &late[..])];
        assert_eq!(Concatenation::of_steps(parts), [series("a", &[4]), series("b", &[1, 2, 3, 4])]);
    }
}
