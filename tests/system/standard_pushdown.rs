//! Tests the clusters that evaluate parts of a query as standard PromQL: Prometheus, a Thanos querier,
//! and Varve with another engine. Their metrics show whether a query has read their samples instead.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use varve_testkit::dependency;
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series, write_histogram};
use varve_tests::thanos::Thanos;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::federation::{QUERIES, region, time_param};
use crate::federation_sources::fake_cluster;

/// Queries whose rewriting needs more than added labels.
const REWRITTEN: [&str; 7] = [
    "timestamp((up offset 7s))",
    "sum by (original_region) (moved)",
    "rate(temperature[1m]) +\n increase(temperature[2m])",
    "max_over_time(rate(temperature[3m:])[5m:])",
    "requests_total / on (region, instance) group_left (job) temperature",
    "temperature > bool ignoring (code) group_right requests_total",
    "count by (site, prometheus_replica) (up{site!=\"paris\", prometheus_replica=\"\"})",
];

const PROMETHEUS_READS: &str =
    "prometheus_http_requests_total{code=\"200\",handler=\"/api/v1/read\"}";
const THANOS_READS: &str = "grpc_server_started_total{grpc_method=\"Series\"";
const VARVE_READS: &str = "varve_querier_queries_total{call=\"read\"";

/// A Varve cluster `eu` that federates a cluster `us`, and an oracle with the series of both.
struct Setup {
    global: Varve,
    oracle: Oracle,
    remote_url: String,
    /// The prefix of the remote metrics that count reads of samples.
    reads_metric: &'static str,
}

/// Writes the series of a region with `extra` labels. A stored `region` label is then renamed.
fn write_region(url: &str, index: usize, extra: &[(&str, &str)]) {
    let all = region(index).into_iter().map(|(labels, samples)| {
        let mut labels: BTreeMap<_, _> = labels.iter().map(|(n, v)| (*n, v.as_str())).collect();
        for (name, value) in extra {
            let stored = labels.insert(name, value);
            labels.extend(stored.map(|stored| ("original_region", stored)));
        }
        series(&Vec::from_iter(labels), &samples)
    });
    let response = send(url, "anonymous", body(all.collect()));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

/// Writes one sample for each pair of a time, in seconds after the first sample, and a value.
fn write_series(url: &str, labels: &[(&str, &str)], samples: &[(i64, f64)]) {
    let samples: Vec<_> = samples.iter().map(|(time, value)| (time_ms(*time), *value)).collect();
    let response = send(url, "anonymous", body(vec![series(labels, &samples)]));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

fn time_ms(seconds: i64) -> i64 {
    time_param(seconds).parse::<i64>().expect("parse the time") * 1000
}

impl Setup {
    /// Starts the global cluster and the oracle. `cluster` has the kind and the URL of `us`, whose
    /// series appear with the `external` labels. `remote` has its HTTP URL and its metric of reads.
    fn start(
        dir: &Path,
        (kind, url): (&str, &str),
        external: &[(&str, &str)],
        (remote_url, reads_metric): (String, &'static str),
    ) -> Option<Self> {
        let oracle = Oracle::start(dir, &OracleOptions::default())?;
        let config = format!(
            "federation: {{label: region, label_value: eu, strategy: strict, clusters: \
             [{{label_value: us, kind: {kind}, url: '{url}'}}]}}\n"
        );
        let global = Varve::new(BINARY, "eu", dir).config(&config).started();
        write_region(&global.write_url(), 1, &[]);
        write_region(&oracle.write_url(), 1, &[("region", "eu")]);
        write_region(&oracle.write_url(), 2, &[external, &[("region", "us")]].concat());
        Some(Self { global, oracle, remote_url, reads_metric })
    }

    fn with_prometheus(dir: &Path, url: String, external: &[(&str, &str)]) -> Option<Self> {
        write_region(&format!("{url}/api/v1/write"), 2, &[]);
        Self::start(dir, ("prometheus", &url), external, (url.clone(), PROMETHEUS_READS))
    }

    fn reads(&self) -> f64 {
        let metrics = http::get(&format!("{}/metrics", self.remote_url), &[]).body;
        let lines = metrics.lines().filter(|line| line.starts_with(self.reads_metric));
        lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum()
    }

    /// Asserts that instant and range queries match the oracle. Returns the queries that have read
    /// samples of the remote cluster.
    fn compare<'a>(&self, queries: &[&'a str]) -> Vec<&'a str> {
        let (start, end, mut samples) = (time_param(300), time_param(1200), 0);
        let mut reads_samples = |query: &&str| {
            let before = self.reads();
            let instant = [("query", *query), ("time", &end)];
            let range = [("query", *query), ("start", &start), ("end", &end), ("step", "45")];
            for (path, params) in [("/api/v1/query", &instant[..]), ("/api/v1/query_range", &range)]
            {
                let data = query_and_compare(&self.global.url(""), self.oracle.url(), path, params);
                samples += count_samples(&data.unwrap_or_else(|e| panic!("{path} {query}: {e}")));
            }
            self.reads() > before
        };
        let from_samples = queries.iter().copied().filter(|query| reads_samples(query)).collect();
        assert!(samples >= queries.len(), "only {samples} samples were compared");
        from_samples
    }

    /// Asserts that all typical queries match the oracle, and that only the queries with one of the
    /// `excluded` substrings read samples.
    fn assert_pushed_down_except(&self, excluded: &[&str]) {
        let mut from_samples = self.compare(&[&QUERIES[..], &REWRITTEN].concat());
        assert!(!from_samples.is_empty(), "{} does not count reads", self.reads_metric);
        let excluded = [excluded, &["absent", "original_region=", "original_region!="]].concat();
        from_samples.retain(|query| !excluded.iter().any(|text| query.contains(text)));
        assert_eq!(from_samples, [""; 0]);
    }

    /// Asserts that the copies of a series from an HA pair are counted once.
    fn assert_replicas_are_merged(&self, write_url: &str, external: (&str, &str)) {
        for replica in ["a", "b"] {
            let labels = [("__name__", "paired"), ("__replica__", replica)];
            write_series(write_url, &labels, &[(1190, 1.0)]);
        }
        let labels = [("__name__", "paired"), ("region", "us"), external];
        write_series(&self.oracle.write_url(), &labels, &[(1190, 1.0)]);
        assert_eq!(self.compare(&["count(paired)"]), ["count(paired)"]);
    }
}

