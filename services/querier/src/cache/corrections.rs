//! Computes the [count](Monotonicity::count) in the annotation about corrected classic histograms
//! from several segments.

use varve_promql::annotations::Monotonicity;

use super::segment::Segment;

/// Returns the count for a query that consists of the sorted `segments` and ends at `end_ms`.
pub(super) fn count(segments: &[&Segment], end_ms: i64, step_ms: i64) -> i64 {
    let corrected = segments.iter().filter_map(|one| Some((one, one.annotations.monotonicity()?)));
    let mut count = 0_i64;
    for (index, (segment, detail)) in corrected.enumerate() {
        let all =
            detail.count.wrapping_mul(Monotonicity::growth(segment.steps.end, end_ms, step_ms));
        let first = detail.first_count(end_ms, step_ms);
        count = count.wrapping_add(match index {
            0 => all,
            // The evaluation started one step early, and the previous segment counts that step.
            _ if detail.min_time == segment.steps.start => all.wrapping_sub(first),
            _ => all.wrapping_add(first),
        });
    }
    count
}
