//! Tests that the results cache never changes a query result, even when the data changes, and that a
//! change invalidates only the steps that read it.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use varve_model::DAY_MS;
use varve_promql::parse::Options;
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::compare::compare_data;
use varve_tests::differ::data::Data;
use varve_tests::differ::query::Query;
use varve_tests::differ::round::{self, Round};
use varve_tests::differ::servers::{ServerPair, Targets, client};
use varve_tests::http::{self, Response};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;
use varve_wire::prompb::v1::TimeSeries;

use crate::BINARY;

/// The start of the data: midnight UTC, in seconds since the epoch.
const T0: i64 = 1_699_920_000;
/// One day, in minutes.
const DAY: i64 = 1440;
/// The step of all panels, in minutes.
const STEP: i64 = 10;

fn cached_steps(response: &Response) -> u64 {
    let coverage = response.headers.get("x-varve-coverage").map_or("", String::as_str);
    serde_json::from_str::<Value>(coverage).unwrap_or_default()["cached_steps"]
        .as_u64()
        .unwrap_or(0)
}

fn seconds(minute: i64) -> String {
    (T0 + 60 * minute).to_string()
}

fn config(limits: &str) -> String {
    format!(
        "server: {{admin_api: true}}\ncatalog: {{max_staleness: 0}}\n\
         ingester: {{cut_delay: 100000h}}\n\
         compactor: {{interval: 100h, merge_weeks_after: 100000h, retention_delay: 0}}\n\
         limits: {{inline: {{defaults: {{rollups_after: 1d, rollups_5m_min_samples: 0, {limits}}}}}}}"
    )
}

/// Varve and an oracle with the same samples.
struct Servers {
    varve: Varve,
    client: Client,
    /// All samples that were written and not deleted.
    stored: RefCell<Vec<TimeSeries>>,
    /// The oracle for `stored`, once it is needed. It rejects late samples, so each change replaces it.
    oracle: RefCell<Option<Oracle>>,
    dir: TempDir,
}

/// The outcome of a range query.
struct Refresh {
    /// Number of steps that did not come from the cache.
    evaluated: u64,
    /// The warnings and infos, one per line.
    annotations: String,
}

impl Servers {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("create a directory");
        let varve = Varve::new(BINARY, "varve", dir.path()).config(&config("")).started();
        let client = Client::new("anonymous", Duration::from_secs(60));
        Self { varve, client, stored: RefCell::default(), oracle: RefCell::default(), dir }
    }

    /// Returns the URL of the oracle, or `None` if it is not installed.
    fn oracle_url(&self) -> Option<String> {
        let mut current = self.oracle.borrow_mut();
        if current.is_none() {
            let dir = tempfile::tempdir_in(&self.dir).expect("create a directory").keep();
            let options = OracleOptions { head_only: true, ..OracleOptions::default() };
            let oracle = Oracle::start(&dir, &options)?;
            let response =
                send(&oracle.write_url(), "anonymous", body(self.stored.borrow().clone()));
            assert_eq!(response.status / 100, 2, "{}", response.body);
            *current = Some(oracle);
        }
        current.as_ref().map(|oracle| oracle.url().to_owned())
    }

    /// Writes one sample per minute.
    fn write(&self, labels: &[(&str, &str)], minutes: Range<i64>, value: impl Fn(i64) -> i64) {
        let samples: Vec<_> =
            minutes.map(|m| ((T0 + 60 * m + 7) * 1000, value(m) as f64)).collect();
        let series = series(labels, &samples);
        let response = send(&self.varve.write_url(), "anonymous", body(vec![series.clone()]));
        assert_eq!(response.status, 204, "{}", response.body);
        self.stored.borrow_mut().push(series);
        self.oracle.take();
    }

    /// Deletes the samples of all series in `minutes`.
    fn delete(&self, minutes: Range<i64>) {
        let (start, end) = (seconds(minutes.start), seconds(minutes.end));
        let params = [("match[]", "{id!=\"\"}"), ("start", &start), ("end", &end)];
        let response = http::post(&self.varve.url("/api/v1/admin/tsdb/delete_series"), &params);
        assert_eq!(response.status, 204, "{}", response.body);
        for series in self.stored.borrow_mut().iter_mut() {
            series.samples.retain(|one| !minutes.contains(&((one.timestamp / 1000 - T0) / 60)));
        }
        self.oracle.take();
    }

    fn write_counter(&self, name: &str, id: &str, minutes: Range<i64>) {
        self.write(&[("__name__", name), ("id", id)], minutes, |minute| minute % 500);
    }

    /// Runs a range query from the start to the end of `minutes`. Asserts that the response equals
    /// an uncached response, and also the oracle's response unless it is approximated.
    #[track_caller]
    fn refresh(&self, query: &str, minutes: Range<i64>) -> Refresh {
        let (start, end, step) = (seconds(minutes.start), seconds(minutes.end), format!("{STEP}m"));
        let params = [("query", query), ("start", &start), ("end", &end), ("step", &step)];
        let url = self.varve.url("/api/v1/query_range");
        let response = self.client.get(&url, &params);
        let uncached = self.client.get_uncached(&url, &params);
        assert_eq!(cached_steps(&uncached), 0);
        let actual = response.json();
        let oracle = self.oracle_url().filter(|_| !annotations(&actual).contains("approximated"));
        let oracle =
            oracle.map(|url| self.client.get(&format!("{url}/api/v1/query_range"), &params));
        for expected in [uncached].into_iter().chain(oracle) {
            let (context, status) = (format!("{query} in {minutes:?}"), expected.status);
            let expected = expected.json();
            assert_eq!((response.status, status), (200, 200), "{context}: {}", response.body);
            assert_eq!(annotations(&actual), annotations(&expected), "{context}");
            let comparison = compare_data(&actual["data"], &expected["data"]);
            comparison.unwrap_or_else(|error| panic!("{context}: {error}"));
        }
        let steps = ((minutes.end - minutes.start) / STEP + 1) as u64;
        Refresh { evaluated: steps - cached_steps(&response), annotations: annotations(&actual) }
    }
}

