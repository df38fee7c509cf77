//! Queries the fleet through a global endpoint during the faults.
//!
//! The endpoint is a separate Varve process that federates the fleet's cluster. Each response must
//! equal the result of the quiet site's Prometheus server, or report that the cluster is missing.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::compare::{compare_data, count_samples};
use varve_tests::differ::query::Query;
use varve_tests::http::Response;
use varve_tests::report::report;
use varve_tests::varve::Varve;

use super::environment::Environment;
use super::report::{Report, Section};
use super::schedule::{Fault, Schedule};
use super::sites::QUIET;

/// The value of the federation label `region` for the fleet's cluster.
const CLUSTER: &str = "fleet";
const QUERY_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for a response. It exceeds the endpoint's timeout for each call to the fleet.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A partial aggregation, a join that the cluster evaluates, and a quantile that needs all series.
const QUERIES: [&str; 3] = [
    "sum by (service) (rate(http_requests_total[5m]))",
    "sum by (region, node) (rate(container_cpu_usage_seconds_total[5m]) \
     * on (region, namespace, pod) group_left (node) kube_pod_info)",
    "quantile(0.9, rate(http_requests_total[5m]))",
];
/// Number of steps before the end of a range query.
const RANGE_STEPS: i64 = 20;

/// Calls `run` while a global endpoint with the given binary is queried, and adds the comparison of
/// the responses to the report.
pub(super) fn query_during(
    binary: &str,
    fleet: &mut Environment,
    schedule: &Schedule,
    run: fn(&mut Environment, &Schedule) -> Report,
) -> Report {
    let url = fleet.client_link.url();
    let cluster = json!({"label_value": CLUSTER, "url": url, "timeout": "5s"});
    let federation = json!({"label": "region", "label_value": "global", "clusters": [cluster]});
    let endpoint = Varve::new(binary, "global-endpoint", &fleet.dir)
        .config(&json!({"federation": federation}).to_string());
    let prometheus_url = fleet.prometheus_urls(QUIET).swap_remove(0);
    let origin_ms = fleet.origin_ms;
    thread::scope(|scope| {
        let (stop, stopped) = mpsc::channel();
        let queries = scope.spawn(move || {
            let endpoint = endpoint.started();
            Dashboard { schedule, origin_ms, endpoint, prometheus_url }.run_until(&stopped)
        });
        let mut outcome = run(fleet, schedule);
        drop(stop);
        *outcome.section("queries of the global endpoint") =
            queries.join().expect("join the queries");
        outcome
    })
}

/// A client of the global endpoint.
struct Dashboard<'a> {
    schedule: &'a Schedule,
    origin_ms: i64,
    endpoint: Varve,
    prometheus_url: String,
}

/// The kinds of valid responses.
enum Outcome {
    Complete { has_data: bool },
    Incomplete,
    Failed,
}

impl Dashboard<'_> {
    /// Sends one query at a time until the sender of `stopped` is dropped.
    fn run_until(&self, stopped: &Receiver<()>) -> Section {
        let client = Client::new(QUIET.tenant, RESPONSE_TIMEOUT);
        let (mut section, mut complete, mut incomplete, mut failed) = (Section::default(), 0, 0, 0);
        while stopped.recv_timeout(QUERY_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let (number, now_ms) = (section.compared, SystemClock.now_ms() - self.origin_ms);
            let (is_partial, is_range) = (number % 2 == 1, number / 2 % 2 == 1);
            let query = self.query(QUERIES[number % QUERIES.len()], is_range, now_ms);
            let (path, mut params) = query.request();
            params.push(("partial_response", is_partial.to_string()));
            let params: Vec<(&str, &str)> = params.iter().map(|(k, v)| (*k, v.as_str())).collect();
            let actual = client.get(&self.endpoint.url(path), &params);
            let expected = client.get(&format!("{}{path}", self.prometheus_url), &params);
            section.compared += 1;
            match check(&actual, &expected, is_partial) {
                Ok(Outcome::Complete { has_data }) => complete += usize::from(has_data),
                Ok(Outcome::Incomplete) => incomplete += 1,
                Ok(Outcome::Failed) => failed += 1,
                Err(error) => {
                    let time = self.schedule.scale.format(now_ms);
                    section.differences.push(format!("at {time}: {params:?}: {error:.400}"));
                }
            }
        }
        let counts = format!(
            "{complete} of {} responses were complete and had data, {incomplete} were incomplete, \
             and {failed} were errors",
            section.compared
        );
        report(format!("global endpoint: {counts}"));
        let has_outage = self.schedule.spans(Fault::Outage).next().is_some();
        if complete * 4 < section.compared || has_outage && (incomplete == 0 || failed == 0) {
            section.differences.push(format!("implausible outcomes: {counts}"));
        }
        section
    }

    /// Returns a query that ends at the latest step whose samples must have reached Varve at the
    /// scenario time `now_ms`.
    fn query(&self, expr: &str, is_range: bool, now_ms: i64) -> Query {
        let scale = self.schedule.scale;
        let step = scale.scrape_interval_ms();
        let mut end = now_ms / step * step;
        while self.schedule.deadline(end, Some(QUIET)) > now_ms {
            end -= step;
        }
        let (end, step) = (self.origin_ms + end, if is_range { step } else { 0 });
        let (text, lookback) = (scale.durations_in(expr), Some(scale.minutes(5.0)));
        Query { text, start: end - RANGE_STEPS * step, end, step, lookback }
    }
}

/// Checks that `actual` equals Prometheus' response, or names the cluster as missing or incomplete.
fn check(actual: &Response, expected: &Response, is_partial: bool) -> Result<Outcome, String> {
    let (mut body, coverage) = (actual.json(), actual.coverage());
    let name = format!("region={CLUSTER:?}");
    let names_cluster = |text: &Value| text.as_str().is_some_and(|text| text.contains(&name));
    let invalid = format!("status {}, coverage {coverage}: {}", actual.status, actual.body);
    if actual.status != 200 {
        let is_valid = (actual.status >= 500 || (actual.status == 422 && !is_partial))
            && names_cluster(&body["error"]);
        return is_valid.then_some(Outcome::Failed).ok_or(invalid);
    }
    if coverage["complete"] != true {
        let is_omitted = is_partial && coverage["missing_clusters"] == json!([CLUSTER]);
        let is_valid = coverage["complete"] == false
            && (is_omitted || coverage["incomplete_clusters"] == true)
            && names_cluster(&body["warnings"][0]);
        return is_valid.then_some(Outcome::Incomplete).ok_or(invalid);
    }
    // A cluster without its bucket returns a warning together with the complete result.
    if !body["warnings"].as_array().into_iter().flatten().all(names_cluster) {
        return Err(invalid);
    }
    for series in body["data"]["result"].as_array_mut().into_iter().flatten() {
        series["metric"].as_object_mut().and_then(|labels| labels.remove("region"));
    }
    compare_data(&body["data"], &expected.json()["data"])?;
    Ok(Outcome::Complete { has_data: count_samples(&body["data"]) > 0 })
}
