//! Generators for random queries over random series.

use std::sync::{Arc, LazyLock};

use futures::executor::block_on;
use proptest::prelude::*;
use varve_model::{Error, Series};
use varve_promql::engine::{Cancel, Engine, EngineOptions, Query};
use varve_promql::parse::Options;
use varve_promql::value::QueryOutput;

use super::series::series;
use super::source::{MixedSource, ResolutionChoice};
use super::unlimited_budget;

const MINUTE: i64 = 60_000;

/// Templates for range functions. `R` is replaced with a range selector, `A` with an anchored one
/// and `B` with a smoothed one.
pub(crate) const RANGES: &[&str] = &[
    "rate(R)",
    "increase(R)",
    "delta(R)",
    "irate(R)",
    "idelta(R)",
    "resets(R)",
    "changes(R)",
    "deriv(R)",
    "predict_linear(R, 3600)",
    "sum_over_time(R)",
    "avg_over_time(R)",
    "min_over_time(R)",
    "max_over_time(R)",
    "count_over_time(R)",
    "present_over_time(R)",
    "absent_over_time(R)",
    "first_over_time(R)",
    "last_over_time(R)",
    "stddev_over_time(R)",
    "stdvar_over_time(R)",
    "ts_of_first_over_time(R)",
    "ts_of_last_over_time(R)",
    "quantile_over_time(0.3, R)",
    "ts_of_max_over_time(R)",
    "integral(R)",
    "double_exponential_smoothing(R, 0.3, 0.4)",
    "avg_over_time(R) - max_over_time(R)",
    "histogram_count(sum_over_time(R))",
    "histogram_sum(avg_over_time(R))",
    "histogram_count(rate(R))",
    "rate(A)",
    "increase(A)",
    "delta(A)",
    "resets(A)",
    "changes(A)",
    "rate(B)",
    "increase(B)",
    "delta(B)",
];

/// Templates for instant selectors. `S` is replaced with a selector and `T` with a smoothed one.
pub(crate) const INSTANTS: &[&str] = &[
    "S",
    "T",
    "timestamp(S)",
    "start_timestamp(S)",
    "histogram_count(S)",
    "histogram_count(T)",
    "histogram_quantile(0.7, S)",
    "absent(S)",
    "max_over_time((S)[3h:1h])",
    "sum(S)",
];

/// A query and the series that it runs against.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) series: Vec<Series>,
    pub(crate) query: Query,
    /// The seed that selects which rollups are read.
    choice: u64,
    pub(crate) start_timestamps: bool,
}

impl Case {
    /// Runs the query against `series`. If `use_rollups` is true, the source returns a random mix
    /// of raw samples and the rollups that the query allows. Otherwise, it returns only raw
    /// samples.
    pub(crate) fn run_query(
        &self,
        series: &[Series],
        use_rollups: bool,
    ) -> Result<QueryOutput, Error> {
        let choice = if use_rollups {
            ResolutionChoice::Allowed(self.choice)
        } else {
            ResolutionChoice::Raw
        };
        run_query(&self.query, self.start_timestamps, series, choice)
    }
}

/// Runs a query against the given series.
pub(crate) fn run_query(
    query: &Query,
    start_timestamps: bool,
    series: &[Series],
    choice: ResolutionChoice,
) -> Result<QueryOutput, Error> {
    static ENGINE: LazyLock<Engine> = LazyLock::new(|| {
        Engine::new(EngineOptions {
            histograms_as_classic: true,
            parse: Options::all(),
            ..EngineOptions::default()
        })
    });
    let query = Query { start_timestamps: Some(start_timestamps), ..query.clone() };
    let source = Arc::new(MixedSource { series: series.to_vec(), choice });
    block_on(ENGINE.run(&query, source, unlimited_budget(), Cancel::default()))
}

/// The alignment of query times relative to rollup windows.
#[derive(Clone, Copy, Debug)]
struct Alignment {
    /// The unit that all times are multiples of, in minutes.
    unit: i64,
    /// An offset added to the evaluation times, in milliseconds.
    offset_ms: i64,
}

fn alignment() -> impl Strategy<Value = Alignment> {
    prop_oneof![
        4 => Just(Alignment { unit: 60, offset_ms: 0 }),
        4 => Just(Alignment { unit: 5, offset_ms: 0 }),
        1 => (0i64..3_600_000).prop_map(|offset_ms| Alignment { unit: 5, offset_ms }),
        1 => (0i64..3_600_000).prop_map(|offset_ms| Alignment { unit: 7, offset_ms }),
    ]
}

/// Fills in a template with selectors that have the given range and `offset` or `@` modifier.
pub(crate) fn expand(template: &str, range_ms: i64, shift: &str) -> String {
    let range = format!("m_total[{range_ms}ms]");
    template
        .replace('R', &format!("{range}{shift}"))
        .replace('A', &format!("{range} anchored{shift}"))
        .replace('B', &format!("{range} smoothed{shift}"))
        .replace('S', &format!("m_total{shift}"))
        .replace('T', &format!("m_total smoothed{shift}"))
}

pub(crate) fn case() -> impl Strategy<Value = Case> {
    let text = prop_oneof![
        5 => proptest::sample::select(RANGES),
        1 => proptest::sample::select(INSTANTS),
    ];
    let shift = prop_oneof![
        5 => Just(None),
        1 => (0i64..4).prop_map(|n| Some(("offset", n))),
        1 => (1i64..9).prop_map(|n| Some(("@", n))),
    ];
    let grid = (0i64..12, 1i64..4, prop_oneof![1 => Just(1i64), 2 => 2i64..9]);
    // Grafana adds the scrape interval to a range.
    let tail =
        prop_oneof![3 => Just(0), 1 => proptest::sample::select(&[15_000, 30_000, MINUTE][..])];
    let query = (text, alignment(), shift, (1i64..5, tail), grid).prop_map(
        |(text, alignment, shift, (length, tail), grid)| {
            let Alignment { unit, offset_ms } = alignment;
            let shift = match shift {
                None => String::new(),
                Some(("@", n)) => format!(" @ {}", (n * unit * MINUTE + offset_ms) as f64 / 1000.0),
                Some((word, n)) => format!(" {word} {}m", n * unit),
            };
            let text = expand(text, length * unit * MINUTE + tail, &shift);
            let (start, step, steps) = grid;
            let start = start * unit * MINUTE + offset_ms;
            match steps {
                1 => Query::instant(text, start),
                _ => {
                    let step = step * unit * MINUTE;
                    Query::range(text, start, start + step * (steps - 1), step)
                }
            }
        },
    );
    let all = (series(0), series(1), proptest::option::of(series(2)));
    (all, query, any::<u64>(), any::<bool>()).prop_map(|(all, query, choice, start_timestamps)| {
        let series = [Some(all.0), Some(all.1), all.2].into_iter().flatten().collect();
        Case { series, query, choice, start_timestamps }
    })
}
