//! The ledger: which samples were sent and acknowledged, against which answers are held.

use std::collections::{BTreeMap, BTreeSet};

use varve_query::Coverage;

/// A sample: the partition whose only series it is of, and its time in milliseconds.
pub(crate) type Sample = (u32, i64);

/// What the clients of a schedule know.
#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) sent: BTreeSet<Sample>,
    /// In the order of their acknowledgements.
    pub(crate) acknowledged: Vec<Sample>,
    /// How many of them the last answer was held against.
    pub(crate) checked: usize,
    /// Whether an answer may tell of a loss.
    pub(crate) has_lost_a_disk: bool,
    /// The last error of each client.
    pub(crate) refusals: BTreeMap<String, String>,
    pub(crate) tally: Tally,
}

/// What came of a schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    writes: usize,
    reads: usize,
    refused: usize,
    blocks: u64,
    /// Samples that the last answer lacked, and told of.
    lost: usize,
}

impl Ledger {
    pub(crate) fn refuse(&mut self, client: &str, error: &dyn ToString) {
        self.tally.refused += 1;
        self.refusals.insert(client.to_owned(), error.to_string());
    }

    /// Checks an answer that was asked for after `writes` acknowledgements.
    pub(crate) fn check(
        &mut self,
        writes: usize,
        found: &BTreeSet<Sample>,
        coverage: &Coverage,
    ) -> Result<(), String> {
        if let Some(invented) = found.difference(&self.sent).next() {
            return Err(format!("nobody has sent {invented:?}"));
        }
        if !coverage.complete && !self.has_lost_a_disk {
            return Err(format!("all disks are there, and an answer has {coverage:?}"));
        }
        let is_told = |time| coverage.lost.iter().any(|l| (l.from_ms..=l.to_ms).contains(time));
        let missing = self.acknowledged[..writes].iter().filter(|sample| !found.contains(sample));
        let (told, silent): (Vec<&Sample>, _) = missing.partition(|(_, time)| is_told(time));
        if !silent.is_empty() {
            return Err(format!("an answer lacks {silent:?}, and has {coverage:?}"));
        }
        let (reads, blocks, lost) = (self.tally.reads + 1, coverage.blocks, told.len());
        (self.tally, self.checked) = (Tally { writes, reads, blocks, lost, ..self.tally }, writes);
        Ok(())
    }
}