#[test]
fn warning_of_prometheus_makes_the_result_incomplete_unless_it_is_an_annotation() {
    let dir = tempfile::tempdir().expect("create a directory");
    // Only the selectors with the required matcher read the store, which is down.
    let store = fake_cluster(|_| (500, "", "the store is down".to_owned()));
    let config = format!(
        "remote_read: [{{url: '{store}', read_recent: true, required_matchers: {{job: old}}}}]"
    );
    let Some(remote) = Prometheus::start("us", dir.path(), &config, "") else { return };
    write_series(&remote.write_url(), &[("__name__", "orders"), ("job", "old")], &[(0, 1.0)]);
    let cluster = format!("{{label_value: us, kind: prometheus, url: '{}'}}", remote.url(""));
    let config = format!("federation: {{label: region, label_value: eu, clusters: [{cluster}]}}");
    let global = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    let query = |text: &str, partial: &str| {
        let params = [("query", text), ("time", &time_param(0)), ("partial_response", partial)];
        http::get(&global.url("/api/v1/query"), &params)
    };
    // Prometheus evaluates the first query, and sends its samples for the second.
    for text in ["sum(orders{job='old'})", "orders{job='old'}[1m]"] {
        let (strict, partial) = (query(text, ""), query(text, "true"));
        assert!(strict.status == 422 && strict.body.contains("store is down"), "{}", strict.body);
        assert_eq!(partial.coverage()["incomplete_clusters"], true, "{}", partial.body);
        assert_eq!(partial.json()["data"]["result"].as_array().map(Vec::len), Some(1));
    }
    let annotated = query("quantile_over_time(2, orders[1m])", "");
    assert!(annotated.body.contains("PromQL warning"), "{}", annotated.body);
    assert_eq!(annotated.coverage()["complete"], true);
}

