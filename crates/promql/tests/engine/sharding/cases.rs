//! Tests for which queries are sharded, and for the cases in which partial results could mislead.

use varve_model::{ErrorKind, HashRange, Labels, Series, TimeRange};
use varve_promql::engine::{Engine, EngineOptions, Query, ReadLimits};
use varve_promql::explain::PlanNode;
use varve_promql::value::{QueryValue, Value};

use super::compare::check;
use super::fleet::Fleet;
use crate::store::{engine, series};

const MINUTE: i64 = 60_000;
const DAY: i64 = 24 * 60 * MINUTE;

fn fleet(descriptions: &[String]) -> Fleet {
    let descriptions: Vec<&str> = descriptions.iter().map(String::as_str).collect();
    Fleet::new(&engine(false), series(&descriptions)).with_shards(16)
}

/// Returns a fleet with an hour of the metrics of 24 pods.
fn kubernetes() -> Fleet {
    let mut all = Vec::new();
    for pod in 0..24 {
        let labels = format!("namespace=\"n{}\", pod=\"p{pod}\"", pod % 3);
        all.push(format!("owner{{{labels}, workload=\"w{}\"}} 1+0x60", pod % 5));
        all.push(format!(
            "native{{{labels}}} {{{{count:1 buckets:[1]}}}}+{{{{count:{pod} buckets:[{pod}]}}}}x60"
        ));
        for (i, le) in ["1", "2", "+Inf"].iter().enumerate() {
            all.push(format!("cpu_total{{{labels}, container=\"c{i}\"}} 0+{}x60", pod + i));
            all.push(format!("latency_bucket{{{labels}, le=\"{le}\"}} 0+{}x60", pod + i));
        }
    }
    fleet(&all)
}

fn instant(text: &str) -> Query {
    Query::instant(text, 30 * MINUTE)
}

fn range(text: &str) -> Query {
    Query::range(text, 5 * MINUTE, 60 * MINUTE, MINUTE)
}

#[test]
fn aggregations_are_evaluated_only_by_shards() {
    let fleet = kubernetes();
    for text in [
        "sum by (namespace) (rate(cpu_total[5m]))",
        "avg without (pod) (cpu_total * 8)",
        "min(time() - cpu_total) + max(cpu_total) + count(cpu_total) + group(cpu_total)",
        "topk by (namespace) (2, cpu_total) or bottomk(3, rate(cpu_total[5m]))",
        "count({__name__=~\".+\"})",
        "topk(10, count by (__name__) ({__name__=~\".+\"}))",
        "sum(rate({__name__=~\"cpu_total|latency_bucket\"}[5m]))",
        "histogram_quantile(0.5, sum by (le) (rate(latency_bucket[5m])))",
        "histogram_quantile(0.5, sum(rate(native[5m]))) + histogram_count(avg(native))",
        "sum by (id) (label_replace(cpu_total, \"id\", \"$1\", \"pod\", \"p(1.*)\"))",
        "sum(max_over_time(rate(cpu_total[5m])[10m:1m]))",
        "max_over_time(sum(cpu_total)[10m:1m])",
        "sum(cpu_total @ end()) - sum(increase(cpu_total[range() + 5m] @ start()))",
        "sum by (namespace) ({__name__=~\"cpu_total|native\"})",
    ] {
        for query in [instant(text), range(text)] {
            let run = check(&fleet, &query);
            assert!(run.result.is_ok() && run.tasks.len() >= 16, "{text}");
            assert_eq!(run.read_by_coordinator, [""; 0], "{text}");
        }
    }
}

#[test]
fn coordinator_reads_only_the_small_side_of_a_join() {
    let fleet = kubernetes();
    for text in [
        "sum by (workload) (rate(cpu_total[5m]) * on (namespace, pod) group_left (workload) owner)",
        "sum by (workload) (owner * on (pod) group_right (workload) cpu_total / 2)",
        "count(cpu_total and on (pod) owner{workload=\"w1\"})",
    ] {
        for query in [instant(text), range(text)] {
            let run = check(&fleet, &query);
            assert_eq!((run.tasks.len(), run.result.is_ok()), (16, true), "{text}");
            assert_eq!(run.read_by_coordinator, ["owner"], "{text}");
        }
    }
}

