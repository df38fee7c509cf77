//! Tests against results recorded from Prometheus 3.16, for queries that its conformance scripts do
//! not cover.

use varve_promql::engine::Query;
use varve_promql::value::{QueryValue, Value};

use crate::store::{engine, run_unlimited, series};

/// Returns the single value of an instant query as text, or its error.
fn single_value(text: &str) -> Result<String, String> {
    let data = series(&["a {{schema:1 count:6 sum:5 buckets:[2 4]}}x10"]);
    let query = Query::instant(text, 300_000);
    let output = run_unlimited(&engine(false), data, &query).map_err(|e| e.message)?;
    match output.value {
        QueryValue::Scalar { value, .. } => Ok(value.to_string()),
        QueryValue::Vector(samples) => match samples.as_slice() {
            [one] => match &one.value {
                Value::Float(v) => Ok(format!("{} {v}", one.labels)),
                Value::Histogram(_) => Err("a histogram".to_owned()),
            },
            _ => Err(format!("{} samples", samples.len())),
        },
        _ => Err("neither scalar nor vector".to_owned()),
    }
}

#[test]
fn invalid_quantile_warning_refers_to_the_argument_of_the_last_step() {
    // The second quantile is 2 only at the first step.
    let query = Query::range(
        "histogram_quantiles(missing, 'q', 2, scalar(vector(time()) < bool 1) * 2)",
        0,
        60_000,
        60_000,
    );
    let output = run_unlimited(&engine(false), Vec::new(), &query).expect("valid query");
    let expected = "PromQL warning: quantile value should be between 0 and 1, got 2 (1:35)";
    assert_eq!(output.warnings(&query.text), [expected]);
}

#[test]
fn edge_case_results_match_prometheus() {
    let trimmed = "operator \">/\" not allowed for Scalar operations";
    for (text, want) in [
        ("1 >/ 2", Err(trimmed)),
        ("time() + 1 >/ time()", Err(trimmed)),
        ("year(vector(NaN))", Ok("{} 292277026596")),
        ("day_of_week(vector(1e21))", Ok("{} 0")),
        ("day_of_week(vector(123456789012345678))", Ok("{} 3")),
        (
            "count_values(\"v\", a)",
            Ok("{v=\"{count:6, sum:5, (0.7071067811865475,1]:2, (1,1.414213562373095]:4}\"} 1"),
        ),
    ] {
        assert_eq!(single_value(text), want.map(str::to_owned).map_err(str::to_owned), "{text}");
    }
}

#[test]
fn nan_has_the_same_bits_as_in_go() {
    for text in ["NaN", "scalar(a)", "1 + NaN"] {
        let output = run_unlimited(&engine(false), Vec::new(), &Query::instant(text, 0));
        let Ok(QueryValue::Scalar { value, .. }) = output.map(|o| o.value) else {
            panic!("{text}: expected a scalar")
        };
        assert_eq!(value.to_bits(), 0x7ff8_0000_0000_0001, "{text}");
    }
}

/// Returns the warnings and infos of a range query, or its error.
fn annotations(
    data: &[&str],
    text: &str,
    start: i64,
    end: i64,
    step: i64,
) -> Result<Vec<String>, String> {
    let query = Query::range(text, start, end, step);
    let output = run_unlimited(&engine(false), series(data), &query).map_err(|e| e.message)?;
    Ok([output.warnings(text), output.infos(text)].concat())
}