fn annotations(response: &Value) -> String {
    let lists = ["warnings", "infos"].into_iter().filter_map(|kind| response[kind].as_array());
    let mut all: Vec<_> = lists.flatten().filter_map(Value::as_str).collect();
    all.sort_unstable();
    all.join("\n")
}

#[test]
fn changes_invalidate_only_the_steps_that_read_them() {
    const PANELS: [&str; 4] = [
        "jobs_total",
        "sum(rate(jobs_total[10m]))",
        "max_over_time(sum(jobs_total offset 1h)[1h:7m])",
        "sum(jobs_total) - sum(jobs_total offset -3h)",
    ];
    const END: i64 = 4 * DAY;
    let servers = Servers::start();
    let varve = &servers.varve;
    let mut start = 0;
    // Queries each panel one step later than the previous call, and checks the number of evaluated
    // steps.
    let mut refresh = |stage: &str, expected: Range<u64>| {
        start += STEP;
        let evaluated = PANELS.map(|query| servers.refresh(query, start..END + start).evaluated);
        assert!(evaluated.iter().all(|steps| expected.contains(steps)), "{stage}: {evaluated:?}");
    };
    let all = (END / STEP + 1) as u64;
    // The step at the end is new, and the step after a change also depends on the changed samples.
    let (missed, new_step, late) = (all..all + 1, 1..2, 4..16);
    servers.write_counter("jobs_total", "a", 0..END + DAY);
    servers.write_counter("jobs_total", "ends", 0..DAY);
    refresh("nothing is shipped", missed.clone());
    varve.ship();
    refresh("first request after shipping", missed);
    refresh("shipped", new_step.clone());

    servers.write_counter("other_total", "late", 2 * DAY..2 * DAY + 30);
    refresh("late samples of another metric are in the head", new_step.clone());
    varve.ship();
    refresh("late samples of another metric are shipped", new_step.clone());

    servers.write_counter("jobs_total", "late", DAY..DAY + 30);
    refresh("late samples are in the head", late.clone());
    refresh("late samples are still in the head", late.clone());
    varve.ship();
    refresh("late samples are shipped", late.clone());
    refresh("late samples are cached", new_step.clone());

    varve.compact(&[]);
    refresh("compacted", 0..all + 1);
    refresh("rollups are cached", new_step.clone());
    servers.write_counter("jobs_total", "later", 3 * DAY..3 * DAY + 30);
    refresh("late samples for a rollup are in the head", late.clone());
    varve.ship();
    refresh("late samples for a rollup are shipped", late.clone());

    servers.delete(DAY / 2..DAY / 2 + 30);
    refresh("deleted", late);
    refresh("the deletion is cached", new_step);
}

