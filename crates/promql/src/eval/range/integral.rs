//! The `integral` function: the area under the samples of a range, in the samples' unit times
//! seconds.
//!
//! Follows `funcIntegral` in Prometheus' promql/functions.go.

use super::over_time::floats_only;
use super::{Output, Scope, Window};
use crate::annotations::Annotation;
use crate::ast::Span;
use crate::eval::kahan::Sum;

/// The method for choosing the value that a series is assumed to have between two consecutive
/// samples.
#[derive(Clone, Copy)]
enum Strategy {
    Earlier,
    Later,
    Mean,
}

impl Strategy {
    /// Returns the strategy with the given number. An unknown number adds a warning and selects
    /// `Mean`.
    fn of(scope: &Scope<'_>, (number, span): (f64, Span)) -> Self {
        match number {
            0.0 => Self::Earlier,
            1.0 => Self::Later,
            2.0 => Self::Mean,
            _ => {
                scope.annotate(Annotation::invalid_strategy(number, span));
                Self::Mean
            }
        }
    }

    fn value(self, earlier: f64, later: f64) -> Sum {
        match self {
            Self::Earlier => Sum::new(earlier),
            Self::Later => Sum::new(later),
            Self::Mean => mean(earlier, later),
        }
    }
}

/// Returns the mean of two values with a Kahan compensation term. The mean is correct even if the
/// sum of the values overflows.
fn mean(a: f64, b: f64) -> Sum {
    let mut sum = Sum::new(a);
    sum.add(b);
    if sum.sum.is_infinite() && a.is_finite() && b.is_finite() {
        let mut halves = Sum::new(a / 2.0);
        halves.add(b / 2.0);
        return halves;
    }
    Sum { sum: sum.sum / 2.0, c: sum.c / 2.0 }
}

/// Computes the integral. `strategy` is the optional strategy argument and its position in the
/// query.
pub(super) fn integral(
    scope: &Scope<'_>,
    window: &Window<'_>,
    strategy: Option<(f64, Span)>,
) -> Output {
    let Some(values) = floats_only(scope, window) else { return Output::Empty };
    let strategy = strategy.map_or(Strategy::Mean, |given| Strategy::of(scope, given));
    let number = |v: f64| if v.is_nan() { 0.0 } else { v };
    let mut area = Sum::default();
    for (v, t) in values.windows(2).zip(window.floats.times.windows(2)) {
        let value = strategy.value(number(v[0]), number(v[1]));
        // Skip zero values, so that they cannot affect the compensation term.
        if value.sum != 0.0 || value.c != 0.0 {
            let seconds = (t[1] - t[0]) as f64 / 1000.0;
            area.c += value.c * seconds;
            area.add(value.sum * seconds);
        }
    }
    Output::Float(if area.sum.is_infinite() { area.sum } else { area.value() })
}