#[test]
fn prometheus_evaluates_parts_with_its_external_labels() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "global: {external_labels: {site: berlin, prometheus_replica: a}}";
    let Some(remote) = Prometheus::start("us", dir.path(), config, "") else { return };
    let site = ("site", "berlin");
    let Some(setup) = Setup::with_prometheus(dir.path(), remote.url(""), &[site]) else { return };
    setup.assert_pushed_down_except(&[]);
    setup.assert_replicas_are_merged(&remote.write_url(), site);

    // A series may store an external label, and JSON cannot carry a native histogram.
    let (ours, theirs) = (remote.write_url(), setup.oracle.write_url());
    write_series(&ours, &[("__name__", "guest"), ("site", "paris")], &[(1190, 1.0)]);
    let labels = [("__name__", "guest"), ("region", "us"), ("site", "paris")];
    write_series(&theirs, &labels, &[(1190, 1.0)]);
    for url in [&ours, &theirs] {
        write_histogram(url, "native", time_ms(1190), [1.0, 2.0], 3.0);
    }
    let queries = ["guest{site=\"paris\"}", "sum(native)"];
    assert_eq!(setup.compare(&queries), queries);

    // Only `us` has duplicates on the right side, and only `eu` has series on the left side.
    write_series(&setup.global.write_url(), &[("__name__", "left")], &[(1190, 1.0)]);
    let join = "left * on (region) (up unless on (region) left)";
    let params = [("query", join), ("time", &time_param(1200))];
    let response = http::get(&setup.global.url("/api/v1/query"), &params);
    assert!(response.body.contains("found duplicate series"), "{}", response.body);

    // The limit applies to the sum of both clusters, which have two series each.
    for (limit, status) in [("4", 200), ("3", 422)] {
        let params = [("query", "sum(up)"), ("time", &time_param(1200)), ("max_series", limit)];
        let (before, response) =
            (setup.reads(), http::get(&setup.global.url("/api/v1/query"), &params));
        assert_eq!(response.status, status, "{}", response.body);
        assert!(status != 200 || setup.reads() == before, "a limit prevents the pushdown");
    }
}

#[test]
fn prometheus_with_other_semantics_only_sends_samples() {
    for feature in [
        "promql-delayed-name-removal",
        "type-and-unit-labels",
        "promql-native-histograms-as-classic",
    ] {
        let dir = tempfile::tempdir().expect("create a directory");
        let Some(remote) = Prometheus::start("us", dir.path(), "", feature) else { return };
        let Some(setup) = Setup::with_prometheus(dir.path(), remote.url(""), &[]) else { return };
        assert_eq!(setup.compare(&["sum(up)"]), ["sum(up)"], "{feature}");
    }
}

#[test]
fn prometheus_2_only_sends_samples() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(prometheus) = dependency::PROMETHEUS_2.require() else { return };
    let (config, address) = (dir.path().join("us.yml"), format!("127.0.0.1:{}", free_port()));
    std::fs::write(&config, "").expect("write the configuration");
    let mut command = prometheus.command();
    command
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", dir.path().join("us").display()))
        .args(["--web.enable-remote-write-receiver", "--web.listen-address", &address]);
    let remote = Process::start("us", dir.path(), &mut command);
    wait_for("Prometheus is ready", Duration::from_secs(60), || {
        remote.output().contains("ready to receive web requests").then_some(())
    });
    let url = format!("http://{address}");
    let Some(setup) = Setup::with_prometheus(dir.path(), url, &[]) else { return };
    // Prometheus 2 would also count the sample at the start of each range.
    let queries = ["sum(count_over_time(up[1m]))"];
    assert_eq!(setup.compare(&queries), queries);
}

#[test]
fn varve_with_another_engine_evaluates_standard_queries() {
    let dir = tempfile::tempdir().expect("create a directory");
    let features = "querier: {features: [promql-experimental-functions]}\n";
    let remote = Varve::new(BINARY, "us", dir.path()).config(features).started();
    write_region(&remote.write_url(), 2, &[]);
    let url = remote.url("");
    let setup = Setup::start(dir.path(), ("varve", &url), &[], (url.clone(), VARVE_READS));
    setup.iter().for_each(|setup| setup.assert_pushed_down_except(&[]));
}

#[test]
fn thanos_querier_evaluates_parts_without_counter_functions() {
    let dir = tempfile::tempdir().expect("create a directory");
    let (dir, site) = (dir.path(), ("site", "berlin"));
    let config = "global: {external_labels: {site: berlin}}";
    let Some(prometheus) = Prometheus::start("us", dir, config, "") else { return };
    write_region(&prometheus.write_url(), 2, &[]);
    let flags = [
        format!("--prometheus.url={}", prometheus.url("")),
        format!("--tsdb.path={}", dir.display()),
    ];
    let flags = flags.each_ref().map(String::as_str);
    let Some(sidecar) = Thanos::start("sidecar", dir, "sidecar", &flags) else { return };
    let endpoint = format!("--endpoint={}", sidecar.address());
    let Some(querier) = Thanos::start("querier", dir, "query", &[&endpoint]) else { return };
    wait_for("the querier has found the sidecar", Duration::from_secs(60), || {
        let stores = http::get(&format!("{}/api/v1/stores", querier.url()), &[]);
        stores.body.contains("berlin").then_some(())
    });
    let url = format!("http://{}", querier.address());
    let setup = Setup::start(dir, ("thanos", &url), &[site], (querier.url(), THANOS_READS));
    let Some(setup) = setup else { return };
    setup.assert_pushed_down_except(&["rate(", "increase(", "quantile_over_time("]);
    setup.assert_replicas_are_merged(&prometheus.write_url(), site);
}