#[test]
fn dashboard_evaluates_only_unshipped_steps_and_exports_metrics() {
    let servers = Servers::start();
    servers.write_counter("jobs", "a", 0..2 * DAY);
    servers.varve.ship();
    servers.write_counter("jobs", "a", 2 * DAY..2 * DAY + 120);
    let refresh = |start| {
        let Refresh { evaluated, annotations } =
            servers.refresh("rate(jobs[5m])", start..2 * DAY + 60 + start);
        assert!(annotations.contains("might not be a counter"), "{annotations}");
        evaluated
    };
    assert_eq!([0, 0, 10, 20].map(refresh), [295, 6, 7, 8]);
    let metric = |name| servers.varve.metric(&format!("varve_querier_results_cache_{name}_total"));
    let counters = ["hits", "misses", "evaluated_steps", "cached_steps"].map(metric);
    assert_eq!(counters, [3.0, 1.0, 316.0, 4.0 * 295.0 - 316.0]);
}

#[test]
fn overlapping_parts_of_several_tenants_are_cached() {
    let client = Client::new("anonymous|other", Duration::from_secs(60));
    let servers = Servers { client, ..Servers::start() };
    servers.write_counter("jobs_total", "a", 0..DAY);
    servers.varve.ship();
    servers.write_counter("jobs_total", "a", DAY..DAY + 120);
    let refresh = |start| {
        let (first, last) = (seconds(start), seconds(start + DAY + 60));
        let query = "sum(rate(jobs_total{id='a'}[5m])) / sum(rate(jobs_total[2h]))";
        let params = [("query", query), ("start", &first), ("end", &last), ("step", "10m")];
        let url = servers.varve.url("/api/v1/query_range");
        let response = servers.client.get(&url, &params);
        assert_eq!(response.status, 200, "{}", response.body);
        assert_eq!(response.json(), servers.client.get_uncached(&url, &params).json());
        cached_steps(&response)
    };
    // Both parts have cached steps.
    assert_eq!([0, 0, 10].map(refresh), [0, 2 * 145, 2 * 144]);
}

#[test]
fn annotations_follow_a_sliding_range() {
    const LENGTH: i64 = 3 * DAY;
    const QUANTILE: &str = "histogram_quantile(0.9, latency_bucket)";
    let servers = Servers::start();
    let write = |minutes: Range<i64>| {
        servers.write_counter("steady", "a", minutes.clone());
        for id in 1..3 {
            // The first bucket exceeds the second one early on, around midnight, and near the end.
            let is_broken = |minute: i64| {
                [100..130, 3 * DAY - 20..3 * DAY + 20, 3 * DAY + 80..3 * DAY + 110]
                    .iter()
                    .any(|broken| broken.contains(&(minute - 10 * id)))
            };
            let id = id.to_string();
            let labels = |le| [("__name__", "latency_bucket"), ("id", id.as_str()), ("le", le)];
            servers.write(&labels("1"), minutes.clone(), |m| if is_broken(m) { 11 + m } else { 5 });
            servers.write(&labels("+Inf"), minutes.clone(), |_| 10);
        }
    };
    servers.write_counter("ends", "a", 0..150);
    servers.write_counter("steady", "ends", 0..150);
    write(0..3 * DAY + 60);
    servers.varve.ship();
    write(3 * DAY + 60..4 * DAY);
    let refresh = |query: &str, start: i64| servers.refresh(query, start..start + LENGTH);
    let day_of_steps = (DAY / STEP) as u64;

    // The annotation has the position of the second call, until that call has no samples.
    let positions = "rate(steady[5m]) or rate(steady{id=\"ends\"}[5m])";
    let panels = ["rate(ends[5m])", QUANTILE, positions, "sort(steady)"];
    for query in panels {
        let first = refresh(query, 0);
        assert!(!first.annotations.is_empty(), "{query}");
        assert_eq!(refresh(query, 0).evaluated, 0, "{query} is repeated");
        // The first slides divide the result into days.
        refresh(query, STEP);
        refresh(query, 2 * STEP);
        for start in (3..22).map(|step| step * STEP) {
            let evaluated = refresh(query, start).evaluated;
            assert!(evaluated <= day_of_steps + 20, "{query} from {start}: {evaluated} steps");
        }
    }
    assert_eq!(refresh(panels[0], 220).annotations, "");
    assert!(refresh(panels[0], 100).annotations.contains("might not be a counter"));

    // These counts cannot be computed from the counts of single days.
    for query in [format!("{QUANTILE} / {QUANTILE}"), format!("max_over_time({QUANTILE}[1h:5m])")] {
        assert!(refresh(&query, 0).annotations.contains("monotonicity"), "{query}");
        assert_eq!(refresh(&query, 0).evaluated, 0, "{query} is repeated");
        for start in [10, 20, 90, 100, 200] {
            refresh(&query, start);
        }
    }
}

