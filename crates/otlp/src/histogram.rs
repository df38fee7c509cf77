//! Conversion of OpenTelemetry histograms to native histograms.

use varve_model::{Counts, Histogram, ResetHint, spans_from_indices, stale_nan};

use crate::message::messages::exponential_histogram_data_point::Buckets;
use crate::message::messages::{ExponentialHistogramDataPoint, HistogramDataPoint};

/// The schema of histograms with custom buckets.
const CUSTOM_BUCKETS_SCHEMA: i32 = -53;

/// Returns whether a data point has the `NO_RECORDED_VALUE` flag, which marks the series as stale.
pub(crate) fn is_stale(flags: u32) -> bool {
    flags & 1 == 1
}

/// Returns a histogram stale marker.
fn stale_marker() -> Histogram {
    Histogram {
        schema: 0,
        zero_threshold: 0.0,
        sum: stale_nan(),
        reset_hint: ResetHint::Unknown,
        positive_spans: Vec::new(),
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Int { count: 0, zero: 0, positive: Vec::new(), negative: Vec::new() },
    }
}

/// Converts an exponential histogram.
///
/// A scale above the highest supported schema is preserved. The distributor reduces the resolution
/// later.
///
/// # Errors
/// Fails if a bucket index is out of range.
pub(crate) fn exponential(point: &ExponentialHistogramDataPoint) -> Result<Histogram, String> {
    if is_stale(point.flags) {
        return Ok(stale_marker());
    }
    let (positive_spans, positive) = convert_buckets(point.positive.as_ref())?;
    let (negative_spans, negative) = convert_buckets(point.negative.as_ref())?;
    Ok(Histogram {
        schema: point.scale,
        zero_threshold: point.zero_threshold,
        sum: point.sum.unwrap_or_default(),
        positive_spans,
        negative_spans,
        counts: Counts::Int { count: point.count, zero: point.zero_count, positive, negative },
        ..stale_marker()
    })
}

/// Converts the non-empty positive or negative buckets. OpenTelemetry's bucket `i` corresponds to
/// Prometheus' bucket `i + 1`.
fn convert_buckets(
    buckets: Option<&Buckets>,
) -> Result<(Vec<varve_model::Span>, Vec<u64>), String> {
    let Some(buckets) = buckets else { return Ok(Default::default()) };
    let first = i64::from(buckets.offset) + 1;
    let populated = (first..).zip(&buckets.bucket_counts).filter(|(_, count)| **count > 0);
    let populated: Result<Vec<(i32, u64)>, _> =
        populated.map(|(index, count)| i32::try_from(index).map(|index| (index, *count))).collect();
    let populated = populated.map_err(|_| "histogram bucket index is out of range".to_owned())?;
    Ok((
        spans_from_indices(populated.iter().map(|(index, _)| *index)),
        populated.iter().map(|(_, n)| *n).collect(),
    ))
}

/// Converts an explicit-bucket histogram to a native histogram with custom buckets.
pub(crate) fn with_custom_buckets(point: &HistogramDataPoint) -> Histogram {
    if is_stale(point.flags) {
        return Histogram { schema: CUSTOM_BUCKETS_SCHEMA, ..stale_marker() };
    }
    let counts = point.bucket_counts.iter().copied().zip(0..).filter(|(count, _)| *count > 0);
    let counts: Vec<(u64, i32)> = counts.collect();
    let positive = counts.iter().map(|(count, _)| *count).collect();
    Histogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        sum: point.sum.unwrap_or_default(),
        positive_spans: spans_from_indices(counts.iter().map(|(_, index)| *index)),
        custom_bounds: point.explicit_bounds.clone(),
        counts: Counts::Int { count: point.count, zero: 0, positive, negative: Vec::new() },
        ..stale_marker()
    }
}
