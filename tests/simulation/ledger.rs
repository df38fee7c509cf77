//! Records sent and acknowledged samples, and checks query results against that record.

use std::collections::{BTreeMap, BTreeSet};

use varve_model::Omission;
use varve_query::Coverage;

/// A sample, identified by its writer and its timestamp in milliseconds. Each writer has one series.
pub(crate) type Sample = (u32, i64);

/// The history that the clients have observed during one schedule.
#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) sent: BTreeSet<Sample>,
    /// The acknowledged samples, in order of acknowledgment.
    pub(crate) acknowledged: Vec<Sample>,
    /// The number of acknowledged samples that the last query result was checked against.
    pub(crate) checked: usize,
    /// Whether a disk was lost, which allows a query result to report missing data.
    pub(crate) disk_lost: bool,
    /// The last error of each client.
    pub(crate) last_errors: BTreeMap<String, String>,
    pub(crate) stats: Stats,
}

/// Statistics for one schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stats {
    writes: usize,
    reads: usize,
    errors: usize,
    blocks: u64,
    /// The number of samples that the last query result omitted and reported as lost.
    lost: usize,
}

impl Ledger {
    pub(crate) fn record_error(&mut self, client: &str, error: &dyn ToString) {
        self.stats.errors += 1;
        self.last_errors.insert(client.to_owned(), error.to_string());
    }

    /// Checks the result of a query that started after `writes` samples were acknowledged.
    pub(crate) fn check(
        &mut self,
        writes: usize,
        returned: &BTreeSet<Sample>,
        coverage: &Coverage,
    ) -> Result<(), String> {
        if let Some(unexpected) = returned.difference(&self.sent).next() {
            return Err(format!("query returned {unexpected:?}, which was never sent"));
        }
        if !coverage.omissions.is_complete() && !self.disk_lost {
            return Err(format!(
                "query result is incomplete although no disk was lost: {coverage:?}"
            ));
        }
        let is_reported = |time| {
            let mut kinds = coverage.omissions.iter().map(|(kind, _)| kind);
            kinds.any(
                |kind| matches!(kind, Omission::Lost(l) if (l.from_ms..=l.to_ms).contains(time)),
            )
        };
        let missing =
            self.acknowledged[..writes].iter().filter(|sample| !returned.contains(sample));
        let (reported, unreported): (Vec<&Sample>, _) =
            missing.partition(|(_, time)| is_reported(time));
        if !unreported.is_empty() {
            return Err(format!(
                "query result omits acknowledged samples {unreported:?} without reporting their \
                 loss: {coverage:?}"
            ));
        }
        let (reads, blocks, lost) = (self.stats.reads + 1, coverage.blocks, reported.len());
        (self.stats, self.checked) = (Stats { writes, reads, blocks, lost, ..self.stats }, writes);
        Ok(())
    }
}