#[test]
fn raw_expiry_invalidates_only_the_expired_days() {
    const QUERY: &str = "quantile_over_time(0.5, jobs_total[7m])";
    let mut servers = Servers::start();
    servers.write_counter("jobs_total", "a", 0..4 * DAY);
    servers.varve.ship();
    servers.varve.compact(&[]);
    // Raw blocks are removed one day after the retention period, so the first day expires.
    let days = SystemClock.now_ms() / DAY_MS - (T0 * 1000 / DAY_MS + 1) - 1;
    servers.varve.terminate();
    servers.varve.set_config(&config(&format!("raw_retention: {days}d")));
    servers.varve.start();
    let refresh = |start| servers.refresh(QUERY, start..4 * DAY);
    assert_eq!(refresh(0).annotations, "");
    servers.varve.compact(&[]);
    let Refresh { evaluated, annotations } = refresh(0);
    assert!(annotations.contains("approximated"), "{annotations}");
    assert!(evaluated < (2 * DAY / STEP) as u64, "{evaluated} steps were evaluated");
    assert_eq!(refresh(0).evaluated, 0);
    assert!(refresh(DAY / 2).annotations.contains("approximated"));
    assert_eq!(refresh(2 * DAY).annotations, "");
}

#[test]
fn error_in_uncached_steps_is_the_error_of_the_whole_query() {
    let servers = Servers::start();
    servers.write_counter("jobs_total", "a", 0..2 * DAY);
    servers.write_counter("jobs_total", "b", DAY + 60..2 * DAY);
    servers.varve.ship();
    let query = "vector(1) * on () jobs_total";
    assert_eq!([(); 2].map(|()| servers.refresh(query, 0..DAY).evaluated), [145, 0]);
    let (start, end) = (seconds(0), seconds(2 * DAY));
    let params = [("query", query), ("start", &start), ("end", &end), ("step", "10m")];
    let url = servers.varve.url("/api/v1/query_range");
    let response = servers.client.get(&url, &params);
    assert_eq!(response.status, 422, "{}", response.body);
    assert_eq!(response.body, servers.client.get_uncached(&url, &params).body);
}

/// Random queries must match Prometheus when part of their result comes from the cache.
///
/// To fill the cache, each range query first runs over an overlapping range: from two steps before
/// its start to the middle of its range.
#[test]
fn partially_cached_random_queries_match_prometheus() {
    let seed = varve_testkit::seed().unwrap_or(19);
    let (dir, data) = (tempfile::tempdir().expect("create a directory"), Data::new(seed));
    let Some(pair) = ServerPair::start(BINARY, dir.path(), &data, false) else { return };
    for server in [pair.ours(), pair.oracle()] {
        server.write(&data.requests()).expect("write the series");
    }
    pair.ship();
    let (numbers, options, client) =
        (0..varve_testkit::cases(1500, 1500), Options::default(), client());
    let queries = numbers.clone().map(|number| Query::random(&data, seed, number, &options));
    let warm_cache = |query: &Query| {
        let (start, end) = (query.start - 2 * query.step, query.start.midpoint(query.end));
        let (path, params) = Query { start, end, ..query.clone() }.request();
        let params: Vec<(&str, &str)> = params.iter().map(|(k, v)| (*k, v.as_str())).collect();
        let run = || client.post_form(&format!("{}{path}", pair.ours().url), &params);
        run().status == 200 && cached_steps(&run()) > 0
    };
    let cached = queries.filter(|query| query.step > 0).filter(warm_cache).count();
    let targets = Targets::new(pair.ours(), pair.oracle(), || pair.start_perturbed_oracles());
    let report =
        round::run(&targets, &data, &Round { seed, numbers, options, broken: false, threads: 3 });
    let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{}\n{}", report.summary(), findings.join("\n\n"));
    assert!(cached >= 100, "only {cached} results were cached");
}
