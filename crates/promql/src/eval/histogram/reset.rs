//! Counter reset detection for native histograms.

use varve_model::{Histogram, ResetHint};

use super::FloatHistogram;
use super::arithmetic::{common_bounds, merge_to_bounds};
use super::bounds::exponential;
use super::float::Buckets;

/// Returns whether the counter was reset between two histograms.
///
/// If the newer histogram has the hint `CounterReset` or `NotCounterReset`, the hint determines the
/// result. Otherwise, a decrease in any count is a reset.
pub(crate) fn detect_reset(now: &Histogram, before: &Histogram) -> bool {
    match now.reset_hint {
        ResetHint::CounterReset => true,
        ResetHint::NotCounterReset => false,
        // Counter functions treat gauge histograms like counters.
        ResetHint::Unknown | ResetHint::Gauge => {
            now.count() < before.count()
                || buckets_decreased(&FloatHistogram::of(now), &FloatHistogram::of(before))
        }
    }
}

/// Detects a reset like [`detect_reset`], for histograms that are already converted.
pub(crate) fn detect_reset_float(now: &FloatHistogram, before: &FloatHistogram) -> bool {
    match now.hint {
        ResetHint::CounterReset => true,
        ResetHint::NotCounterReset => false,
        ResetHint::Unknown | ResetHint::Gauge => {
            now.count.sum < before.count.sum || buckets_decreased(now, before)
        }
    }
}

fn buckets_decreased(now: &FloatHistogram, before: &FloatHistogram) -> bool {
    if now.is_custom() {
        if !before.is_custom() {
            return true;
        }
        if now.bounds != before.bounds {
            let bounds = common_bounds(&now.bounds, &before.bounds);
            let current = merge_to_bounds(&now.positive, &now.bounds, &bounds);
            let previous = merge_to_bounds(&before.positive, &before.bounds, &bounds);
            return current.iter().zip(&previous).any(|(now, before)| now.sum < before.sum);
        }
    }
    if now.schema > before.schema || now.zero_threshold < before.zero_threshold {
        return true;
    }
    let (zero, threshold) = before.wider_zero(now.zero_threshold);
    if threshold != now.zero_threshold || now.zero.sum < zero.sum {
        return true;
    }
    let mut reduced = before.clone();
    reduced.reduce(now.schema);
    let custom = now.is_custom();
    let outside = |i: i32| custom || exponential(i, now.schema) > now.zero_threshold;
    any_less(&now.positive, &reduced.positive, outside)
        || any_less(&now.negative, &reduced.negative, outside)
}

/// Returns whether any populated bucket has disappeared or decreased.
fn any_less(now: &Buckets, before: &Buckets, include: impl Fn(i32) -> bool) -> bool {
    let mut rest = now.iter().peekable();
    before.iter().filter(|(i, _)| include(*i)).any(|(index, count)| {
        while rest.next_if(|(i, _)| i < index).is_some() {}
        match rest.peek().filter(|(i, _)| i == index) {
            Some((_, current)) => current.sum < count.sum,
            None => count.sum != 0.0,
        }
    })
}