#[test]
fn annotations_match_prometheus() {
    let floats = ["b{x=\"1\"} 1 2 3 4 5", "b{x=\"2\"} 1 2 3 4 5", "b{x=\"3\"} 1 2 3 4 5"];
    let sort = "PromQL warning: sort is ineffective for range queries since results are always ordered by labels (1:1)";
    // A range query with a single step still gets the `sort` warning. An expression with `@` has
    // the same value at every step and is evaluated like an instant query, so it gets no warning.
    for (text, want) in [("sort(b)", vec![sort]), ("sort(b @ 60)", vec![])] {
        let got = annotations(&floats, text, 60_000, 70_000, 15_000).expect("the query succeeds");
        assert_eq!(got, want, "{text}");
    }
    let buckets = ["l_bucket{le=\"1\"} 5x9", "l_bucket{le=\"2\"} 3x9", "l_bucket{le=\"+Inf\"} 3x9"];
    let quantile = "histogram_quantile(0.5, l_bucket)";
    for (end, count) in [(60_000, 1), (120_000, 4), (240_000, 22)] {
        let got = annotations(&buckets, quantile, 60_000, end, 60_000).expect("the query succeeds");
        assert!(got[0].contains(&format!("over {count} samples from ")), "{end}: {got:?}");
    }
    // `1 + m` drops the histogram with an annotation. The aggregation must not report that
    // histogram again as ignored.
    let mixed = ["m 1 {{schema:0 count:1 sum:1 buckets:[1]}} 2"];
    for text in ["stdvar(1 + m)", "max(1 + m)", "quantile(0.5, 1 + m)"] {
        let got = annotations(&mixed, text, 0, 120_000, 60_000).expect("the query succeeds");
        assert!(got.len() == 1 && got[0].contains("incompatible sample types"), "{text}: {got:?}");
    }
    let failed = annotations(&floats, "b + on () b", 0, 60_000, 60_000)
        .expect_err("many-to-many matching fails");
    let pair = "[{__name__=\"b\", x=\"1\"}, {__name__=\"b\", x=\"2\"}]";
    assert!(failed.contains(pair), "{failed}");
    let unused = annotations(
        &floats,
        "start_timestamp(double_exponential_smoothing(b[2m], 0, 0.5))",
        0,
        60_000,
        60_000,
    );
    let want = "invalid smoothing factor. Expected: 0 < sf < 1, got: 0.000000";
    assert_eq!(unused, Err(want.to_owned()));
    for (text, want) in [
        // As in Prometheus, the position of a literal includes its opening parenthesis.
        ("max_over_time(b[(-250):1m])", "16:21: duration must be greater than 0"),
        (
            "double_exponential_smoothing(b[2m], 0.5, -Inf)",
            "invalid trend factor. Expected: 0 < tf < 1, got: -Inf",
        ),
    ] {
        let got = annotations(&floats, text, 0, 60_000, 60_000);
        assert_eq!(got, Err(want.to_owned()), "{text}");
    }
}

/// Returns the samples of an instant query as text, in result order.
fn samples(data: &[&str], text: &str) -> Result<Vec<String>, String> {
    let query = Query::instant(text, 0);
    let output = run_unlimited(&engine(false), series(data), &query).map_err(|e| e.message)?;
    let QueryValue::Vector(samples) = output.value else {
        return Err("expected a vector".to_owned());
    };
    let shown = |value: &Value| match value {
        Value::Float(v) => v.to_string(),
        Value::Histogram(h) => format!("histogram of {}", h.count()),
    };
    Ok(samples.iter().map(|s| format!("{} {}", s.labels, shown(&s.value))).collect())
}

#[test]
fn float_and_histogram_with_same_labels_and_time_conflict() {
    let data = ["m{x=\"1\"} 1", "m{x=\"2\"} {{schema:0 count:2 sum:1 buckets:[2]}}"];
    let one = "label_replace(m, \"x\", \"\", \"x\", \".*\")";
    let same = "vector cannot contain metrics with the same labelset";
    for text in [one.to_owned(), format!("({one}) + 1"), format!("count({one})")] {
        assert_eq!(samples(&data, &text), Err(same.to_owned()), "{text}");
    }
}

/// Covers how vector matching, grouping and `absent` treat the `__type__` and `__unit__` labels.
#[test]
fn type_and_unit_labels_are_treated_like_the_metric_name() {
    let data = [
        "a{__type__=\"gauge\",__unit__=\"bytes\",i=\"1\"} 100",
        "b{__type__=\"gauge\",__unit__=\"pages\",i=\"1\"} 40",
        "c{i=\"2\"} 1",
    ];
    for (text, want) in [
        ("a - b", &["{i=\"1\"} 60"][..]),
        ("a + ignoring(i) b", &["{} 140"]),
        ("a + on(__unit__) b", &[]),
        ("a > b", &["{__name__=\"a\", __type__=\"gauge\", __unit__=\"bytes\", i=\"1\"} 100"]),
        ("a unless b", &[]),
        ("a + fill(0) b", &["{i=\"1\"} 140"]),
        ("a + fill(0) c", &["{i=\"1\"} 100", "{i=\"2\"} 1"]),
        ("sum without(i) (a)", &["{} 100"]),
        ("sum by(__type__) (a)", &["{__type__=\"gauge\"} 100"]),
        ("count_values without(i) (\"v\", a)", &["{v=\"100\"} 1"]),
        ("absent(x{__type__=\"gauge\",i=\"1\"})", &["{i=\"1\"} 1"]),
    ] {
        let want = want.iter().map(|s| (*s).to_owned()).collect();
        assert_eq!(samples(&data, text), Ok(want), "{text}");
    }
}

