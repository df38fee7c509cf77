//! Reports the distributors whose senders cannot be fetched.

use std::collections::BTreeMap;

use varve_model::Error;
use varve_wire::v1::ClusterProblem;

/// Time after which failures are reported. A restart or a failover takes less.
const REPORT_AFTER_MS: i64 = 30_000;

/// The time of the first consecutive failure of each distributor whose last poll failed.
#[derive(Default)]
pub(crate) struct FailedPolls(BTreeMap<String, i64>);

impl FailedPolls {
    /// Records all failures of the poll at `now`, and returns a problem for each lasting failure.
    pub(crate) fn record(&mut self, failures: &[(String, Error)], now: i64) -> Vec<ClusterProblem> {
        let since_ms = |address: &String| self.0.get(address).copied().unwrap_or(now);
        self.0 = failures.iter().map(|(address, _)| (address.clone(), since_ms(address))).collect();
        let problem = |(address, error): &(String, Error)| ClusterProblem {
            summary: format!("failed to fetch the senders of distributor {address}: {error}"),
            impact: "SenderDown does not fire for further senders".to_owned(),
            remedy: "check the distributor's log, and the network between rulers and distributors"
                .to_owned(),
            group: "distributors do not report their senders".to_owned(),
            ..ClusterProblem::default()
        };
        let lasting = failures.iter().filter(|(node, _)| now - self.0[node] >= REPORT_AFTER_MS);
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
            let reported = polls.record(&failure[..fails], seconds * 1_000);
            assert_eq!(reported.len(), problems, "after {seconds} s");
        }
    }
}
