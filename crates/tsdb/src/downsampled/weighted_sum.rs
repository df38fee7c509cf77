//! Linear combinations of native histograms.

use std::collections::BTreeMap;

use varve_model::{Counts, Histogram, ResetHint, coarser_bucket, spans_from_indices};

/// Adds histograms, each multiplied by a weight. The result has the coarsest of their schemas, and
/// the zero threshold of the first histogram.
pub(super) fn weighted_sum(terms: &[(f64, &Histogram)]) -> Histogram {
    let schema = terms.iter().map(|(_, h)| h.schema).min().unwrap_or_default();
    let total = |of: fn(&Histogram) -> f64| terms.iter().map(|(weight, h)| weight * of(h)).sum();
    let (mut positive, mut negative) = (BTreeMap::<i32, f64>::new(), BTreeMap::<i32, f64>::new());
    for (weight, h) in terms {
        let add = |buckets: &mut BTreeMap<i32, f64>, (index, count): (i32, f64)| {
            let index =
                if h.schema > schema { coarser_bucket(index, h.schema - schema) } else { index };
            *buckets.entry(index).or_default() += weight * count;
        };
        h.positive().for_each(|bucket| add(&mut positive, bucket));
        h.negative().for_each(|bucket| add(&mut negative, bucket));
    }
    Histogram {
        schema,
        zero_threshold: terms[0].1.zero_threshold,
        sum: total(|h| h.sum),
        reset_hint: ResetHint::Unknown,
        positive_spans: spans_from_indices(positive.keys().copied()),
        negative_spans: spans_from_indices(negative.keys().copied()),
        custom_bounds: terms[0].1.custom_bounds.clone(),
        counts: Counts::Float {
            count: total(Histogram::count),
            zero: total(Histogram::zero_count),
            positive: positive.into_values().collect(),
            negative: negative.into_values().collect(),
        },
    }
}
