//! Tests the comparison with generated results of HA pairs, whose servers scrape at different times.

use std::f64::consts::TAU;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::difference::Difference;
use super::findings::{Findings, Kind};
use super::rule::{Rule, filter_operands, widen_ranges};
use super::server::{Range, Series};

const MINUTE: i64 = 60_000;
/// Twelve hours at the step of the migration guide.
const RANGE: Range = Range { start: 0, end: 720 * MINUTE, step: 2 * MINUTE };
/// The number of generated values per step. Each represents five seconds.
const TICKS: usize = 24;
/// The number of ticks between two scrapes.
const INTERVAL: usize = 6;
/// The number of ticks before the first step.
const HISTORY: usize = 800;

/// A query, the next value of its target given a tick and the previous value, and its function over
/// a number of scrapes.
type Panel = (&'static str, fn(&mut StdRng, f64, f64) -> f64, usize, fn(&[f64]) -> f64);

fn last(scrapes: &[f64]) -> f64 {
    scrapes[scrapes.len() - 1]
}

fn increase(scrapes: &[f64]) -> f64 {
    last(scrapes) - scrapes[0]
}

fn max(scrapes: &[f64]) -> f64 {
    scrapes.iter().copied().fold(0.0, f64::max)
}

fn mean(scrapes: &[f64]) -> f64 {
    scrapes.iter().sum::<f64>() / scrapes.len() as f64
}

/// Panels in which a bias of 10% must be found.
const STEADY: [Panel; 6] = [
    ("constant", |_, _, _| 8.0, 1, last),
    ("daily", |_, tick, _| 3.0 + (TAU * tick / 17_280.0).sin(), 1, last),
    ("noisy", |rng, _, _| rng.random_range(90.0..110.0), 1, last),
    ("rate(x[2m])", |rng, _, x| x + rng.random_range(0.0..10.0_f64).powi(3), 4, increase),
    ("rate(x[5m])", |rng, _, x| x + rng.random_range(0.0..10.0), 10, increase),
    ("avg_over_time(x[5m])", |rng, _, _| rng.random_range(70.0..130.0), 10, mean),
];

/// Panels whose servers often differ by more than 50%, or agree for a long time.
const ERRATIC: [Panel; 9] = [
    ("busy", |rng, _, _| f64::from(rng.random_bool(0.15)), 1, last),
    ("spiky", |rng, _, _| 1.0 / rng.random_range(0.001..1.0), 1, last),
    ("around_zero", |rng, _, _| rng.random_range(-1.0..1.0), 1, last),
    ("heap", |rng, _, x| if rng.random_bool(0.002) { 0.0 } else { x + 1.0 }, 1, last),
    ("load", |rng, _, x| if rng.random_bool(0.001) { 9.0 } else { 0.92 * x }, 1, last),
    ("rate(errors[2m])", |rng, _, x| x + f64::from(rng.random_bool(0.02)), 4, increase),
    ("max_over_time(x[5m])", |rng, _, _| 1.0 / rng.random_range(0.001..1.0), 10, max),
    ("max_over_time(x[15m])", |rng, _, _| 1.0 / rng.random_range(0.001..1.0), 30, max),
    ("avg_over_time(x[1h])", |rng, _, _| rng.random_range(0.0..1.0), 120, mean),
];

/// A counter that increases in about half of the steps. Its range covers one step.
const BURSTS: Panel = (
    "rate(x[2m])",
    |rng, _, x| if rng.random_bool(0.03) { x + rng.random_range(1.0..100.0) } else { x },
    5,
    increase,
);

fn series(name: usize, values: impl IntoIterator<Item = (usize, f64)>) -> Series {
    let point =
        |(at, value): (usize, f64)| ((at as i64 * RANGE.step / 1000) as f64, value.to_string());
    let metric = [("pod".to_owned(), name.to_string())].into();
    Series { metric, values: values.into_iter().map(point).collect(), histograms: Vec::new() }
}

/// Returns the results of both servers for one target.
fn scrape((_, next, scrapes, function): Panel, rng: &mut StdRng) -> [Vec<f64>; 2] {
    let mut target = vec![0.0];
    for tick in 0..HISTORY + RANGE.points() * TICKS {
        target.push(next(rng, tick as f64, target[tick]));
    }
    let first = rng.random_range(0..INTERVAL);
    [first, (first + rng.random_range(1..INTERVAL)) % INTERVAL].map(|offset| {
        let at = |step: usize| {
            let scrape = |age: usize| target[HISTORY + step * TICKS - offset - age * INTERVAL];
            function(&Vec::from_iter((0..scrapes).rev().map(scrape)))
        };
        (0..RANGE.points()).map(at).collect()
    })
}

fn compare(query: &str, old: Vec<Series>, new: Vec<Series>) -> Difference {
    Difference::between(old, new, &[], Rule::new(query, RANGE, None, 0))
}

fn faults(difference: &Difference) -> Vec<Kind> {
    difference.kinds.keys().copied().filter(|kind| kind.is_fault()).collect()
}

/// Compares the results of several targets.
fn compare_targets(query: &str, targets: &[[Vec<f64>; 2]]) -> Difference {
    let [old, new] = [0, 1].map(|side| {
        let all = targets.iter().enumerate();
        all.map(|(name, both)| series(name, both[side].iter().copied().enumerate())).collect()
    });
    compare(query, old, new)
}

/// Returns a constant series with the points for which `has_point` is true.
fn constant(name: usize, value: f64, has_point: impl Fn(usize) -> bool) -> Series {
    series(name, (0..RANGE.points()).filter(|at| has_point(*at)).map(|at| (at, value)))
}

#[test]
fn servers_of_a_pair_match() {
    let mut rng = StdRng::seed_from_u64(1);
    for panel in STEADY.into_iter().chain(ERRATIC).chain([BURSTS]) {
        let targets = Vec::from_iter((0..40).map(|_| scrape(panel, &mut rng)));
        let difference = compare_targets(panel.0, &targets);
        let worst = difference.kinds.get(&Kind::Values).map(|(n, all)| (n, &all[0].description));
        assert_eq!(faults(&difference), [], "{}: {worst:?}", panel.0);
    }
}

#[test]
fn bias_of_one_series_in_half_of_the_range_is_found() {
    let mut rng = StdRng::seed_from_u64(2);
    for panel in STEADY {
        for factor in [0.9, 1.1, 2.0, 0.0] {
            let mut targets = Vec::from_iter((0..5).map(|_| scrape(panel, &mut rng)));
            let start = rng.random_range(0..180);
            targets[3][1][start..start + 180].iter_mut().for_each(|value| *value *= factor);
            let difference = compare_targets(panel.0, &targets);
            assert_eq!(faults(&difference), [Kind::Values], "{} times {factor}", panel.0);
            let (count, examples) = &difference.kinds[&Kind::Values];
            assert_eq!((*count, &*examples[0].labels), (1, r#"{pod="3"}"#));
            assert!((examples[0].severity - (factor - 1.0_f64).abs()).abs() < 0.05, "{}", panel.0);
        }
    }
}

#[test]
fn short_bias_of_a_smooth_series_is_found() {
    for panel in &STEADY[..2] {
        let mut target = scrape(*panel, &mut StdRng::seed_from_u64(3));
        target[1][100..108].iter_mut().for_each(|value| *value *= 0.9);
        assert_eq!(faults(&compare_targets(panel.0, &[target])), [Kind::Values]);
    }
}

#[test]
fn bias_of_imported_samples_is_found_in_erratic_series() {
    let mut rng = StdRng::seed_from_u64(4);
    for panel in ERRATIC.into_iter().filter(|panel| !["around_zero", "load"].contains(&panel.0)) {
        let [old, _] = scrape(panel, &mut rng);
        let new = old.iter().map(|value| 1.1 * value).collect();
        assert_eq!(faults(&compare_targets(panel.0, &[[old, new]])), [Kind::Values], "{}", panel.0);
    }
}

#[test]
fn bias_of_a_bursty_rate_is_found() {
    let mut rng = StdRng::seed_from_u64(5);
    for factor in [0.9, 1.1].repeat(5) {
        let [old, new] = scrape(BURSTS, &mut rng);
        let new = new.iter().map(|value| factor * value).collect();
        assert_eq!(faults(&compare_targets(BURSTS.0, &[[old, new]])), [Kind::Values], "{factor}");
    }
}

#[test]
fn biased_series_never_matches() {
    let mut rng = StdRng::seed_from_u64(6);
    for panel in STEADY.into_iter().chain(ERRATIC) {
        for (factor, points) in [(0.9, 20), (1.1, 60), (0.9, 120), (1.1, RANGE.points())] {
            let [old, new] = scrape(panel, &mut rng).map(|values| values[..points].to_vec());
            let has_values = old.iter().chain(&new).any(|value| *value != 0.0);
            let new = new.iter().map(|value| factor * value).collect();
            let worst = compare_targets(panel.0, &[[old, new]]).kinds.into_keys().next();
            let is_reported = matches!(worst, Some(Kind::Values | Kind::Inconclusive));
            assert_eq!(is_reported, has_values, "{} times {factor}: {worst:?}", panel.0);
        }
    }
}

#[test]
fn steady_or_equal_series_are_conclusive() {
    let mut rng = StdRng::seed_from_u64(7);
    let steady = STEADY.map(|panel| (panel.0, scrape(panel, &mut rng)));
    let equal = ERRATIC.map(|panel| {
        let [old, _] = scrape(panel, &mut rng);
        (panel.0, [old.clone(), old])
    });
    for (query, target) in steady.into_iter().chain(equal) {
        let worst = compare_targets(query, &[target]).kinds.into_keys().next();
        assert!(matches!(worst, None | Some(Kind::Noise)), "{query}: {worst:?}");
    }
}

#[test]
fn operands_are_the_largest_parts_without_a_filter() {
    let cases: [(&str, &[&str]); 7] = [
        ("sum(x == 0) > bool 1", &[]),
        (
            "topk(3, sum by (pod) (rate(x[5m] offset 1h)))",
            &["sum by (pod) (rate(x[5m] offset 1h))"],
        ),
        ("count(a / b > c) / count(d) or vector(0)", &["a / b", "c", "count(d)"]),
        ("bottomk(1, x > 0)", &["x"]),
        ("sum(x * on (pod) group_left () topk by (pod) (1, max by (pod) (info)))", &["x"]),
        ("info * on (pod) group_right () (x > 0)", &["x"]),
        ("max_over_time((x < 1)[1h:])", &["x"]),
    ];
    for (query, expected) in cases {
        assert_eq!(filter_operands(query), expected, "{query}");
    }
}

#[test]
fn counts_must_be_equal_but_measurements_may_differ_slightly() {
    let differs = |query, old, new| {
        let [old, new] = [old, new].map(|value| vec![constant(0, value, |_| true)]);
        compare(query, old, new).is_fault()
    };
    assert!(differs("count(up)", 200.0, 199.0));
    assert!(!differs("availability:30d", 0.99, 0.98));
    assert!(!differs("max_over_time(bytes[30d])", 200.0, 199.0));
    assert!(differs("max_over_time(bytes[30d])", 200.0, 180.0));
    assert!(differs("x", f64::INFINITY, 1.0) && differs("x", 1.0, f64::NAN));
    assert!(!differs("x", f64::NAN, f64::NAN) && !differs("x", f64::INFINITY, f64::INFINITY));
}

#[test]
fn only_the_edges_of_a_series_may_be_missing() {
    type HasPoint = fn(usize) -> bool;
    let cases: [(&str, HasPoint, HasPoint, &[Kind]); 11] = [
        ("x", |at| (10..90).contains(&at), |at| (11..91).contains(&at), &[]),
        ("x", |at| at == 7, |_| false, &[]),
        ("x", |at| (10..15).contains(&at), |_| false, &[Kind::MissingSeries]),
        ("x", |_| false, |at| (10..15).contains(&at), &[Kind::ExtraSeries]),
        ("x", |_| true, |at| !(50..55).contains(&at), &[Kind::MissingPeriod]),
        ("x", |_| true, |at| at % 4 > 0, &[Kind::MissingPeriod]),
        ("x", |at| at < 300, |_| true, &[Kind::ExtraPeriod]),
        ("x > 1", |at| at % 20 < 10, |at| (at + 5) % 20 < 10, &[]),
        ("topk(2, x)", |_| true, |at| at < 340, &[Kind::MissingPeriod]),
        ("x == 0", |_| true, |_| false, &[Kind::MissingSeries]),
        ("x == 0", |at| (10..20).contains(&at), |_| false, &[Kind::MissingSeries]),
    ];
    for (case, (query, old, new, expected)) in cases.into_iter().enumerate() {
        let [old, new] = [old, new].map(|has_point| {
            let all = [constant(0, 0.0, has_point), constant(1, 1.0, |_| true)];
            all.into_iter().filter(|series| !series.values.is_empty()).collect()
        });
        assert_eq!(faults(&compare(query, old, new)), expected, "case {case}");
    }
    let short = vec![constant(0, 2.0, |at| (10..20).contains(&at))];
    assert_eq!(faults(&compare("x > 1", short, Vec::new())), [Kind::MissingSeries]);
}

#[test]
fn faults_of_short_lived_series_are_found_in_their_total() {
    let pods = |value: f64, count: usize| {
        Vec::from_iter((0..count).map(|pod| series(pod, [(2 * pod, value), (2 * pod + 1, value)])))
    };
    assert_eq!(faults(&compare("x", pods(1.0, 180), pods(1.1, 180))), [Kind::Values]);
    assert_eq!(faults(&compare("x", pods(1.0, 180), pods(1.0, 150))), [Kind::MissingPeriod]);
}

#[test]
fn one_point_counts_if_steps_are_few_or_long() {
    let day = 1440 * MINUTE;
    for (days, last) in [(7, None), (7, Some(1.1)), (60, None)] {
        let range = Range { start: 0, end: days * day, step: day };
        let [old, new] = [Some(1.0), last].map(|last: Option<f64>| {
            let points = (0..days as usize).map(|at| (720 * at, 1.0));
            vec![series(0, points.chain(last.map(|value| (720 * days as usize, value))))]
        });
        assert!(Difference::between(old, new, &[], Rule::new("x", range, None, 0)).is_fault());
    }
}

#[test]
fn histograms_are_compared_by_bucket() {
    let histograms = |bound: &str| {
        let value = json!({"count": "4", "sum": "9", "buckets": [[0, "1", bound, "4"]]});
        let histograms = RANGE.times().map(|time| ((time / 1000) as f64, value.clone())).collect();
        vec![Series { histograms, ..Series::default() }]
    };
    assert_eq!(faults(&compare("x", histograms("2"), histograms("2"))), []);
    assert_eq!(faults(&compare("x", histograms("2"), histograms("4"))), [Kind::Values]);
}

#[test]
fn findings_are_sorted_by_severity() {
    let mut findings = Findings::new(false);
    for (title, value, end) in [("Low", 0.9, 361), ("Doubled", 2.0, 361), ("Gap", 1.0, 300)] {
        let (old, new) = (constant(0, 1.0, |_| true), constant(0, value, |at| at < end));
        findings.add_difference([title, "x"], &compare("x", vec![old], vec![new]));
    }
    let text = findings.lines().join("\n");
    let expected = [
        "Periods that the new server lacks: 1",
        r#"Gap: 1 of 1 series; worst: {pod="0"} from 1970-01-01T10:00:00Z to 1970-01-01T12:00:00Z"#,
        "Values that differ: 2",
        "typical difference +100.0%, largest 1 (old) and 2 (new)",
        "typical difference -10.0%",
    ];
    assert!(expected.map(|part| text.find(part).expect(&text)).is_sorted(), "{text}");
}

#[test]
fn only_short_range_selectors_are_widened() {
    let query =
        "rate(a{b='é[1m]'}[1m30s] offset 1m) / max_over_time(rate(a[ 60 ])[5m:]) + rate(a[1d])";
    let expected = query.replace("1m30s", "1500s").replace("60", "1500s");
    assert_eq!(widen_ranges(query, 5 * MINUTE), expected);
    assert_eq!(widen_ranges(query, 0), query);
}
