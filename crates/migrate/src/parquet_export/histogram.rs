//! Encodes the buckets of native histograms with explicit bounds.

use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_array::builder::{Float64Builder, ListBuilder, StructBuilder};
use arrow_schema::{DataType, Field};
use varve_model::Histogram;
use varve_promql::value::bucket_bound;

const BUCKET_FIELDS: [&str; 3] = ["lower", "upper", "count"];

/// Returns a column with one list of buckets per histogram.
pub(super) fn bucket_column<'a>(
    histograms: impl Iterator<Item = Option<&'a Histogram>>,
) -> ArrayRef {
    let fields = BUCKET_FIELDS.map(|name| Field::new(name, DataType::Float64, false));
    let mut lists = ListBuilder::new(StructBuilder::from_fields(fields.to_vec(), 0));
    for histogram in histograms {
        for bucket in histogram.map(buckets).unwrap_or_default() {
            for (i, value) in bucket.into_iter().enumerate() {
                let field = lists.values().field_builder::<Float64Builder>(i);
                field.expect("all bucket fields are floats").append_value(value);
            }
            lists.values().append(true);
        }
        lists.append(histogram.is_some());
    }
    Arc::new(lists.finish())
}

/// Returns the [`BUCKET_FIELDS`] of the non-empty buckets, in ascending order.
fn buckets(histogram: &Histogram) -> Vec<[f64; 3]> {
    let zero = histogram.zero_threshold;
    let min_bound = if histogram.uses_custom_buckets() { f64::NEG_INFINITY } else { zero };
    let upper = |index: i64| bucket_bound(histogram, index).max(min_bound);
    let bucket =
        |(index, count): (i32, f64)| [upper(i64::from(index) - 1), upper(index.into()), count];
    let mirror = |[lower, upper, count]: [f64; 3]| [-upper, -lower, count];
    let mut buckets: Vec<_> = histogram.negative().map(bucket).map(mirror).collect();
    buckets.reverse();
    buckets.push([-zero, zero, histogram.zero_count()]);
    buckets.extend(histogram.positive().map(bucket));
    buckets.retain(|[_, _, count]| *count != 0.0);
    buckets
}
