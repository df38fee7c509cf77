//! Quantiles and fractions of classic histograms.
//!
//! Follows promql/quantile.go in Prometheus.

use crate::number::NAN;

/// A cumulative bucket, which counts all observations up to `bound`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    pub(crate) bound: f64,
    pub(crate) count: f64,
}

/// A summary of the corrections made to a classic histogram whose cumulative bucket counts
/// decreased: the lowest and highest corrected bound, and the largest correction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Correction {
    pub(crate) min_bucket: f64,
    pub(crate) max_bucket: f64,
    pub(crate) max_diff: f64,
}

/// Maximum relative difference that is treated as a rounding error.
const SMALL_DELTA: f64 = 1e-12;

/// Modifies `buckets` as Prometheus does while computing each of `quantiles`.
///
/// Prometheus merges buckets with equal bounds in place and leaves outdated entries at the end of
/// the slice. Each quantile of a `histogram_quantiles` call therefore depends on the previous ones.
pub(crate) fn replay_quantiles(quantiles: impl Iterator<Item = f64>, buckets: &mut [Bucket]) {
    sort(buckets);
    if buckets.windows(2).any(|w| w[0].bound == w[1].bound) {
        for q in quantiles {
            quantile(q, buckets);
        }
    }
}

/// Returns the quantile and any corrections needed to make the counts monotonic.
///
/// `buckets` must not be empty. It is sorted and merged in place.
pub(crate) fn quantile(q: f64, buckets: &mut [Bucket]) -> (f64, Option<Correction>) {
    if q.is_nan() {
        return (NAN, None);
    }
    if q < 0.0 {
        return (f64::NEG_INFINITY, None);
    }
    if q > 1.0 {
        return (f64::INFINITY, None);
    }
    let Some(buckets) = prepare(buckets) else { return (NAN, None) };
    let correction = force_monotonic(buckets);
    let last = buckets.len() - 1;
    let observations = buckets[last].count;
    if last == 0 || observations == 0.0 {
        return (NAN, correction);
    }
    let mut rank = q * observations;
    let b = first_index(last, |i| buckets[i].count >= rank);
    let value = if b == last {
        buckets[last - 1].bound
    } else if b == 0 && buckets[0].bound <= 0.0 {
        buckets[0].bound
    } else {
        let mut start = 0.0;
        let end = buckets[b].bound;
        let mut count = buckets[b].count;
        if b > 0 {
            start = buckets[b - 1].bound;
            count -= buckets[b - 1].count;
            rank -= buckets[b - 1].count;
        }
        start + (end - start) * (rank / count)
    };
    (value, correction)
}

/// Returns the fraction of observations between `lower` and `upper`.
pub(crate) fn fraction(lower: f64, upper: f64, buckets: &mut [Bucket]) -> f64 {
    let Some(buckets) = prepare(buckets) else { return NAN };
    let count = buckets[buckets.len() - 1].count;
    if count == 0.0 || lower.is_nan() || upper.is_nan() {
        return NAN;
    }
    if lower >= upper {
        return 0.0;
    }
    let mut rank = 0.0;
    let mut low = if buckets[0].bound <= 0.0 { f64::NEG_INFINITY } else { 0.0 };
    let (mut lower_rank, mut upper_rank) = (None, None);
    for b in buckets.iter() {
        let linear = |v: f64| match low == f64::NEG_INFINITY {
            true => b.count,
            false => rank + (b.count - rank) * (v - low) / (b.bound - low),
        };
        for (bound, bound_rank) in [(lower, &mut lower_rank), (upper, &mut upper_rank)] {
            if bound_rank.is_none() && low >= bound {
                *bound_rank = Some(rank);
            } else if bound_rank.is_none() && b.bound > bound {
                *bound_rank = Some(linear(bound));
            }
        }
        if lower_rank.is_some() && upper_rank.is_some() {
            break;
        }
        rank = b.count;
        low = b.bound;
    }
    let of = |rank: Option<f64>| rank.map_or(count, |r| if r > count { count } else { r });
    (of(upper_rank) - of(lower_rank)) / count
}

/// Returns the first index below `n` for which `f` is true, or `n` if there is none, like Go's
/// `sort.Search`.
fn first_index(n: usize, f: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, n);
    while low < high {
        let middle = (low + high) / 2;
        if f(middle) { high = middle } else { low = middle + 1 }
    }
    low
}

