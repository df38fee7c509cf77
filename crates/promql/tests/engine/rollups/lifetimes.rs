//! Tests that a series has a result at the same steps before and after its raw samples expire,
//! however the steps are aligned.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::select;
use varve_model::rollup::Resolution;
use varve_model::{Counts, Histogram, Labels, ResetHint, Series, Span, stale_nan};
use varve_promql::engine::Query;

use super::cases::{INSTANTS, RANGES, expand, run_query};
use super::compare::{Numbers, numbers};
use super::series::series;
use super::source::ResolutionChoice;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;

/// Templates whose values depend only on timestamps, and are exact for regular scrapes.
const TIMING: &[&str] = &[
    "timestamp(S)",
    "count(S)",
    "count_over_time(R)",
    "ts_of_first_over_time(R)",
    "ts_of_last_over_time(R)",
    "count_over_time((S)[17m:70s])",
    "count_over_time(rate(R)[17m:70s])",
];

/// Templates that have a result whenever their range contains a sample of any kind.
const PRESENCE: &[&str] = &[
    "S",
    "timestamp(S)",
    "absent(S)",
    "absent_over_time(R)",
    "count_over_time(R)",
    "present_over_time(R)",
    "first_over_time(R)",
    "last_over_time(R)",
    "last_over_time((S)[17m:70s])",
];

/// A period during which a target is scraped regularly.
#[derive(Clone, Copy, Debug)]
struct Life {
    /// The time from the end of the previous life to the first sample, in milliseconds.
    pause: i64,
    samples: i64,
    ends_with_marker: bool,
}

/// Returns a counter that starts from zero in each life and increases by one per second.
fn counter(pod: usize, interval: i64, is_histogram: bool, lives: &[Life]) -> Series {
    let labels = Labels::from_pairs([("__name__", "m_total"), ("pod", &pod.to_string())]);
    let mut series = Series { labels: labels.expect("valid labels"), ..Series::default() };
    let mut push = |time: i64, count: i64, value: f64| {
        if !is_histogram {
            return series.floats.push(time, value, 0);
        }
        let count = count.unsigned_abs();
        let histogram = Histogram {
            schema: 0,
            zero_threshold: 0.0,
            sum: value,
            reset_hint: ResetHint::Unknown,
            positive_spans: vec![Span { offset: 0, length: 1 }],
            negative_spans: Vec::new(),
            custom_bounds: Vec::new(),
            counts: Counts::Int { count, zero: 0, positive: vec![count], negative: Vec::new() },
        };
        series.histograms.push(time, Arc::new(histogram), 0);
    };
    let mut time = 0;
    for life in lives {
        time += life.pause;
        for i in 1..=life.samples {
            let seconds = i * interval / SECOND;
            push(time, seconds, seconds as f64);
            time += interval;
        }
        match life.ends_with_marker {
            true => push(time, 0, stale_nan()),
            // Without a marker, only a pause longer than the lookback ends the series.
            false => time += 5 * MINUTE,
        }
    }
    series
}

/// Generates a regularly scraped series that starts, stops and returns.
fn churning(pod: usize) -> impl Strategy<Value = Series> {
    let pause = prop_oneof![1..2 * MINUTE, 1..80 * MINUTE];
    let life = (pause, prop_oneof![1i64..5, 1i64..150], proptest::bool::weighted(0.7))
        .prop_map(|(pause, samples, ends_with_marker)| Life { pause, samples, ends_with_marker });
    let interval = select(vec![15 * SECOND, 30 * SECOND, MINUTE, 130 * SECOND, 7 * MINUTE]);
    (interval, any::<bool>(), proptest::collection::vec(life, 1..5)).prop_map(
        move |(interval, is_histogram, lives)| counter(pod, interval, is_histogram, &lives),
    )
}

/// Generates a query whose steps are rarely aligned and whose range is at least `min_range`
/// milliseconds long.
fn query(templates: Vec<&'static str>, min_range: i64) -> impl Strategy<Value = Query> {
    let range = prop_oneof![min_range..10 * MINUTE, min_range..150 * MINUTE];
    let shift = select(vec!["", "", "", " offset 7m", " offset -100s", " @ 4000"]);
    let start = prop_oneof![0..120 * MINUTE, (0i64..24).prop_map(|n| n * 5 * MINUTE)];
    let step = prop_oneof![SECOND..20 * MINUTE, select(vec![MINUTE, 5 * MINUTE, 10 * MINUTE])];
    (select(templates), range, shift, start, step, prop_oneof![1 => Just(0i64), 4 => 1i64..60])
        .prop_map(|(template, range, shift, start, step, more_steps)| {
            let text = expand(template, range, shift);
            match more_steps {
                0 => Query::instant(text, start),
                _ => Query::range(text, start, start + more_steps * step, step),
            }
        })
}

