//! Sample values as functions of time.

use std::f64::consts::TAU;
use std::sync::Arc;

use varve_model::{Counts, Histogram, ResetHint, Series, Span};

/// The period in seconds and the amplitude of each cycle of the load: a week, a day and two short
/// cycles that resemble noise. The amplitudes add up to less than 1, so the load stays positive.
const CYCLES: [(f64, f64); 4] =
    [(604_800.0, 0.15), (86_400.0, 0.4), (7_300.0, 0.06), (1_130.0, 0.04)];
/// The share of requests in each latency bucket. Each bucket is twice as wide as the previous one.
const LATENCY_SHARES: [f64; 7] = [0.08, 0.25, 0.36, 0.19, 0.08, 0.03, 0.01];
/// The index of the first latency bucket, which ends at 1/64 s.
const FIRST_LATENCY_BUCKET: i32 = -6;

/// The behavior of a series. Times are in seconds since the start of the history, and rates are
/// averages per second.
#[derive(Clone, Copy)]
pub(crate) enum Signal {
    Constant(f64),
    /// A gauge that follows the load.
    Gauge {
        mean: f64,
    },
    /// A counter that follows the load.
    Counter {
        rate: f64,
    },
    /// A counter whose rate increases by `extra_rate` at the time `since`.
    Incident {
        rate: f64,
        extra_rate: f64,
        since: f64,
    },
    /// A gauge that falls from `full` to 0 in each `period`.
    Sawtooth {
        full: f64,
        period: f64,
    },
    /// A native histogram of request durations.
    Latency {
        rate: f64,
    },
}

impl Signal {
    /// Appends the value at `time` to `series`, with the given `timestamp` in milliseconds. `phase`
    /// shifts the load cycles, in radians.
    pub(crate) fn append(self, series: &mut Series, timestamp: i64, time: f64, phase: f64) {
        let value = match self {
            Self::Constant(value) => value,
            Self::Gauge { mean } => mean * load(time, phase),
            Self::Counter { rate } => rate * total_load(time, phase),
            Self::Incident { rate, extra_rate, since } => {
                rate * total_load(time, phase) + extra_rate * (time - since).max(0.0)
            }
            Self::Sawtooth { full, period } => full * (1.0 - (time / period).fract()),
            Self::Latency { rate } => {
                return series.histograms.push(timestamp, Arc::new(latency(rate, time, phase)), 0);
            }
        };
        series.floats.push(timestamp, value.floor(), 0);
    }
}

/// Returns the relative load, which averages 1.
fn load(time: f64, phase: f64) -> f64 {
    let cycle = |(period, amplitude): &(f64, f64)| amplitude * (TAU * time / period + phase).sin();
    1.0 + CYCLES.iter().map(cycle).sum::<f64>()
}

/// Returns the integral of [`load`] from 0 to `time`.
fn total_load(time: f64, phase: f64) -> f64 {
    let cycle = |(period, amplitude): &(f64, f64)| {
        amplitude * period / TAU * (phase.cos() - (TAU * time / period + phase).cos())
    };
    time + CYCLES.iter().map(cycle).sum::<f64>()
}

fn latency(rate: f64, time: f64, phase: f64) -> Histogram {
    let (mut positive, mut sum) = (Vec::new(), 0.0);
    for (index, share) in (FIRST_LATENCY_BUCKET..).zip(LATENCY_SHARES) {
        // Each bucket has its own phase, so that the quantiles change over time.
        let count = (rate * share * total_load(time, phase + 0.3 * f64::from(index))).floor();
        positive.push(count as u64);
        sum += count * 0.75 * 2_f64.powi(index);
    }
    Histogram {
        schema: 0,
        zero_threshold: 0.0,
        sum,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: FIRST_LATENCY_BUCKET, length: positive.len() as u32 }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Int {
            count: positive.iter().sum(),
            zero: 0,
            positive,
            negative: Vec::new(),
        },
    }
}
