//! Runs all queries against several targets in rotating order, and compares the results.

use std::io;

use super::queries::{Query, QueryScope};
use crate::cost::query_result::{Difference, QueryResult};
use crate::cost::server::Server;
use crate::cost::timing::{Timing, geometric_mean};

/// The time budget for repeating one query against one target, in seconds. Repetitions stop once
/// their total latency exceeds it.
const TIME_BUDGET_SECONDS: f64 = 6.0;

/// A server and the extra parameters to query it with.
pub(super) struct QueryTarget<'a> {
    pub(super) name: String,
    pub(super) server: &'a Server,
    /// Extra query string parameters, each prefixed with `&`.
    pub(super) parameters: &'static str,
}

impl<'a> QueryTarget<'a> {
    /// Creates a target with the server's name and no extra parameters.
    pub(super) fn new(server: &'a Server) -> Self {
        Self { name: server.setup.kind.name().to_owned(), server, parameters: "" }
    }
}

/// The timings and results of one target, indexed by query.
pub(super) struct Measurements {
    pub(super) name: String,
    pub(super) timings: Vec<Timing>,
    results: Vec<QueryResult>,
}

/// Runs each query against each target once cold, and then up to `repetitions` times warm. Every
/// query gets at least one warm run.
pub(super) fn measure(
    targets: &[QueryTarget<'_>],
    queries: &[Query],
    scope: &QueryScope,
    repetitions: usize,
) -> io::Result<Vec<Measurements>> {
    let empty = |target: &QueryTarget<'_>| Measurements {
        name: target.name.clone(),
        timings: vec![Timing::default(); queries.len()],
        results: vec![QueryResult::default(); queries.len()],
    };
    let mut all: Vec<Measurements> = targets.iter().map(empty).collect();
    for round in 0..=repetitions.max(1) {
        for (i, query) in queries.iter().enumerate() {
            for offset in 0..targets.len() {
                let index = (offset + i + round) % targets.len();
                let (target, measurements) = (&targets[index], &mut all[index]);
                if round > 1 && measurements.timings[i].total() > TIME_BUDGET_SECONDS {
                    continue;
                }
                let body = measurements.timings[i]
                    .measure(target.server, &query.path(scope, target.parameters))?;
                if round == 0 {
                    measurements.results[i] = QueryResult::parse(&body)?;
                }
            }
        }
    }
    Ok(all)
}

impl Measurements {
    /// Returns the median warm latency of a query, in milliseconds.
    pub(super) fn ms(&self, query: usize) -> f64 {
        1e3 * self.timings[query].warm()
    }

    /// Returns the geometric mean of the warm latencies, in milliseconds.
    pub(super) fn mean_ms(&self) -> f64 {
        geometric_mean((0..self.timings.len()).map(|i| self.ms(i)))
    }

    /// Returns the geometric mean of the cold latencies, in milliseconds.
    pub(super) fn cold_ms(&self) -> f64 {
        geometric_mean(self.timings.iter().map(|timing| 1e3 * timing.cold()))
    }

    /// Returns the highest warm latency, in milliseconds.
    pub(super) fn slowest_ms(&self) -> f64 {
        (0..self.timings.len()).map(|i| self.ms(i)).fold(0.0, f64::max)
    }

    /// Returns the server's CPU time for one warm run of all queries, in milliseconds.
    pub(super) fn cpu_ms(&self) -> f64 {
        self.timings.iter().map(|timing| 1e3 * timing.cpu()).sum()
    }

    /// Compares the results of all queries with `other`. Each field of the returned `Difference` is
    /// the maximum over all queries.
    pub(super) fn difference(&self, other: &Self) -> Difference {
        let mut worst = Difference::default();
        for (ours, theirs) in self.results.iter().zip(&other.results) {
            let current = ours.difference(theirs);
            worst.series = worst.series.max(current.series);
            worst.points = worst.points.max(current.points);
            worst.median = worst.median.max(current.median);
        }
        worst
    }

    /// Fails if the results have different series, or if 0.1% or more of any query's points differ.
    pub(super) fn check_equal(&self, other: &Self) -> io::Result<()> {
        let difference = self.difference(other);
        if difference.series == 0 && difference.points < 0.001 {
            return Ok(());
        }
        let message =
            format!("{} and {} returned different results: {difference:?}", self.name, other.name);
        Err(io::Error::other(message))
    }
}
