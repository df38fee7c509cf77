//! Conversions shared by the text and protobuf exposition formats.

use varve_model::{Counts, Histogram, Labels, METRIC_NAME};

use crate::response::json::indexed;

/// Returns all labels except the metric name. Adds an empty `instance` label if there is none, so
/// that a Prometheus server that scrapes with `honor_labels` does not attach its own `instance`
/// label.
pub(super) fn labels(labels: &Labels) -> impl Iterator<Item = (&str, &str)> {
    let instance = labels.get("instance").is_empty().then_some(("instance", ""));
    labels.iter().filter(|(name, _)| *name != METRIC_NAME).chain(instance)
}

/// Converts custom buckets to classic buckets: pairs of upper bound and cumulative count.
pub(super) fn classic(h: &Histogram) -> Vec<(f64, f64)> {
    let Counts::Float { positive, .. } = &h.counts else { return Vec::new() };
    let mut buckets = indexed(&h.positive_spans, positive).peekable();
    let mut sum = 0.0;
    let up_to = |(i, bound): (i64, &f64)| {
        while let Some((_, count)) = buckets.next_if(|(at, _)| *at <= i) {
            sum += count;
        }
        (*bound, sum)
    };
    (0..).zip(&h.custom_bounds).map(up_to).collect()
}

/// Returns the count of the classic histogram, which is also its `+Inf` bucket.
///
/// Rounding can leave the count of a computed histogram below the sum of its buckets. The sum is
/// then returned, because a scraper rejects cumulative counts that decrease.
pub(super) fn classic_count(h: &Histogram) -> f64 {
    let Counts::Float { positive, .. } = &h.counts else { return h.count() };
    let sum: f64 = positive.iter().sum();
    if sum > h.count() { sum } else { h.count() }
}