#[test]
fn aggregations_over_one_read_run_in_the_same_shards_or_in_none() {
    let fleet = kubernetes();
    let joined = "cpu_total * on (pod) group_left max by (pod) (owner)";
    for (text, reads) in [
        ("sum(cpu_total) / count(cpu_total)", 1),
        ("topk(2, cpu_total) / scalar(count(cpu_total > 5)) + scalar(sum(owner) * min(owner))", 2),
        ("sum(rate(owner[5m])) / count(rate(owner[5m])) - sum(rate(owner[5m]))", 1),
        (&format!("sum({joined}) / count({joined})"), 2),
        ("quantile(0.5, cpu_total) / avg(cpu_total)", 0),
        ("sum(cpu_total / on () group_left max(cpu_total))", 0),
        ("sum(rate(cpu_total{pod=\"p1\"}[5m])) / sum(rate(cpu_total[20m]))", 1),
        ("sum(cpu_total{pod=\"p1\"}) / sum(cpu_total{pod!=\"p1\"})", 2),
        ("rate(cpu_total{namespace=\"n1\"}[5m]) / scalar(sum(rate(cpu_total[5m])))", 1),
        ("quantile(0.5, cpu_total{namespace=\"n1\"}) / avg(cpu_total)", 1),
        ("sum(cpu_total and on (pod) cpu_total{container=\"c1\"})", 0),
    ] {
        for query in [instant(text), range(text)] {
            let run = check(&fleet, &query);
            assert_eq!((run.tasks.len(), run.result.is_ok()), (16 * reads, true), "{text}");
        }
    }
}

#[test]
fn small_query_is_neither_split_nor_sharded() {
    let fleet = kubernetes().with_shards(0).with_split_interval(10 * MINUTE);
    assert_eq!(fleet.run(&range("sum(cpu_total)")).tasks, []);
}

#[test]
fn sums_keep_their_compensation_terms() {
    let mut all: Vec<String> = (0..30).map(|i| format!("m{{i=\"{i}\"}} 1")).collect();
    all.extend(["m{i=\"a\"} 1e17".to_owned(), "m{i=\"b\"} -1e17".to_owned()]);
    for (text, expected) in [("sum(m)", 30.0), ("avg(m)", 30.0 / 32.0)] {
        let run = fleet(&all).with_shards(4).run(&Query::instant(text, 0));
        let QueryValue::Vector(samples) = run.result.unwrap().value else { panic!("{text}") };
        assert_eq!((&samples[0].value, run.tasks.len()), (&Value::Float(expected), 4), "{text}");
        assert_eq!(run.read_by_coordinator, [""; 0], "{text}");
    }
}

#[test]
fn extremes_keep_the_sign_of_the_first_zero() {
    for (first, others) in [("0", "-0"), ("-0", "0")] {
        let value = |i| if i == 0 { first } else { others };
        let all: Vec<String> = (0..10).map(|i| format!("m{{i=\"{i}\"}} {}", value(i))).collect();
        for text in ["1 / min(m)", "1 / max(m)", "1 / topk(1, m)", "1 / sum(m)"] {
            check(&fleet(&all), &Query::instant(text, 0));
        }
    }
}

#[test]
fn topk_of_many_ascending_values_keeps_its_result_and_group_order() {
    // The first group has the first series, but its largest values are in the last series.
    let group = |i: usize| if i == 0 || i >= 150 { "b" } else { "a" };
    let all = (0..300).map(|i| format!("m{{i=\"{i:03}\", j=\"{}\"}} {i}+1x60", group(i)));
    let fleet = fleet(&all.collect::<Vec<_>>());
    for shards in [1, 2, 16] {
        check(&fleet.with_shards(shards), &instant("topk by (j) (3, m)"));
    }
}

#[test]
fn equal_label_sets_in_different_shards_fail_or_merge() {
    let all =
        ["a{i=\"1\"} 0+1x9", "b{i=\"1\"} 0+2x9", "c{i=\"1\"} _x30 0+3x9", "one{j=\"1\"} 1x60"];
    let fleet = fleet(&all.map(str::to_owned)).with_shards(256);
    let mut ranges =
        series(&all).iter().map(|s| HashRange::of(s.labels.hash64(), 8)).collect::<Vec<_>>();
    ranges.sort();
    ranges.dedup();
    assert_eq!(ranges.len(), all.len(), "each series must have its own shard");
    for (text, is_ok) in [
        ("sum(rate({__name__=~\"a|b\"}[5m]))", false),
        ("count(abs({__name__=~\"a|b\"}) > 100)", false),
        ("sum(label_replace({__name__=~\"a|b\"}, \"__name__\", \"x\", \"\", \"\"))", false),
        ("sum({__name__=~\"a|b\"} * on () group_left (j) one)", false),
        ("sum(one * on () group_left () {__name__=~\"a|b\"})", false),
        ("topk(1, rate({__name__=~\"a|c\"}[5m]))", true),
    ] {
        assert_eq!(check(&fleet, &range(text)).result.is_ok(), is_ok, "{text}");
    }
}

