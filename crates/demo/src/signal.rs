//! Sample values as functions of time.

use std::f64::consts::{SQRT_2, TAU};
use std::ops::Range;
use std::sync::Arc;

use varve_model::{Counts, DAY_MS, Histogram, ResetHint, Series, Span};

/// Length of the history.
pub(crate) const HISTORY_MS: i64 = 31 * DAY_MS;
/// Time between the start of the incident and the start of the demo.
pub(crate) const INCIDENT_AGE_MS: i64 = 25 * 60_000;
/// The start of the incident, in seconds since the start of the history.
const INCIDENT_START: f64 = seconds(HISTORY_MS - INCIDENT_AGE_MS);

/// The period in seconds and the amplitude of each cycle of the load: a week, a day and two short
/// cycles that resemble noise. The amplitudes add up to less than 1, so the load stays positive.
const CYCLES: [(f64, f64); 4] =
    [(604_800.0, 0.15), (86_400.0, 0.4), (7_300.0, 0.06), (1_130.0, 0.04)];
/// The share of requests that always fails.
const ERROR_SHARE: f64 = 0.004;
/// The additional share of requests that fails during the incident.
const INCIDENT_ERROR_SHARE: f64 = 0.2;
/// The share of requests that is slow during the incident.
const INCIDENT_SLOW_SHARE: f64 = 0.7;
/// The range of `rate` in the recording rule, in seconds.
const RULE_RANGE: f64 = 300.0;
/// The indexes of the latency buckets, from 8 ms to 4 s. The bounds double every two buckets.
const LATENCY_BUCKETS: Range<i32> = -13..5;
/// The share of requests by the distance of their bucket from the most frequent bucket.
const LATENCY_SHARES: [f64; 4] = [0.32, 0.22, 0.09, 0.03];
/// The most frequent bucket of cache hits, of cache misses and of the incident's slow requests.
const LATENCY_MODES: [i32; 3] = [-10, -7, 1];
/// The period of the cache hit ratio, in seconds.
const CACHE_PERIOD: f64 = 1_200.0;

/// The time of a scrape, with the values that all series of a cluster share.
pub(crate) struct Moment {
    timestamp: i64,
    /// Seconds since the start of the history.
    time: f64,
    phase: f64,
    total_load: f64,
}

impl Moment {
    /// Takes times in milliseconds since the epoch. `phase` shifts the load cycles, in radians.
    pub(crate) fn new(timestamp: i64, history_start: i64, phase: f64) -> Self {
        let time = seconds(timestamp - history_start);
        Self { timestamp, time, phase, total_load: total_load(time, phase) }
    }

    /// Returns the integral of the load from `start` to this moment, or 0 if `start` is later.
    fn load_since(&self, start: f64) -> f64 {
        if start < self.time { self.total_load - total_load(start, self.phase) } else { 0.0 }
    }
}

/// The behavior of a series. Rates are averages per second.
#[derive(Clone, Copy)]
pub(crate) enum Signal {
    /// A value that never changes.
    Constant(f64),
    /// A value that changes at the start of the incident.
    Step { before: f64, after: f64 },
    /// A gauge that follows the load.
    Gauge { mean: f64 },
    /// A counter that follows the load.
    Counter { rate: f64 },
    /// The counter of a service's failed or successful requests.
    Requests { rate: f64, failed: bool, has_incident: bool },
    /// The share of failed requests, as the recording rule computes it.
    ErrorRatio { has_incident: bool },
    /// The free space of a disk that fills steadily, and reaches the share `used` at startup.
    FreeSpace { size: f64, used: f64 },
    /// A native histogram of request durations.
    Latency { rate: f64, has_incident: bool },
}

impl Signal {
    /// Appends the value at `moment` to `series`.
    pub(crate) fn append(self, series: &mut Series, moment: &Moment) {
        let &Moment { timestamp, time, phase, total_load } = moment;
        let value = match self {
            Self::Constant(value) => value,
            Self::Step { before, .. } if time < INCIDENT_START => before,
            Self::Step { after, .. } => after,
            Self::Gauge { mean } => (mean * load(time, phase)).floor(),
            Self::Counter { rate } => (rate * total_load).floor(),
            Self::Requests { rate, failed, has_incident } => {
                let affected = if has_incident { moment.load_since(INCIDENT_START) } else { 0.0 };
                let errors = ERROR_SHARE * total_load + INCIDENT_ERROR_SHARE * affected;
                (rate * if failed { errors } else { total_load - errors }).floor()
            }
            Self::ErrorRatio { has_incident: false } => ERROR_SHARE,
            Self::ErrorRatio { has_incident: true } => {
                let affected =
                    moment.load_since(INCIDENT_START) / moment.load_since(time - RULE_RANGE);
                ERROR_SHARE + INCIDENT_ERROR_SHARE * affected.min(1.0)
            }
            Self::FreeSpace { size, used } => {
                (size * (1.0 - (used * time / seconds(HISTORY_MS)).fract())).floor()
            }
            Self::Latency { rate, has_incident } => {
                let histogram = Arc::new(latency(rate, time, has_incident));
                return series.histograms.push(timestamp, histogram, 0);
            }
        };
        series.floats.push(timestamp, value, 0);
    }
}

const fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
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

fn latency(rate: f64, time: f64, has_incident: bool) -> Histogram {
    // The integral of a hit ratio that oscillates between 0 and 1.
    let hits_until =
        |time: f64| (time + CACHE_PERIOD / TAU * (TAU * time / CACHE_PERIOD).sin()) / 2.0;
    let healthy = if has_incident { time.min(INCIDENT_START) } else { time };
    let slow = INCIDENT_SLOW_SHARE * (time - healthy);
    let hits = hits_until(time) - INCIDENT_SLOW_SHARE * (hits_until(time) - hits_until(healthy));
    let (mut positive, mut sum) = (Vec::new(), 0.0);
    for index in LATENCY_BUCKETS {
        let share = |mode: usize| {
            LATENCY_SHARES.get(index.abs_diff(LATENCY_MODES[mode]) as usize).copied().unwrap_or(0.0)
        };
        let weight = share(0) * hits + share(1) * (time - hits - slow) + share(2) * slow;
        let count = (rate * weight).floor();
        positive.push(count as u64);
        sum += count * 0.85 * SQRT_2.powi(index);
    }
    Histogram {
        schema: 1,
        zero_threshold: 0.0,
        sum,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: LATENCY_BUCKETS.start, length: positive.len() as u32 }],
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
