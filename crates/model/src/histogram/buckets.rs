//! Conversion between spans and bucket indices, and reduction of histogram resolution.

use super::{Counts, Histogram, HistogramError, Span, check_spans};

/// Returns the bucket indices covered by `spans`, in order.
pub fn bucket_indices(spans: &[Span]) -> impl Iterator<Item = i32> {
    let mut next = 0i32;
    spans.iter().flat_map(move |span| {
        let first = next.saturating_add(span.offset);
        next = first.saturating_add_unsigned(span.length);
        (0..span.length).map(move |i| first.saturating_add_unsigned(i))
    })
}

/// Builds the spans that cover the given ascending bucket indices.
pub fn spans_from_indices(indices: impl IntoIterator<Item = i32>) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let mut next = 0i32;
    for index in indices {
        match spans.last_mut() {
            Some(last) if index == next => last.length += 1,
            _ => spans.push(Span { offset: index.wrapping_sub(next), length: 1 }),
        }
        next = index.saturating_add(1);
    }
    spans
}

/// Returns the index of the exponential bucket that contains bucket `index` after the schema is
/// reduced by `shift`.
pub fn coarser_bucket(index: i32, shift: i32) -> i32 {
    (index.saturating_sub(1) >> shift.clamp(0, 31)) + 1
}

impl Histogram {
    /// Returns the index and count of each positive bucket, including empty buckets.
    pub fn positive(&self) -> impl Iterator<Item = (i32, f64)> {
        bucket_indices(&self.positive_spans).zip(0..).map(|(index, i)| match &self.counts {
            Counts::Int { positive, .. } => (index, positive.get(i).map_or(0.0, |c| *c as f64)),
            Counts::Float { positive, .. } => (index, positive.get(i).copied().unwrap_or(0.0)),
        })
    }

    /// Returns the index and count of each negative bucket, including empty buckets.
    pub fn negative(&self) -> impl Iterator<Item = (i32, f64)> {
        bucket_indices(&self.negative_spans).zip(0..).map(|(index, i)| match &self.counts {
            Counts::Int { negative, .. } => (index, negative.get(i).map_or(0.0, |c| *c as f64)),
            Counts::Float { negative, .. } => (index, negative.get(i).copied().unwrap_or(0.0)),
        })
    }

    /// Merges exponential buckets to reduce the histogram to `schema`. Does nothing if the
    /// histogram has custom buckets or is already at least that coarse.
    ///
    /// # Errors
    /// Fails if the spans do not match the counts.
    pub fn reduce_resolution(&mut self, schema: i32) -> Result<(), HistogramError> {
        let shift = self.schema.saturating_sub(schema);
        if shift <= 0 || self.uses_custom_buckets() {
            return Ok(());
        }
        let (above, below) = (&mut self.positive_spans, &mut self.negative_spans);
        match &mut self.counts {
            Counts::Int { positive, negative, .. } => {
                merge("positive", (above, positive), shift, u64::saturating_add)?;
                merge("negative", (below, negative), shift, u64::saturating_add)?;
            }
            Counts::Float { positive, negative, .. } => {
                merge("positive", (above, positive), shift, |a, b| a + b)?;
                merge("negative", (below, negative), shift, |a, b| a + b)?;
            }
        }
        self.schema = schema;
        Ok(())
    }
}

fn merge<N: Copy>(
    side: &'static str,
    (spans, counts): (&mut Vec<Span>, &mut Vec<N>),
    shift: i32,
    add: impl Fn(N, N) -> N,
) -> Result<(), HistogramError> {
    check_spans(side, spans, counts.len())?;
    let mut merged: Vec<(i32, N)> = Vec::with_capacity(counts.len());
    for (index, count) in bucket_indices(spans).zip(counts.iter()) {
        let index = coarser_bucket(index, shift);
        match merged.last_mut() {
            Some(last) if last.0 == index => last.1 = add(last.1, *count),
            _ => merged.push((index, *count)),
        }
    }
    *spans = spans_from_indices(merged.iter().map(|(index, _)| *index));
    *counts = merged.into_iter().map(|(_, count)| count).collect();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ResetHint;

    #[test]
    fn coarser_bucket_contains_the_finer_bucket() {
        let pairs = [(-3, -1), (-2, -1), (-1, 0), (0, 0), (1, 1), (2, 1), (3, 2), (4, 2)];
        for (fine, coarse) in pairs {
            assert_eq!(coarser_bucket(fine, 1), coarse, "{fine}");
        }
    }

    #[test]
    fn reduce_resolution_merges_integer_and_float_counts() {
        let span = |offset, length| Span { offset, length };
        let counts = vec![1u64, 2, 3, 4, 5];
        let mut int = Histogram {
            schema: 10,
            zero_threshold: 0.0,
            sum: 1.0,
            reset_hint: ResetHint::Unknown,
            positive_spans: vec![span(-4, 3), span(9, 2)],
            negative_spans: vec![span(1, 5)],
            custom_bounds: Vec::new(),
            counts: Counts::Int { count: 30, zero: 0, positive: counts.clone(), negative: counts },
        };
        let mut float = int.to_float();
        int.reduce_resolution(8).unwrap();
        float.reduce_resolution(8).unwrap();
        // Bucket -4 maps to -1, buckets -3 and -2 to 0, bucket 8 to 2, and bucket 9 to 3.
        assert_eq!(int.positive_spans, [span(-1, 2), span(1, 2)]);
        assert_eq!(int.negative_spans, [span(1, 2)]);
        let (positive, negative) = (vec![1, 5, 4, 5], vec![10, 5]);
        assert_eq!(int.counts, Counts::Int { count: 30, zero: 0, positive, negative });
        assert_eq!((int.schema, int.to_float()), (8, float));

        let before = int.clone();
        int.reduce_resolution(8).unwrap();
        assert_eq!(int, before);
        int.positive_spans.clear();
        let error = HistogramError::SpanCounts { side: "positive", counts: 4, spans: 0 };
        assert_eq!(int.reduce_resolution(0), Err(error));
    }
}
