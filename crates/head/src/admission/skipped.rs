//! Removes refused and duplicate series from a batch before it is written to the log. The positions
//! in the append's outcome are then mapped back to the original batch.

use varve_model::Labels;
use varve_wire::batch::{SeriesId, WriteBatch};

use crate::{AppendOutcome, RefusalReason};

/// The reason a series is removed from a batch before it is proposed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SkipReason {
    /// The series exceeds a limit.
    Refused(RefusalReason),
    /// Another server already sends the series. Holds the series' reference, or 0 if it has none yet.
    Duplicate(u64),
}

/// Series that are not proposed, by position in the batch.
#[derive(Default)]
pub(crate) struct SkippedSeries(Vec<Option<SkipReason>>);

impl SkippedSeries {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, position: usize) -> Option<&SkipReason> {
        self.0.get(position)?.as_ref()
    }

    pub(crate) fn insert(&mut self, position: usize, reason: SkipReason) {
        if self.0.len() <= position {
            self.0.resize(position + 1, None);
        }
        self.0[position] = Some(reason);
    }
}

/// The mapping from positions in the proposed batch to positions in the original batch.
#[derive(Default)]
pub(crate) struct PositionMap {
    /// Original position of each series in the proposed batch.
    sent: Vec<u32>,
    /// One item per new series in the original batch: its reference if it was skipped, or `None` if
    /// it was proposed.
    new: Vec<Option<u64>>,
    pub(crate) refused: Vec<RefusedSeries>,
}

/// A new series that exceeds a limit.
pub(crate) struct RefusedSeries {
    /// Position in the original batch.
    pub(crate) position: u32,
    pub(crate) labels: Labels,
    pub(crate) reason: RefusalReason,
    /// Number of samples and exemplars.
    pub(crate) count: u32,
}

impl PositionMap {
    /// Removes the skipped series from `batch` and returns the position mapping.
    pub(crate) fn remove(skipped: &SkippedSeries, batch: &mut WriteBatch) -> Self {
        let mut positions = Self::default();
        // A batch has at most `MAX_SERIES` series, far below 2^32.
        let mut next = 0u32;
        batch.series.retain(|series| {
            let (position, reason) = (next, skipped.get(next as usize));
            next += 1;
            if let SeriesId::New(labels) = &series.id {
                positions.new.push(reason.map(|reason| match reason {
                    SkipReason::Refused(_) => 0,
                    SkipReason::Duplicate(reference) => *reference,
                }));
                // The limits refuse only series whose labels the batch has.
                if let Some(&SkipReason::Refused(reason)) = reason {
                    let count =
                        series.floats.len() + series.histograms.len() + series.exemplars.len();
                    let (labels, count) =
                        (labels.clone(), u32::try_from(count).unwrap_or(u32::MAX));
                    positions.refused.push(RefusedSeries { position, labels, reason, count });
                }
            }
            if reason.is_none() {
                positions.sent.push(position);
            }
            reason.is_none()
        });
        positions
    }

    /// Rewrites `outcome` to refer to positions in the original batch.
    pub(crate) fn restore(&self, outcome: &mut AppendOutcome) {
        let sent = |p: &mut u32| *p = self.sent.get(*p as usize).copied().unwrap_or(*p);
        outcome.unknown.iter_mut().for_each(sent);
        outcome.refusals.iter_mut().for_each(|r| sent(&mut r.series));
        let mut references = std::mem::take(&mut outcome.references).into_iter();
        let of = |known: &Option<u64>| known.or_else(|| references.next()).unwrap_or(0);
        outcome.references = self.new.iter().map(of).collect();
    }
}
