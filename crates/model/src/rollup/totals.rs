//! Compensated sums of native histograms that share a bucket layout.

use crate::{Counts, Histogram, ResetHint, Sum, spans_from_indices};

/// Pairs of bucket index and running sum, sorted by index.
type Buckets = Vec<(i32, Sum)>;

/// A running sum of histograms with the same bucket layout and gauge flag.
pub(super) struct HistogramSum {
    /// An empty histogram with the shared layout and gauge flag.
    template: Histogram,
    count: Sum,
    zero: Sum,
    sum: Sum,
    positive: Buckets,
    negative: Buckets,
}

impl HistogramSum {
    /// Creates an empty sum with the layout and gauge flag of `h`.
    pub(super) fn empty_like(h: &Histogram) -> Self {
        let reset_hint = match h.reset_hint {
            ResetHint::Gauge => ResetHint::Gauge,
            _ => ResetHint::Unknown,
        };
        let counts =
            Counts::Float { count: 0.0, zero: 0.0, positive: Vec::new(), negative: Vec::new() };
        let template = Histogram {
            schema: h.schema,
            zero_threshold: h.zero_threshold,
            sum: 0.0,
            reset_hint,
            positive_spans: Vec::new(),
            negative_spans: Vec::new(),
            custom_bounds: h.custom_bounds.clone(),
            counts,
        };
        let (count, zero, sum) = Default::default();
        Self { template, count, zero, sum, positive: Vec::new(), negative: Vec::new() }
    }

    pub(super) fn add(&mut self, h: &Histogram) {
        self.count.add(h.count());
        self.zero.add(h.zero_count());
        self.sum.add(h.sum);
        add(&mut self.positive, h.positive());
        add(&mut self.negative, h.negative());
    }
}

fn add(buckets: &mut Buckets, more: impl Iterator<Item = (i32, f64)>) {
    let mut at = 0;
    for (index, count) in more.filter(|(_, count)| *count != 0.0) {
        while buckets.get(at).is_some_and(|(i, _)| *i < index) {
            at += 1;
        }
        match buckets.get_mut(at) {
            Some((i, sum)) if *i == index => sum.add(count),
            _ => buckets.insert(at, (index, Sum::new(count))),
        }
    }
}

impl From<HistogramSum> for Histogram {
    fn from(total: HistogramSum) -> Self {
        let spans = |buckets: &Buckets| spans_from_indices(buckets.iter().map(|(index, _)| *index));
        let counts = |buckets: &Buckets| buckets.iter().map(|(_, sum)| sum.value()).collect();
        Self {
            sum: total.sum.value(),
            positive_spans: spans(&total.positive),
            negative_spans: spans(&total.negative),
            counts: Counts::Float {
                count: total.count.value(),
                zero: total.zero.value(),
                positive: counts(&total.positive),
                negative: counts(&total.negative),
            },
            ..total.template
        }
    }
}