#[test]
fn duplicate_series_are_reported_if_the_query_fits_only_in_shards() {
    let all = (0..400).map(|i| format!("m{}{{i=\"{}\"}} 0+1x60", i % 2, i / 2));
    let mut fleet = fleet(&all.collect::<Vec<_>>()).with_shards(64);
    fleet.memory_limit = 100_000;
    let query = instant("sum(rate({__name__=~\"m.\"}[30m]))");
    let message = |fleet: &Fleet| fleet.run(&query).result.unwrap_err().message;
    assert!(message(&fleet.with_shards(0)).contains("memory limit"));
    assert_eq!(message(&fleet), "vector cannot contain metrics with the same labelset");
}

#[test]
fn query_that_fits_unsharded_succeeds_if_its_shards_need_more_memory() {
    // Each shard has almost all groups, so the merged state and a shard's state are equally large.
    let all = (0..400).map(|i| format!("m{{group=\"{}\", i=\"{i}\"}} {i}", i % 50));
    let mut fleet = fleet(&all.collect::<Vec<_>>()).with_shards(2);
    let query = Query::range("sum by (group) (m)", 0, 4 * MINUTE, 1000);
    // The margin covers the batches in flight, whose number varies between runs.
    let limit = fleet.with_shards(0).run(&query).peak_memory * 5 / 4;
    assert!(fleet.run(&query).peak_memory > limit);
    fleet.memory_limit = limit;
    assert!(check(&fleet, &query).result.is_ok());
}

#[test]
fn overlapping_selectors_are_read_separately_if_they_fit_only_in_shards() {
    let all = (0..400).map(|i| format!("m{{i=\"{i}\"}} 0+1x60"));
    let mut fleet = fleet(&all.collect::<Vec<_>>()).with_shards(64);
    let query = instant("sum(rate(m[30m]) and on (i) m{i=\"1\"})");
    let expected = fleet.run(&query).result.unwrap().value;
    fleet.memory_limit = 100_000;
    assert_eq!(
        fleet.with_shards(0).run(&query).result.unwrap_err().kind,
        ErrorKind::ExecutionLimit
    );
    let run = fleet.run(&query);
    assert_eq!((run.result.unwrap().value, run.tasks.len()), (expected, 64));
}

#[test]
fn range_query_is_split_only_if_its_steps_are_independent() {
    let fleet = kubernetes().with_shards(6).with_split_interval(10 * MINUTE);
    for (text, fragments) in [
        ("quantile(0.5, cpu_total) / on () group_left () count(owner)", 6),
        ("scalar(owner{pod=\"p1\"}) + time()", 6),
        ("sort(native)", 6),
        ("cpu_total - cpu_total @ start()", 0),
        ("cpu_total * range() + step()", 0),
        ("rate(cpu_total[step() * 5])", 0),
        ("quantile(time() / 600, cpu_total)", 0),
        ("rate(cpu_total[7d])", 0),
    ] {
        assert_eq!(check(&fleet, &range(text)).tasks, vec![HashRange::ALL; fragments], "{text}");
    }
    let run = check(&fleet.with_shards(8), &range("sum(cpu_total)"));
    assert_eq!((run.tasks.len(), run.read_by_coordinator.len()), (6 * 8, 0));
}

#[test]
fn rates_over_disjoint_ranges_do_not_read_the_previous_day() {
    let fleet = kubernetes().with_shards(3).with_split_interval(20 * MINUTE);
    for (text, start_minute) in [
        ("sum(rate(cpu_total[4m]))", 21),
        ("histogram_count(increase(native[5m]))", 20),
        ("rate(cpu_total[6m])", 14),
        ("sum_over_time(native[4m])", 16),
    ] {
        let run = check(&fleet, &Query::range(text, 5 * MINUTE, 60 * MINUTE, 5 * MINUTE));
        assert_eq!(run.selected[1], TimeRange::new(start_minute * MINUTE, 40 * MINUTE), "{text}");
    }
}

#[test]
fn rollups_are_split_by_week_and_raw_samples_by_day() {
    // A week has 14 minutes, and the query has the days from minute 4 to minute 60.
    let mut fleet = kubernetes().with_shards(64).with_split_interval(2 * MINUTE);
    for (end_minute, fragments) in [(0, 28), (28, 2 + 16), (50, 4 + 5), (60, 5)] {
        fleet.rolled_up = Some(TimeRange::new(0, end_minute * MINUTE));
        let run = check(&fleet, &range("rate(cpu_total[5m])"));
        assert_eq!(run.tasks.len(), fragments, "rollups up to minute {end_minute}");
    }
}

