//! Histogram comparison: counter reset detection and equality of observations.

use super::{Counts, Histogram, Span, bucket_indices, check_spans};

impl Histogram {
    /// Returns whether both histograms have the same bucket boundaries.
    pub fn same_layout(&self, other: &Self) -> bool {
        self.schema == other.schema
            && self.zero_threshold == other.zero_threshold
            && self.custom_bounds == other.custom_bounds
    }

    /// Returns whether any count has decreased since `before`, which indicates a counter reset.
    ///
    /// Returns `None` if the counts cannot be compared bucket by bucket. That is the case if the
    /// layouts or count types differ, the spans do not match the counts, or a count is NaN.
    pub fn decreased_since(&self, before: &Self) -> Option<bool> {
        if !self.same_layout(before) || !self.has_valid_spans() || !before.has_valid_spans() {
            return None;
        }
        let spans = (&*before.positive_spans, &*self.positive_spans);
        let below = (&*before.negative_spans, &*self.negative_spans);
        match (&before.counts, &self.counts) {
            (
                Counts::Int { count: a, zero: az, positive: ap, negative: an },
                Counts::Int { count: b, zero: bz, positive: bp, negative: bn },
            ) => Some(
                b < a
                    || bz < az
                    || any_bucket_decreased(spans, (ap, bp))
                    || any_bucket_decreased(below, (an, bn)),
            ),
            (
                Counts::Float { count: a, zero: az, positive: ap, negative: an },
                Counts::Float { count: b, zero: bz, positive: bp, negative: bn },
            ) => {
                let numbers = [a, az, b, bz];
                let mut all = numbers.into_iter().chain(ap).chain(an).chain(bp).chain(bn);
                let comparable = !all.any(|v| v.is_nan());
                let decreased = || {
                    b < a
                        || bz < az
                        || any_bucket_decreased(spans, (ap, bp))
                        || any_bucket_decreased(below, (an, bn))
                };
                comparable.then(decreased)
            }
            _ => None,
        }
    }

    /// Returns whether both histograms contain bitwise identical observations. Empty buckets, count
    /// types and reset hints are ignored.
    pub fn same_observations(&self, other: &Self) -> bool {
        let populated = |(_, count): &(i32, f64)| *count != 0.0;
        let bits = |(index, count): (i32, f64)| (index, count.to_bits());
        // Histograms with custom buckets have no zero bucket.
        let zero = |h: &Self| if h.uses_custom_buckets() { 0 } else { h.zero_count().to_bits() };
        self.same_layout(other)
            && self.count().to_bits() == other.count().to_bits()
            && self.sum.to_bits() == other.sum.to_bits()
            && zero(self) == zero(other)
            && self
                .positive()
                .filter(populated)
                .map(bits)
                .eq(other.positive().filter(populated).map(bits))
            && self
                .negative()
                .filter(populated)
                .map(bits)
                .eq(other.negative().filter(populated).map(bits))
    }

    /// Returns whether the spans are ordered and cover exactly one bucket per count.
    fn has_valid_spans(&self) -> bool {
        let (positive, negative) = match &self.counts {
            Counts::Int { positive, negative, .. } => (positive.len(), negative.len()),
            Counts::Float { positive, negative, .. } => (positive.len(), negative.len()),
        };
        check_spans("positive", &self.positive_spans, positive).is_ok()
            && check_spans("negative", &self.negative_spans, negative).is_ok()
    }
}

/// Returns whether any bucket has decreased. A missing bucket counts as zero.
fn any_bucket_decreased<T: Copy + PartialOrd + Default>(
    (spans_before, spans): (&[Span], &[Span]),
    (before, now): (&[T], &[T]),
) -> bool {
    if spans_before == spans {
        return before.iter().zip(now).any(|(a, b)| b < a);
    }
    let mut now = bucket_indices(spans).zip(now).peekable();
    for (index, &count) in bucket_indices(spans_before).zip(before) {
        while now.next_if(|(i, _)| *i < index).is_some() {}
        let current = now.peek().filter(|(i, _)| *i == index).map_or(T::default(), |(_, c)| **c);
        if current < count {
            return true;
        }
    }
    false
}
