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
    let values = &values[first..];
    let better = |best: f64, v: &f64| if beats(*v, best) { *v } else { best };
    let (rows, rest) = values.as_chunks::<8>();
    if rows.len() >= 2 {
        // Independent lanes are vectorized, but lose the order that decides between the two zeros.
        let lanes = rows
            .iter()
            .fold([values[0]; 8], |best, row| std::array::from_fn(|i| better(best[i], &row[i])));
        let best = lanes.iter().chain(rest).fold(values[0], better);
        return if best == 0.0 {
            values.iter().copied().find(|v| *v == 0.0).unwrap_or(best)
        } else {
            best
        };
    }
    values.iter().fold(values[0], better)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_zero_wins_in_long_input() {
        let mut values = [f64::NAN; 40];
        (values[1], values[7], values[10]) = (-1.0, -0.0, 0.0);
        assert_eq!((nan_max(&values).to_bits(), nan_min(&values)), ((-0.0_f64).to_bits(), -1.0));
    }
}
