//! Digests that detect divergence between replicas. A digest is a hash of the results of all
//! batches applied between two seals, and of the series that exist at the second seal.
//!
//! All replicas apply the same entries, so their digests at the same `Seal` entry must match. A
//! mismatch means that at least one replica has incorrect state.

use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_64;

use crate::AppendOutcome;

/// A hash of a head's state at a `Seal` log entry, used to check that replicas agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealDigest {
    /// Log index of the `Seal` entry.
    pub index: u64,
    /// The digest's hash value, which is equal on all replicas that applied the same entries with
    /// the same results.
    pub value: u64,
}

/// The running digest for the next seal, and the last completed digest.
#[derive(Debug, Default)]
pub(crate) struct Digest {
    running: u64,
    done: Option<SealDigest>,
    done_at: Option<Instant>,
}

/// The digest of a `Seal` entry whose series are still being added.
#[derive(Debug)]
pub(crate) struct PartialDigest {
    index: u64,
    batches: u64,
    series: u64,
}

impl PartialDigest {
    /// Adds a series that exists at the time of the seal. The order of calls does not matter.
    pub(crate) fn series(&mut self, reference: u64, newest: i64) {
        self.series = self.series.wrapping_add(hash([reference, newest.cast_unsigned()]));
    }
}

impl Digest {
    /// Adds the outcome of the batch at log index `index` to the running digest.
    pub(crate) fn batch(&mut self, index: u64, outcome: &AppendOutcome) {
        let AppendOutcome { unknown, references, refusals, samples, histograms, exemplars } =
            outcome;
        let last = references.last().copied().unwrap_or(0);
        let counts = [unknown.len(), references.len(), refusals.len()].map(|n| n as u64);
        let [unknown, new, refused] = counts;
        self.running = hash([
            self.running,
            index,
            unknown,
            new,
            last,
            refused,
            *samples,
            *histograms,
            *exemplars,
        ]);
    }

    /// Ends the running digest at the `Seal` entry at log index `index`, which was applied at `now`.
    pub(crate) fn seal(&mut self, index: u64, now: Instant) -> PartialDigest {
        let ended = std::mem::replace(self, Self { done_at: Some(now), ..Self::default() });
        PartialDigest { index, batches: ended.running, series: 0 }
    }

    /// Records the digest of the last `Seal` entry, after all its series have been added.
    pub(crate) fn complete(&mut self, digest: &PartialDigest) {
        let value = hash([digest.batches, digest.series]);
        self.done = Some(SealDigest { index: digest.index, value });
    }

    /// Returns the digest of the last `Seal` entry if it was applied at most `time` ago.
    pub(crate) fn done_within(&self, time: Duration, now: Instant) -> Option<SealDigest> {
        let age = now.saturating_duration_since(self.done_at?);
        self.done.filter(|_| age <= time)
    }
}

fn hash<const N: usize>(numbers: [u64; N]) -> u64 {
    xxh3_64(numbers.map(u64::to_le_bytes).as_flattened())
}
