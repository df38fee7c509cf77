//! A generator for random series that exercise the edge cases of rollups.

use std::sync::Arc;

use proptest::prelude::*;
use varve_model::{Counts, Histogram, Labels, ResetHint, Series, Span, stale_nan};

/// The next event in a generated series.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// Increases a float series by `n / 10`, where `n` is the given number. For a histogram series,
    /// adds an observation to bucket `n`.
    Grow(u8),
    Same,
    /// Resets a float series to `n / 10`, where `n` is the given number, or resets the histogram.
    Reset(u8),
    /// Sets a float series to its initial value plus `n / 10`, where `n` is the given number. The
    /// value can rise and fall like a gauge.
    Move(u8),
    NonFinite(f64),
    Stale,
    /// Skips the given number of scrape intervals.
    Gap(u8),
    /// Places the next sample at the end of a rollup window.
    Align,
    /// Switches between floats and histograms.
    SwitchType,
    /// Switches to another histogram schema or other custom bounds.
    Layout(u8),
    Gauge,
    /// Restarts the counter by changing its start timestamp.
    Start,
}

fn event() -> impl Strategy<Value = Event> {
    use Event::*;
    prop_oneof![
        30 => (0u8..8).prop_map(Grow),
        10 => Just(Same),
        3 => (0u8..20).prop_map(Reset),
        1 => proptest::sample::select(vec![f64::NAN, f64::NAN, f64::INFINITY, f64::NEG_INFINITY]).prop_map(NonFinite),
        1 => Just(Stale),
        2 => (1u8..20).prop_map(Gap),
        2 => Just(Align),
        1 => Just(SwitchType),
        1 => (0u8..6).prop_map(Layout),
        1 => Just(Gauge),
        1 => Just(Start),
    ]
}

/// The kind of start timestamps that a series has.
#[derive(Clone, Copy, Debug)]
enum Starts {
    None,
    /// The time at which the counter started.
    Cumulative,
    /// The time of the previous sample.
    Delta,
}

/// Generates one series with the given value of the label `a`.
pub(crate) fn series(a: usize) -> impl Strategy<Value = Series> {
    let starts = prop_oneof![
        4 => Just(Starts::None),
        1 => Just(Starts::Cumulative),
        1 => Just(Starts::Delta),
    ];
    let interval = proptest::sample::select(vec![15_000i64, 30_000, 60_000, 130_000, 700_000]);
    // The initial value of the series.
    let floor = prop_oneof![6 => Just(0.0), 1 => Just(1e9), 1 => Just(-250.0)];
    let histograms = proptest::bool::weighted(0.35);
    let noise = prop_oneof![1 => event(), 3 => (0u8..40).prop_map(Event::Move)];
    let events = prop_oneof![
        3 => proptest::collection::vec(event(), 0..160),
        1 => proptest::collection::vec(noise, 0..160),
    ];
    (events, interval, 0i64..60_000, starts, floor, histograms).prop_map(
        move |(events, interval, phase, starts, floor, histograms)| {
            let labels = Labels::from_pairs([("__name__", "m_total"), ("a", &a.to_string())]);
            let mut generator = SeriesGenerator {
                series: Series { labels: labels.expect("valid labels"), ..Series::default() },
                time: phase,
                previous_time: 0,
                started_at: 0,
                floor,
                value: floor,
                histogram: Shape::default().empty(),
                shape: Shape::default(),
                histograms,
                starts,
            };
            events.into_iter().for_each(|event| generator.next(event, interval));
            generator.series
        },
    )
}

#[derive(Clone, Copy, Debug, Default)]
struct Shape {
    layout: u8,
    gauge: bool,
}

impl Shape {
    fn empty(self) -> Histogram {
        let custom: &[f64] = match self.layout {
            4 => &[1.0, 2.0, 5.0, 8.0, 9.0, 10.0, 20.0],
            5 => &[1.0, 3.0, 5.0, 8.0, 9.0, 10.0, 20.0],
            _ => &[],
        };
        Histogram {
            schema: if custom.is_empty() { i32::from(self.layout % 3) } else { -53 },
            zero_threshold: match self.layout {
                3 => 0.5,
                0..=2 => 0.001,
                _ => 0.0,
            },
            sum: 0.0,
            reset_hint: if self.gauge { ResetHint::Gauge } else { ResetHint::Unknown },
            positive_spans: vec![Span { offset: 0, length: 8 }],
            negative_spans: Vec::new(),
            custom_bounds: custom.to_vec(),
            counts: Counts::Int { count: 0, zero: 0, positive: vec![0; 8], negative: Vec::new() },
        }
    }
}

struct SeriesGenerator {
    series: Series,
    time: i64,
    previous_time: i64,
    started_at: i64,
    floor: f64,
    value: f64,
    histogram: Histogram,
    shape: Shape,
    histograms: bool,
    starts: Starts,
}

impl SeriesGenerator {
    fn next(&mut self, event: Event, interval: i64) {
        match event {
            Event::Grow(by) => {
                self.value += f64::from(by) / 10.0;
                self.observe(by);
            }
            Event::Same => {}
            Event::Reset(to) => {
                self.value = f64::from(to) / 10.0;
                self.histogram = self.shape.empty();
                self.observe(to % 8);
                self.started_at = self.time - 1;
            }
            Event::Move(to) => self.value = self.floor + f64::from(to) / 10.0,
            Event::NonFinite(v) => return self.push(v, interval),
            Event::Stale => return self.push(stale_nan(), interval),
            Event::Gap(intervals) => {
                self.time += i64::from(intervals) * interval;
                return;
            }
            Event::Align => self.time = (self.time / 300_000 + 1) * 300_000,
            Event::SwitchType => self.histograms = !self.histograms,
            Event::Layout(layout) => {
                self.shape.layout = layout;
                self.histogram = self.shape.empty();
            }
            Event::Gauge => {
                self.shape.gauge = !self.shape.gauge;
                self.histogram.reset_hint = self.shape.empty().reset_hint;
            }
            Event::Start => self.started_at = self.time - interval / 2,
        }
        self.push(self.value, interval);
    }

    fn observe(&mut self, bucket: u8) {
        if let Counts::Int { count, positive, .. } = &mut self.histogram.counts {
            *count += 1;
            positive[usize::from(bucket)] += 1;
            self.histogram.sum += f64::from(bucket) / 2.0;
        }
    }

    /// Appends a sample, whose value may be non-finite.
    fn push(&mut self, value: f64, interval: i64) {
        let start = match self.starts {
            Starts::None => 0,
            Starts::Cumulative => self.started_at,
            Starts::Delta => self.previous_time,
        };
        if self.histograms {
            let mut h = self.histogram.clone();
            if value.is_nan() {
                h.sum = value;
            }
            self.series.histograms.push(self.time, Arc::new(h), start);
        } else {
            self.series.floats.push(self.time, value, start);
        }
        self.previous_time = self.time;
        self.time += interval;
    }
}