fn resolution() -> impl Strategy<Value = Resolution> {
    select(vec![Resolution::FiveMinutes, Resolution::Hour])
}

/// Returns the numbers in the result from raw samples, and in the result from only rollups.
fn results(query: &Query, series: &[Series], resolution: Resolution) -> [Numbers; 2] {
    [ResolutionChoice::Raw, ResolutionChoice::Only(resolution)].map(|choice| {
        let output = run_query(query, false, series, choice);
        numbers(&output.unwrap_or_else(|e| panic!("{}: {e}", query.text)).value)
    })
}

/// Returns the series and the time of each sample in a result.
fn samples(numbers: &Numbers) -> BTreeSet<(&str, i64)> {
    numbers.keys().map(|(series, time, _)| (series.as_str(), *time)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(varve_testkit::cases(1000, 5000) as u32))]

    #[test]
    fn regular_series_have_results_at_the_same_steps(
        all in (churning(0), churning(1)),
        query in query([RANGES, INSTANTS].concat(), SECOND),
        resolution in resolution(),
    ) {
        let [raw, rolled_up] = results(&query, &[all.0, all.1], resolution);
        prop_assert_eq!(samples(&raw), samples(&rolled_up), "{}", query.text);
    }

    #[test]
    fn regular_series_keep_their_timestamps(
        all in (churning(0), churning(1)),
        query in query(TIMING.to_vec(), SECOND),
        resolution in resolution(),
    ) {
        let [raw, rolled_up] = results(&query, &[all.0, all.1], resolution);
        prop_assert_eq!(raw, rolled_up, "{}", query.text);
    }

    #[test]
    fn irregular_series_exist_at_the_same_steps(
        all in (series(0), series(1)),
        query in query(PRESENCE.to_vec(), 5 * MINUTE),
        resolution in resolution(),
    ) {
        let [raw, rolled_up] = results(&query, &[all.0, all.1], resolution);
        prop_assert_eq!(samples(&raw), samples(&rolled_up), "{}", query.text);
    }

    #[test]
    fn steady_counters_keep_their_rates(
        series in churning(0),
        query in query(vec!["rate(R)", "increase(R)", "irate(R)", "rate(B)", "resets(R)"], SECOND),
        resolution in resolution(),
    ) {
        let [raw, rolled_up] = results(&query, &[series], resolution);
        for (key, expected) in raw.iter().filter(|(key, _)| matches!(&*key.2, "" | "count")) {
            let actual = rolled_up[key];
            let is_close = (actual - expected).abs() <= 1e-9 * expected.abs().max(1.0);
            prop_assert!(is_close, "{} {:?}: {} instead of {}", query.text, key, actual, expected);
        }
    }
}

#[test]
fn sums_over_replaced_pods_stay_constant() {
    for is_histogram in [false, true] {
        // Each pod runs for 25 minutes, and the next pod starts when it stops.
        let pod = |pod: usize| {
            let pause = (7 + 25 * pod as i64) * MINUTE;
            let life = Life { pause, samples: 50, ends_with_marker: true };
            counter(pod, 30 * SECOND, is_histogram, &[life])
        };
        let pods: Vec<Series> = (0..8).map(pod).collect();
        let rate = match is_histogram {
            true => "sum(histogram_count(rate(m_total[5m])))",
            false => "sum(rate(m_total[5m]))",
        };
        for (text, expected) in [
            ("count(m_total)", 1.0..=1.0),
            ("sum(count_over_time(m_total[10m]))", 20.0..=20.0),
            ("time() - timestamp(m_total)", 0.0..=30.0),
            (rate, 0.85..=1.15),
        ] {
            let query = Query::range(text, 20 * MINUTE + 7, 200 * MINUTE + 7, MINUTE);
            let [_, rolled_up] = results(&query, &pods, Resolution::Hour);
            assert_eq!(rolled_up.len(), 181, "{text}");
            assert!(rolled_up.values().all(|v| expected.contains(v)), "{text}: {rolled_up:?}");
        }
    }
}