#[test]
fn split_query_counts_corrected_buckets_over_all_steps() {
    let all = ["b{le=\"1\"} 5x60", "b{le=\"2\"} 4x60", "b{le=\"+Inf\"} 6x60"].map(str::to_owned);
    let fleet = fleet(&all).with_shards(4).with_split_interval(10 * MINUTE);
    let run = check(&fleet, &range("histogram_quantile(0.5, sum by (le) (b))"));
    assert!(run.result.unwrap().infos("")[0].contains("monotonicity"));
    assert_eq!(run.read_by_coordinator, [""; 0]);
}

#[test]
fn read_limits_apply_to_the_total_of_all_shards() {
    let query = range("sum(rate(cpu_total[5m]))");
    for (shards, interval) in [(16, DAY), (3, 10 * MINUTE), (16, 10 * MINUTE)] {
        let fleet = kubernetes().with_shards(shards).with_split_interval(interval);
        let stats = check(&fleet, &query).result.unwrap().stats;
        let error = |series, samples| {
            let query = Query { limits: ReadLimits { series, samples }, ..query.clone() };
            fleet.run(&query).result.err().map(|e| e.kind)
        };
        assert_eq!(error(stats.series, stats.samples_read), None);
        assert_eq!(error(stats.series - 1, 0), Some(ErrorKind::CostLimit));
        assert_eq!(error(0, stats.samples_read - 1), Some(ErrorKind::CostLimit));
    }
}

#[test]
fn split_query_counts_each_step_once_against_the_sample_limit() {
    let query = range("m");
    let run = |max_samples| {
        let engine = Engine::new(EngineOptions { max_samples, ..EngineOptions::default() });
        let fleet = Fleet::new(&engine, series(&["m 1+1x60"])).with_shards(16);
        fleet.with_split_interval(10 * MINUTE).run(&query)
    };
    let steps = 56;
    assert!(run(steps).tasks.len() > 1);
    assert_eq!(run(steps).result.err(), None);
    assert!(run(steps - 1).result.is_err());
}

#[test]
fn analyze_reports_the_costs_of_all_shards() {
    fn measured(node: &PlanNode, all: &mut Vec<(&'static str, u64, u64)>) {
        let cost = node.measured.expect("analyze measures every node");
        all.push((node.operator, cost.series, cost.samples));
        node.children.iter().for_each(|child| measured(child, all));
    }
    let text = "sum by (workload) (rate(cpu_total[5m]) * on (pod) group_left (workload) owner)";
    let [whole, sharded] = [0, 16].map(|shards| {
        let run = kubernetes().with_shards(shards).run(&Query { analyze: true, ..range(text) });
        let mut all = Vec::new();
        measured(&run.result.unwrap().plan.expect("analyze returns a plan"), &mut all);
        all
    });
    assert_eq!(sharded, whole);
}

#[test]
fn shard_is_refused_by_an_engine_with_other_features() {
    let mut fleet = kubernetes();
    fleet.executor = engine(true);
    let error = fleet.run(&instant("sum(cpu_total)")).result.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unavailable);
}

#[test]
fn memory_of_a_sharded_aggregation_does_not_grow_with_its_input() {
    let hourly = |i: usize| {
        let labels = Labels::from_pairs([("__name__", "m_total"), ("i", &i.to_string())]).unwrap();
        let mut series = Series { labels, ..Series::default() };
        (0..7 * 24).for_each(|hour| series.floats.push(hour * 60 * MINUTE, hour as f64, 0));
        series
    };
    let engine = Engine::new(EngineOptions::default());
    let peak = |count: usize, shards: usize| {
        let fleet = Fleet::new(&engine, (0..count).map(hourly).collect());
        let query = Query::range("sum(rate(m_total[3h]))", 0, 7 * DAY, 60 * MINUTE);
        let run = fleet.with_shards(shards).with_split_interval(DAY).run(&query);
        assert!(run.result.is_ok());
        run.peak_memory
    };
    let (whole, sharded, larger) = (peak(500, 0), peak(500, 8), peak(2000, 32));
    assert!(sharded < whole / 20, "{sharded} bytes in shards, {whole} bytes without shards");
    assert!(larger < sharded * 3 / 2, "{larger} bytes for four times the series, {sharded} before");
}
