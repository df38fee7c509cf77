//! Minimum and maximum of floats with PromQL semantics. The result is NaN only if every value is
//! NaN. `0.0` and `-0.0` compare equal, so whichever comes first is returned.

/// Returns the minimum of `values`, ignoring NaNs. Returns NaN if no other value exists.
#[inline]
pub fn nan_min(values: &[f64]) -> f64 {
    extreme(values, |v, best| v < best)
}

/// Returns the maximum of `values`, ignoring NaNs. Returns NaN if no other value exists.
#[inline]
pub fn nan_max(values: &[f64]) -> f64 {
    extreme(values, |v, best| v > best)
}

#[inline]
fn extreme(values: &[f64], beats: impl Fn(f64, f64) -> bool) -> f64 {
    // Skip leading NaNs. Later NaNs fail every comparison, so the remaining values need no NaN
    // check and cost one instruction each.
    let Some(first) = values.iter().position(|v| !v.is_nan()) else {
        return values.last().copied().unwrap_or(f64::NAN);
    };
    values[first..].iter().fold(values[first], |best, v| if beats(*v, best) { *v } else { best })
}
