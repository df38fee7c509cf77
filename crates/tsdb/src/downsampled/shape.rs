//! Estimates how a float series moved within a window, from the aggregates of that window.
//!
//! The counter aggregate reveals whether the series decreased, so the metric's type is not needed.

/// Relative rounding error that is tolerated in the counter aggregate, which is a running sum.
const TOLERANCE: f64 = 1e-12;

/// The aggregates of one window.
#[derive(Clone, Copy)]
pub(super) struct Summary {
    pub(super) count: u32,
    pub(super) mean: f64,
    pub(super) min: f64,
    pub(super) max: f64,
    /// The increase since the previous window, with every decrease counted as a counter reset. It
    /// is NaN if it is unknown.
    pub(super) increase: f64,
    /// The counter aggregate, whose magnitude determines the rounding error of `increase`.
    pub(super) counter: f64,
}

impl Summary {
    /// Returns the largest difference that rounding can explain.
    pub(super) fn tolerance(&self) -> f64 {
        TOLERANCE * self.counter.abs().max(self.max.abs())
    }

    /// Returns the last value before the window, if the series can have risen from that value
    /// without a decrease. The value is known to be between `low` and `high`.
    pub(super) fn rising_from(&self, (low, high): (f64, f64)) -> Option<f64> {
        let (before, high) = (self.max - self.increase, high.min(self.min));
        let range = low - self.tolerance()..=high + self.tolerance();
        range.contains(&before).then(|| before.max(low).min(high))
    }

    /// Returns whether the series was reset before the first sample and then only rose.
    pub(super) fn rises_from_zero(&self) -> bool {
        (self.increase - self.max).abs() <= self.tolerance()
    }

    /// Returns whether the series decreased repeatedly, to a mean below all of the `previous` window.
    fn falls_below(&self, previous: &Self) -> bool {
        let with_one_reset = self.max + (self.max - previous.min).max(0.0);
        (self.mean < previous.min && previous.min <= previous.max)
            && (self.increase < -self.tolerance()
                || self.increase > with_one_reset + self.tolerance())
    }
}

/// Returns whether the series falls for two windows in a row. A counter does not, even if its process
/// restarts repeatedly, because the counter rises again after each reset.
pub(super) fn is_gauge(windows: &[Summary]) -> bool {
    windows.windows(3).any(|w| w[1].falls_below(&w[0]) && w[2].falls_below(&w[1]))
}

/// A piecewise linear function from the index of a sample to its value. The entries are its corners.
pub(super) struct Shape(Vec<(f64, f64)>);

impl Shape {
    /// Returns a rise from the minimum to the maximum, with a bend that preserves the mean.
    pub(super) fn rising(window: &Summary) -> Self {
        let Summary { min, mean, max, .. } = *window;
        let last = f64::from(window.count - 1);
        let bend = last * (max - mean) / (max - min);
        let bend = (bend > 0.0 && bend < last).then_some((bend, mean));
        Self([(0.0, min)].into_iter().chain(bend).chain([(last, max)]).collect())
    }

    /// Returns a rise from `before`, a drop to the minimum and a rise to `last`. Returns `None` if
    /// the increase is too large for this shape, as it is for a gauge that often decreases.
    pub(super) fn reset(window: &Summary, before: f64, last: Option<f64>) -> Option<Self> {
        let Summary { count, min, mean, max, increase, .. } = *window;
        let after_reset = increase - (max - before).max(0.0);
        let range = min - window.tolerance()..=max + window.tolerance();
        if count < 2 || !range.contains(&after_reset) {
            return None;
        }
        let last = last.unwrap_or(after_reset).max(min).min(max);
        let peak = (before + increase - last).min(max).max(before);
        // The mean determines the share of the samples that precede the reset.
        let (high, low) = (before.midpoint(peak), min.midpoint(last));
        let samples = (f64::from(count) * (mean - low) / (high - low)).round() as u32;
        let reset = f64::from(samples.clamp(1, count - 1));
        let end = f64::from(count - 1);
        Some(Self(vec![(-1.0, before), (reset - 1.0, peak), (reset, min), (end, last)]))
    }

    /// Returns the constant mean, which Thanos also returns for a selector.
    pub(super) fn level(window: &Summary) -> Self {
        Self(vec![(0.0, window.mean)])
    }

    /// Returns the indexes of the samples next to the corners.
    pub(super) fn corners(&self) -> impl Iterator<Item = u32> {
        self.0.iter().flat_map(|(index, _)| [index.floor() as u32, index.ceil() as u32])
    }

    /// Returns the value of the sample with the given index.
    pub(super) fn at(&self, index: u32) -> f64 {
        let index = f64::from(index);
        let next = self.0.partition_point(|(corner, _)| *corner <= index).max(1);
        let (from, low) = self.0[next - 1];
        match self.0.get(next) {
            // Rounding must not cause a decrease, which would count as a counter reset.
            Some(&(to, high)) if index > from => {
                (low + (high - low) * ((index - from) / (to - from))).min(high)
            }
            _ => low,
        }
    }
}
