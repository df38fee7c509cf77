//! Counter reset detection, following the rules of Prometheus' histogram chunk appender.
//!
//! Prometheus starts a new chunk without a hint after a stale marker, or when the schema, zero
//! threshold or count type changes. In those cases the hint is `Unknown`, and readers compare the
//! samples themselves.

use varve_model::{Histogram, ResetHint};

/// Returns the reset hint for `h`, given the previous sample `before`.
pub(crate) fn reset_hint(before: Option<&Histogram>, h: &Histogram) -> ResetHint {
    if h.reset_hint == ResetHint::Gauge {
        return ResetHint::Gauge;
    }
    let Some(before) = before else { return ResetHint::Unknown };
    if h.is_stale() || before.is_stale() || before.reset_hint == ResetHint::Gauge {
        return ResetHint::Unknown;
    }
    if h.reset_hint == ResetHint::CounterReset {
        return ResetHint::CounterReset;
    }
    match h.decreased_since(before) {
        None => ResetHint::Unknown,
        Some(true) => ResetHint::CounterReset,
        Some(false) => ResetHint::NotCounterReset,
    }
}
