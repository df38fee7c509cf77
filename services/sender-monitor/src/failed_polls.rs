//! Reports the distributors whose senders cannot be fetched.

use std::collections::BTreeMap;

use varve_model::Error;
use varve_wire::v1::ClusterProblem;

/// Time after which failures are reported. A restart or a failover takes less.
const REPORT_AFTER_MS: i64 = 30_000;

/// The distributors whose last poll failed.
#[derive(Default)]
pub(crate) struct FailedPolls {
    /// The time of the first consecutive failure and the last error, by address.
    by_address: BTreeMap<String, (i64, String)>,
    polled_ms: i64,
}

impl FailedPolls {
    /// Records all failures of the poll at `now`.
    pub(crate) fn record(&mut self, failures: &[(String, Error)], now: i64) {
        let entry = |(address, error): &(String, Error)| {
            let since_ms = self.by_address.get(address).map_or(now, |(since_ms, _)| *since_ms);
            (address.clone(), (since_ms, error.to_string()))
        };
        *self = Self { by_address: failures.iter().map(entry).collect(), polled_ms: now };
    }

    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let lasting = self
            .by_address
            .iter()
            .filter(|(_, (since_ms, _))| self.polled_ms - since_ms >= REPORT_AFTER_MS);
        let problem = |(address, (_, error)): (&String, &(i64, String))| ClusterProblem {
            summary: format!("failed to fetch the senders of distributor {address}: {error}"),
            impact: "SenderDown does not fire for further senders".to_owned(),
            remedy: "check the distributor's log, and the network between rulers and distributors"
                .to_owned(),
            group: "distributors do not report their senders".to_owned(),
            ..ClusterProblem::default()
        };
        lasting.map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_failures_are_reported() {
        let (mut polls, failure) =
            (FailedPolls::default(), [("d".to_owned(), Error::invalid("x"))]);
        for (seconds, fails, problems) in [(0, 1, 0), (30, 1, 1), (60, 0, 0), (90, 1, 0)] {
            polls.record(&failure[..fails], seconds * 1_000);
            assert_eq!(polls.problems().len(), problems, "after {seconds} s");
        }
    }
}
