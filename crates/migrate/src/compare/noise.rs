//! Separates a fault from the noise between the two servers of an HA pair (docs/design/tools.md).
//!
//! Neither server is systematically higher than the other. A difference is therefore a fault only
//! if it keeps its direction for longer than chance explains.

use std::ops::Range;

/// Minimum number of observations in which [`biased_period`] can find a bias. It exceeds the square
/// of [`MIN_SCORE`].
pub(super) const MIN_OBSERVATIONS: usize = 40;
/// Minimum sum of the differences, in standard deviations. Independent differences of any symmetric
/// distribution reach it with a probability below 2e-8.
const MIN_SCORE: f64 = 6.0;
/// Number of consecutive observations for which two graphs must be separated.
pub(super) const SEPARATED_OBSERVATIONS: usize = 8;
/// Minimum distance between separated graphs, as a multiple of their largest change.
const SEPARATION_FACTOR: f64 = 2.0;
/// Number of observations on each side that show how much a series changes.
const NEIGHBORS: usize = 15;
/// Fraction of the mean of a series below which a value counts as 0. A moving average decays forever,
/// and the server that scrapes later sees a much lower value each time.
const NEGLIGIBLE: f64 = 0.01;
/// Amount by which the smallest bias that must be found exceeds the tolerance.
const BIAS_MARGIN: f64 = 0.07;
/// The value that replaces infinity, so that sums stay finite.
pub(super) const MAX_VALUE: f64 = 1e290;

/// The old and the new value at one time. Both are finite.
pub(super) type Pair = [f64; 2];

/// The parameters of [`faulty_period`].
#[derive(Clone, Copy, Debug)]
pub(super) struct NoiseModel {
    /// The number of consecutive points that can depend on the same scrape, at least 1. Their mean
    /// is one observation.
    pub(super) stride: usize,
    /// The relative difference up to which a lasting difference is accepted.
    pub(super) tolerance: f64,
    /// The tolerance for a constant whole number, such as a count of series.
    pub(super) count_tolerance: f64,
    /// Whether the values derive from rates. Each server then has the higher value equally often.
    /// This does not hold for a gauge that rises slowly and falls quickly.
    pub(super) is_rate: bool,
}

impl NoiseModel {
    /// Returns the smallest bias that must be found, relative to the larger value. It is 10% by
    /// default.
    fn min_bias(self) -> f64 {
        (self.tolerance + BIAS_MARGIN).min(1.0)
    }
}

/// Returns the difference relative to the larger value. It is positive if the new value is higher.
pub(super) fn relative([old, new]: Pair) -> f64 {
    if old == new { 0.0 } else { (new - old) / old.abs().max(new.abs()) }
}

/// Returns the indexes of the clearest fault in consecutive points, or `None` if there is only noise.
pub(super) fn faulty_period(pairs: &[Pair], model: NoiseModel) -> Option<Range<usize>> {
    if pairs.iter().all(|pair| relative(*pair).abs() <= model.count_tolerance) {
        return None;
    }
    let mut observations = means(pairs, model.stride);
    let sizes = pairs.iter().map(|[old, _]| old.abs()).filter(|size| *size < MAX_VALUE);
    let floor = NEGLIGIBLE * sizes.sum::<f64>() / pairs.len() as f64;
    let is_negligible = |pair: &&mut Pair| pair.iter().all(|value| value.abs() < floor);
    observations.iter_mut().filter(is_negligible).for_each(|pair| *pair = [0.0; 2]);
    let periods = [
        separated_period(&observations, model),
        // A burst that the servers count in different observations outweighs many that are biased.
        model
            .is_rate
            .then(|| biased_period(observations.clone(), model, model.min_bias()))
            .flatten(),
        biased_period(observations, model, f64::INFINITY),
    ];
    let period = periods.into_iter().flatten().max_by_key(Range::len)?;
    Some(trim(pairs, period.start * model.stride..pairs.len().min(period.end * model.stride)))
}

/// Returns whether points without a fault are too few or too noisy to rule out a bias.
///
/// A bias is added in each direction, and must be found both times. If the points already have such a
/// bias, one of the two additions cancels it.
pub(super) fn may_hide_bias(pairs: &[Pair], model: NoiseModel) -> bool {
    let factor = 1.0 - model.min_bias();
    let is_missed = |factors: Pair| {
        let biased = pairs.iter().map(|[old, new]| [old * factors[0], new * factors[1]]);
        faulty_period(&Vec::from_iter(biased), model).is_none()
    };
    pairs.iter().any(|pair| relative(*pair).abs() > model.tolerance)
        && (is_missed([factor, 1.0]) || is_missed([1.0, factor]))
}

