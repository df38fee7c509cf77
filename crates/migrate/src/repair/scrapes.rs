//! Finds the periods in which Prometheus has stored no scrape.

use std::collections::BTreeSet;

use varve_model::{Series, TimeRange};

/// The scrape interval that is assumed if no target has two scrapes, in milliseconds.
const DEFAULT_INTERVAL_MS: i64 = 60_000;

/// The scrapes of all targets.
#[derive(Default)]
pub(super) struct Scrapes {
    /// The seconds in which a target was scraped.
    seconds: BTreeSet<i64>,
    /// The shortest scrape interval in milliseconds.
    interval_ms: Option<i64>,
}

impl Scrapes {
    /// Records a stored series.
    pub(super) fn record(&mut self, series: &Series) {
        if series.labels.metric_name() != "up" {
            return;
        }
        let times = &series.floats.times;
        self.seconds.extend(times.iter().map(|time| time.div_euclid(1_000)));
        let mut steps: Vec<i64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
        steps.sort_unstable();
        self.interval_ms =
            self.interval_ms.into_iter().chain(steps.get(steps.len() / 2).copied()).min();
    }

    /// Returns the parts of `range` that are longer than two intervals and have no scrape.
    pub(super) fn pauses(&self, range: TimeRange) -> Vec<TimeRange> {
        let inner =
            self.seconds.iter().map(|second| second * 1_000).filter(|ms| range.contains(*ms));
        let times: Vec<i64> = [range.start].into_iter().chain(inner).chain([range.end]).collect();
        let longest_ms = 2 * self.interval_ms.unwrap_or(DEFAULT_INTERVAL_MS).max(1_000);
        let steps = times.windows(2).map(|pair| TimeRange::new(pair[0], pair[1]));
        steps.filter(|step| step.end - step.start > longest_ms || self.seconds.is_empty()).collect()
    }
}
