//! Estimates the scrape interval of a series from the steps between samples of the same replica.
//!
//! An estimate that is too long hides gaps, so that the samples that would fill them are lost. A
//! sender whose requests overtake each other makes long steps, because the samples in between
//! arrive later. Its long steps therefore do not lengthen the estimate.

use super::gap::{LOOKBACK, is_gap};

/// The value of an interval or step that is not known. It is longer than any known one.
pub(super) const UNKNOWN: u32 = u32::MAX;
/// Number of steps for which a series counts as reordered after a sample has arrived out of order.
const REORDERED_STEPS: u8 = 64;

/// The estimated scrape interval of one series.
///
/// The struct is packed because it is stored for every series.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(2))]
pub(super) struct IntervalEstimate {
    interval: u32,
    /// Number of further long steps that count as gaps instead of as a longer interval.
    tolerated_gaps: u8,
    /// Whether `interval` is the only step so far, which may span an outage.
    is_first_step: bool,
}

impl IntervalEstimate {
    /// Creates an estimate from stored samples. Unless they are steady, the next step replaces it.
    pub(super) fn new(interval: Option<u32>, is_steady: bool) -> Self {
        let interval = interval.unwrap_or(UNKNOWN);
        Self { interval, tolerated_gaps: u8::from(is_steady), is_first_step: false }
    }

    /// Returns the interval, or [`UNKNOWN`].
    pub(super) fn get(self) -> u32 {
        self.interval
    }

    /// Returns whether samples have recently arrived out of order.
    pub(super) fn is_reordered(self) -> bool {
        self.tolerated_gaps > 1
    }

    /// Records that a sample has arrived out of order, and that it is not a retry.
    pub(super) fn mark_reordered(&mut self) {
        self.tolerated_gaps = REORDERED_STEPS;
    }

    /// Records a sample that is `step` newer than the previous sample of its replica. If samples
    /// arrive in order, one long step is a gap, but a second one is a longer interval.
    pub(super) fn step_forward(&mut self, step: u32) {
        self.is_first_step = self.interval == UNKNOWN;
        if self.tolerated_gaps > 0 && is_gap(step, self.interval) {
            self.tolerated_gaps -= 1;
        } else {
            self.tolerated_gaps = self.tolerated_gaps.saturating_sub(1).max(1);
            self.interval = step;
        }
    }

    /// Records a sample that is `step` older than the previous sample of its replica. The sample
    /// may be a retry, so it proves reordering only if the step is shorter than the interval.
    pub(super) fn step_back(&mut self, step: u32) {
        if self.is_first_step && self.interval > LOOKBACK {
            self.interval = UNKNOWN;
        }
        if step <= LOOKBACK && is_gap(self.interval, step) {
            self.interval = step;
            self.mark_reordered();
        } else if self.is_reordered() {
            self.mark_reordered();
        }
    }
}