/// Removes the start and the end of `period` if they differ by less than half of its mean difference.
fn trim(pairs: &[Pair], period: Range<usize>) -> Range<usize> {
    let total: f64 = pairs[period.clone()].iter().map(|pair| relative(*pair)).sum();
    let half_mean = total / (2 * period.len()) as f64;
    let (mut best, mut best_sum, mut start, mut sum) = (period.clone(), 0.0, period.start, 0.0);
    for at in period {
        sum += total.signum() * (relative(pairs[at]) - half_mean);
        if sum < 0.0 {
            (start, sum) = (at + 1, 0.0);
        } else if sum > best_sum {
            (best, best_sum) = (start..at + 1, sum);
        }
    }
    best
}

fn means(pairs: &[Pair], size: usize) -> Vec<Pair> {
    let mean = |block: &[Pair]| {
        [0, 1].map(|side| block.iter().map(|pair| pair[side]).sum::<f64>() / block.len() as f64)
    };
    pairs.chunks(size).map(mean).collect()
}

fn largest_change(pairs: &[Pair], side: usize) -> f64 {
    pairs.windows(2).map(|two| (two[1][side] - two[0][side]).abs()).fold(0.0, f64::max)
}

/// Finds the longest period in which the graphs are further apart than they move. This detects a
/// short fault in a smooth series.
fn separated_period(pairs: &[Pair], model: NoiseModel) -> Option<Range<usize>> {
    let is_separated = |period: &Range<usize>| {
        let inner = &pairs[period.clone()];
        let direction = (inner[0][1] - inner[0][0]).signum();
        let exceeds = |limit| inner.iter().all(|pair| direction * relative(*pair) > limit);
        if !exceeds(model.count_tolerance) {
            return false;
        }
        // The new graph jumps where a fault starts, so only the old graph shows the usual changes.
        let around =
            period.start.saturating_sub(NEIGHBORS)..pairs.len().min(period.end + NEIGHBORS);
        let change = largest_change(&pairs[around], 0).max(largest_change(inner, 1));
        let is_count = change == 0.0 && inner[0].iter().all(|value| value.fract() == 0.0);
        (is_count || exceeds(model.tolerance))
            && inner.iter().all(|[old, new]| (new - old).abs() > SEPARATION_FACTOR * change)
    };
    let mut periods: Vec<Range<usize>> = Vec::new();
    let candidates =
        (SEPARATED_OBSERVATIONS..=pairs.len()).map(|end| end - SEPARATED_OBSERVATIONS..end);
    for period in candidates.filter(is_separated) {
        match periods.last_mut() {
            Some(last) if last.end >= period.start => last.end = period.end,
            _ => periods.push(period),
        }
    }
    periods.into_iter().max_by_key(Range::len)
}

/// Finds the period in which one server is most clearly higher on average. This detects a long fault
/// in a noisy series. The search is repeated on ever longer means, in which the noise of a rate
/// cancels out. Each relative difference counts up to `limit`.
fn biased_period(mut pairs: Vec<Pair>, model: NoiseModel, limit: f64) -> Option<Range<usize>> {
    let (mut best, mut best_score, mut scale) = (None, MIN_SCORE, 1);
    while pairs.len() >= MIN_OBSERVATIONS {
        let mut totals = vec![[0.0; 4]];
        for (at, pair) in pairs.iter().enumerate() {
            let difference = relative(*pair).clamp(-limit, limit);
            let trend = relative([pairs[at.saturating_sub(1)][0], pair[0]]) / scale as f64;
            let trend = trend.clamp(-limit, limit);
            let terms = [difference, difference * difference, trend, f64::from(*pair != [0.0; 2])];
            totals.push(std::array::from_fn(|term| totals[at][term] + terms[term]));
        }
        let longer =
            |length: &usize| (*length < pairs.len()).then(|| pairs.len().min(length * 5 / 4));
        for length in std::iter::successors(Some(MIN_OBSERVATIONS), longer) {
            for (start, (first, last)) in totals.iter().zip(&totals[length..]).enumerate() {
                let [sum, squares, trend, count] = std::array::from_fn(|at| last[at] - first[at]);
                // A server that scrapes later sees more of a trend, by up to one observation.
                let bias = sum.abs() - trend.abs();
                // Many small differences are no bias if a few large ones balance them.
                let mean = || means(&pairs[start..start + length], length)[0];
                if bias > model.tolerance * count
                    && squares > 0.0
                    && bias / squares.sqrt() > best_score
                    && (limit.is_infinite() || sum.signum() * relative(mean()) > model.tolerance)
                {
                    best_score = bias / squares.sqrt();
                    best = Some(start * scale..(start + length) * scale);
                }
            }
        }
        (pairs, scale) = (means(&pairs, 2), scale * 2);
    }
    best
}
