//! A remote write queue that delivers its backlog only when a test requests it.

use varve_model::stale_nan;
use varve_runtime::{Clock, SystemClock};
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, write};

const SCRAPE_INTERVAL_MS: i64 = 1_000;

/// A queue with one series, which has the value 1 once a second.
pub(super) struct Queue {
    pub(super) labels: [(&'static str, &'static str); 4],
    /// The value of the `prometheus` label, which is empty by default.
    pub(super) prometheus: &'static str,
    /// The value of the `prometheus_replica` label, which is empty by default.
    pub(super) replica: &'static str,
    /// The timestamp of the last delivered sample.
    pub(super) sent_ms: i64,
}

impl Queue {
    /// Creates a queue whose series began five minutes ago.
    pub(super) fn new(metric: &'static str, cluster: &'static str, instance: &'static str) -> Self {
        let labels =
            [("__name__", metric), ("cluster", cluster), ("job", "api"), ("instance", instance)];
        Self { labels, prometheus: "", replica: "", sent_ms: SystemClock.now_ms() - 300_000 }
    }

    /// Delivers all samples up to `end_ms` in one request.
    pub(super) fn deliver(&mut self, varve: &Varve, end_ms: i64) {
        let times = (1..).map(|i| self.sent_ms + i * SCRAPE_INTERVAL_MS);
        let samples: Vec<_> = times.take_while(|time| *time <= end_ms).map(|t| (t, 1.0)).collect();
        if let Some((last_ms, _)) = samples.last() {
            self.write(varve, &samples);
            self.sent_ms = *last_ms;
        }
    }

    /// Ends the series with a stale marker, as Prometheus does when a target is removed.
    pub(super) fn end(self, varve: &Varve) {
        self.write(varve, &[(self.sent_ms + SCRAPE_INTERVAL_MS, stale_nan())]);
    }

    fn write(&self, varve: &Varve, samples: &[(i64, f64)]) {
        let external = [("prometheus", self.prometheus), ("prometheus_replica", self.replica)];
        let external = external.into_iter().filter(|(_, value)| !value.is_empty());
        write(varve, &Vec::from_iter(self.labels.into_iter().chain(external)), samples);
    }
}

/// Keeps `queues` up to date until `check` returns `true`.
pub(super) fn deliver_until(
    condition: &str,
    varve: &Varve,
    queues: &mut [Queue],
    mut check: impl FnMut() -> bool,
) {
    wait_for(condition, TIMEOUT, || {
        queues.iter_mut().for_each(|queue| queue.deliver(varve, SystemClock.now_ms()));
        check().then_some(())
    });
}
