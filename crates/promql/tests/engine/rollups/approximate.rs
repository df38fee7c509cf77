//! Tests for queries after the raw samples have expired. Ranges aligned to rollup windows are
//! exact, and other ranges are approximated and annotated.

use varve_model::rollup::Resolution;
use varve_model::{FloatSamples, Labels, Series};
use varve_promql::engine::Query;
use varve_promql::value::{QueryValue, Value};

use super::cases::run_query;
use super::source::ResolutionChoice;

const MINUTE: i64 = 60_000;

/// Returns a counter that increases by one per minute for six hours.
fn counter() -> Series {
    let labels = Labels::from_pairs([("__name__", "m_total")]).expect("valid labels");
    let mut floats = FloatSamples::default();
    (1..=360).for_each(|i| floats.push(i * MINUTE, i as f64, 0));
    Series { labels, floats, ..Series::default() }
}

/// Returns the value and info annotations of an instant query at the given minute.
fn at(text: &str, minute: i64, resolution: Resolution) -> (f64, Vec<String>) {
    let query = Query::instant(text, minute * MINUTE);
    let output = run_query(&query, false, &[counter()], ResolutionChoice::Only(resolution))
        .expect("the query succeeds");
    let QueryValue::Vector(samples) = &output.value else { panic!("{text}: expected a vector") };
    match samples.as_slice() {
        [one] => match one.value {
            Value::Float(v) => (v, output.infos(text)),
            Value::Histogram(_) => panic!("{text}: expected a float"),
        },
        _ => panic!("{text}: {} samples", samples.len()),
    }
}

#[test]
fn unaligned_ranges_are_approximated_and_annotated() {
    use Resolution::{FiveMinutes, Hour};
    // Each case has a query, its evaluation time in minutes, the resolution to read, the expected
    // value, and whether the result is annotated as approximate.
    for (text, minute, resolution, value, approximate) in [
        ("count_over_time(m_total[1h])", 180, Hour, 60.0, false),
        ("count_over_time(m_total[1h])", 190, Hour, 60.0, true),
        ("count_over_time(m_total[5m])", 190, Hour, 5.0, true),
        ("sum_over_time(m_total[30m])", 180, FiveMinutes, 4965.0, false),
        ("increase(m_total[5m])", 195, Hour, 5.0, true),
        ("rate(m_total[5m]) * 60", 195, Hour, 1.0, true),
        ("max_over_time(m_total[2h])", 185, Hour, 240.0, true),
        ("min_over_time(m_total[1m])", 181, Hour, 181.0, true),
        ("sum_over_time(m_total[10m])", 200, Hour, 2105.0, true),
        ("avg_over_time(m_total[90m])", 210, Hour, 170.5, true),
        ("deriv(m_total[10m]) * 60", 200, Hour, 1.0, true),
        ("changes(m_total[20m])", 200, Hour, 19.0, true),
        ("m_total", 180, Hour, 180.0, false),
        ("m_total", 150, Hour, 121.0, true),
        ("m_total", 152, FiveMinutes, 151.0, true),
        ("stddev_over_time(m_total[3m])", 200, FiveMinutes, 1.699_673_171, true),
    ] {
        let (got, infos) = at(text, minute, resolution);
        assert!((got - value).abs() < 1e-9, "{text} at {minute}: {got}");
        let expected = format!("approximated from the nearest {resolution} rollup windows");
        assert_eq!(infos.iter().any(|s| s.contains(&expected)), approximate, "{text}: {infos:?}");
    }
}

#[test]
fn analyze_reports_the_resolution_read() {
    for (resolution, name) in [(Resolution::Hour, "1h"), (Resolution::FiveMinutes, "5m")] {
        let query = Query::instant("max_over_time(m_total[3h])", 180 * MINUTE);
        let query = Query { analyze: true, ..query };
        let output = run_query(&query, false, &[counter()], ResolutionChoice::Only(resolution))
            .expect("the query succeeds");
        let range = &output.plan.expect("analyze returns a plan").children[0];
        let read: Vec<String> = range
            .measured
            .iter()
            .flat_map(|c| c.resolutions.iter())
            .map(|r| r.to_string())
            .collect();
        assert_eq!((range.operator, &*read), ("range", &[name.to_owned()][..]));
    }
}