#[test]
fn fill_left_and_fill_right_refer_to_operand_position() {
    let data =
        ["meta{i=\"1\"} 1", "meta{i=\"2\"} 2", "cpu{i=\"2\",n=\"0\"} 7", "cpu{i=\"3\",n=\"0\"} 9"];
    for (text, want) in [
        (
            "meta - on(i) group_right fill_left(5) cpu",
            &["{i=\"2\", n=\"0\"} -5", "{i=\"3\", n=\"0\"} -4"][..],
        ),
        ("meta - on(i) group_right fill_right(5) cpu", &["{i=\"2\", n=\"0\"} -5", "{i=\"1\"} -4"]),
        (
            "cpu - on(i) group_left fill_right(5) meta",
            &["{i=\"2\", n=\"0\"} 5", "{i=\"3\", n=\"0\"} 4"],
        ),
    ] {
        let want = want.iter().map(|s| (*s).to_owned()).collect();
        assert_eq!(samples(&data, text), Ok(want), "{text}");
    }
}

#[test]
fn limitk_and_limit_ratio_order_series_like_prometheus() {
    let data = ["x{a=\"1\"} 3", "x{a=\"2\"} 2", "x{a=\"3\"} 1", "x{a=\"4\"} 0"];
    for (text, want) in [
        ("limitk(3, x)", &["1", "3", "2"][..]),
        ("limitk(2, limitk(3, x))", &["1", "3"]),
        ("limit_ratio(1, x < 3)", &["0", "2", "1"]),
    ] {
        let got = samples(&data, text).expect("the query succeeds");
        let got: Vec<&str> = got.iter().filter_map(|s| s.rsplit(' ').next()).collect();
        assert_eq!(got, want, "{text}");
    }
}

#[test]
fn sort_by_label_with_missing_labels_matches_prometheus() {
    let data = [
        "s{b=\"1\", l=\"z\"} 1",
        "s{b=\"10\"} 2",
        "s{b=\"2\", l=\"y\"} 3",
        "s{b=\"3\", l=\"x\"} 4",
    ];
    for (text, want) in
        [("sort_by_label(s, \"l\")", [1, 2, 4, 3]), ("sort_by_label_desc(s, \"l\")", [2, 1, 3, 4])]
    {
        let got = samples(&data, text).expect("the query succeeds");
        let got: Vec<&str> = got.iter().filter_map(|s| s.rsplit(' ').next()).collect();
        assert_eq!(got, want.map(|v| v.to_string()), "{text}");
    }
}

#[test]
fn absent_labels_follow_prometheus_matcher_order() {
    for (selector, want) in [
        ("x{a!=\"0\",a=\"0\",b=\"1\"}", "{b=\"1\"} 1"),
        ("x{a=\"0\",a!=\"1\"}", "{} 1"),
        ("x{a=~\".+\",a=\"0\"}", "{a=\"0\"} 1"),
        ("x{a=\"\",b=\"1\"}", "{b=\"1\"} 1"),
    ] {
        let text = format!("absent({selector})");
        assert_eq!(samples(&["y 1"], &text), Ok(vec![want.to_owned()]), "{text}");
    }
}

#[test]
fn matrix_series_merge_unless_samples_overlap() {
    let data = [
        "m{x=\"1\"} 1 2",
        "n{x=\"1\"} _ _ 3 4 5",
        "h{x=\"1\"} {{schema:0 count:2 sum:1 buckets:[2]}}",
    ];
    let run = |text: &str| {
        let query = Query::instant(text, 120_000);
        let output = run_unlimited(&engine(true), series(&data), &query).map_err(|e| e.message)?;
        let QueryValue::Matrix(all) = output.value else {
            return Err("expected a matrix".to_owned());
        };
        let counts = all.iter().map(|s| (s.floats.times.clone(), s.histograms.len()));
        Ok(counts.collect::<Vec<_>>())
    };
    let conflict = Err("vector cannot contain metrics with the same labelset".to_owned());
    assert_eq!(run("(-{__name__=~\"m|n\"})[3m:1m]"), conflict);
    assert_eq!(run("(-{__name__=~\"m|h\"})[3m:1m]"), conflict);
    let disjoint = "(-({__name__=\"m\"} < 2 or {__name__=\"n\"}))[3m:1m]";
    assert_eq!(run(disjoint), Ok(vec![(vec![0, 120_000], 0)]));
}