/// Sorts the buckets by bound and merges those with equal bounds. Returns `None` if there is no
/// +Inf bucket.
///
/// The entries after the returned prefix are left unchanged.
fn prepare(buckets: &mut [Bucket]) -> Option<&mut [Bucket]> {
    sort(buckets);
    if buckets.last().is_none_or(|b| b.bound != f64::INFINITY) {
        return None;
    }
    let mut last = 0;
    for i in 1..buckets.len() {
        let next = buckets[i];
        if next.bound == buckets[last].bound {
            buckets[last].count += next.count;
        } else {
            last += 1;
            buckets[last] = next;
        }
    }
    Some(&mut buckets[..=last])
}

fn sort(buckets: &mut [Bucket]) {
    buckets.sort_by(|a, b| a.bound.partial_cmp(&b.bound).unwrap_or(std::cmp::Ordering::Equal));
}

fn force_monotonic(buckets: &mut [Bucket]) -> Option<Correction> {
    let mut correction: Option<Correction> = None;
    let mut before = buckets[0].count;
    for b in &mut buckets[1..] {
        if b.count == before {
            continue;
        }
        if almost_equal(before, b.count) {
            b.count = before;
            continue;
        }
        if b.count < before {
            let f = correction.get_or_insert(Correction {
                min_bucket: f64::INFINITY,
                max_bucket: f64::NEG_INFINITY,
                max_diff: 0.0,
            });
            f.min_bucket = f.min_bucket.min(b.bound);
            f.max_bucket = f.max_bucket.max(b.bound);
            f.max_diff = f.max_diff.max(before - b.count);
            b.count = before;
            continue;
        }
        before = b.count;
    }
    correction
}

fn almost_equal(a: f64, b: f64) -> bool {
    if a.is_nan() && b.is_nan() || a == b {
        return true;
    }
    let sum = a.abs() + b.abs();
    let diff = (a - b).abs();
    if a == 0.0 || b == 0.0 || sum < f64::MIN_POSITIVE {
        return diff < SMALL_DELTA * f64::MIN_POSITIVE;
    }
    diff / sum.min(f64::MAX) < SMALL_DELTA
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buckets(of: &[(f64, f64)]) -> Vec<Bucket> {
        of.iter().map(|(bound, count)| Bucket { bound: *bound, count: *count }).collect()
    }

    #[test]
    fn quantiles_are_interpolated_within_a_bucket() {
        let of = [(f64::INFINITY, 8.0), (1.0, 4.0), (2.0, 8.0)];
        assert_eq!(quantile(0.5, &mut buckets(&of)).0, 1.0);
        assert_eq!(quantile(0.75, &mut buckets(&of)).0, 1.5);
        assert_eq!(quantile(1.1, &mut buckets(&of)).0, f64::INFINITY);
        assert!(quantile(0.5, &mut buckets(&of[1..])).0.is_nan());
    }

    #[test]
    fn quantile_reports_decreasing_bucket_counts() {
        let of = [(1.0, 4.0), (2.0, 3.0), (f64::INFINITY, 8.0)];
        let correction = Correction { min_bucket: 2.0, max_bucket: 2.0, max_diff: 1.0 };
        assert_eq!(quantile(0.5, &mut buckets(&of)).1, Some(correction));
    }

    #[test]
    fn replay_quantiles_mutates_buckets_like_prometheus() {
        let mut of = buckets(&[(1.0, 1.0), (1.0, 1.0), (5.0, 1.0), (f64::INFINITY, 9.0)]);
        replay_quantiles([2.0, 0.5].into_iter(), &mut of);
        let left: Vec<(f64, f64)> = of.iter().map(|b| (b.bound, b.count)).collect();
        let infinity = f64::INFINITY;
        assert_eq!(left, [(1.0, 2.0), (5.0, 2.0), (infinity, 9.0), (infinity, 9.0)]);
    }

    #[test]
    fn fractions_are_interpolated_within_a_bucket() {
        let of = [(1.0, 4.0), (2.0, 8.0), (f64::INFINITY, 8.0)];
        assert_eq!(fraction(0.5, 1.5, &mut buckets(&of)), 0.5);
        assert_eq!(fraction(2.0, 1.0, &mut buckets(&of)), 0.0);
    }
}
