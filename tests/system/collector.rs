//! Tests the OpenTelemetry Collector (tests/collector) with the configuration from the
//! documentation. The Collector sends all metrics twice: as OTLP, and by remote write to a separate
//! tenant.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::compare::count_samples;
use varve_tests::http;
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::otlp::series;

/// The path prefix of the tenant that receives the Collector's remote write requests.
const REMOTE_WRITE_TENANT: &str = "/tenant/written";
/// Labels that the Collector adds only to remote write series.
const SCOPE_LABELS: &str = ",'otel_scope_name':'lib','otel_scope_version':'1.2'";
/// Labels that the Collector adds to `target_info` only for remote write.
const SERVICE_LABELS: &str =
    ",'service_instance_id':'pod-1','service_name':'cart','service_namespace':'shop'";

struct Collector {
    process: Process,
    url: String,
}

impl Collector {
    /// Starts a Collector that exports to `varve`. Returns `None` if the Collector is not
    /// installed.
    fn start(dir: &Path, varve: &Varve) -> Option<Self> {
        let program = dependency::COLLECTOR.require()?;
        let page =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/send-data/opentelemetry.md");
        let page = std::fs::read_to_string(page).expect("read the documentation");
        let config = page.split("```yaml\n").find(|block| block.starts_with("receivers:"));
        let config = config
            .and_then(|block| block.split("```").next())
            .expect("find the documented configuration");
        let address = format!("127.0.0.1:{}", free_port());
        let config = config
            .replace("http://127.0.0.1:9009", &varve.url(""))
            .replace("127.0.0.1:4318", &address);
        let more = json!({
            "exporters": {"prometheus_remote_write": {
                "http": {"endpoint": varve.url(&format!("{REMOTE_WRITE_TENANT}/api/v1/write"))},
            }},
            "service": {
                "telemetry": {"metrics": {"level": "none"}},
                "pipelines": {"metrics": {"exporters": ["otlp_http", "prometheus_remote_write"]}},
            },
        });
        let mut command = program.command();
        for (name, text) in [("documented.yaml", config), ("more.yaml", more.to_string())] {
            std::fs::write(dir.join(name), text).expect("write configuration");
            command.arg("--config").arg(dir.join(name));
        }
        let mut process = Process::start("collector", dir, &mut command);
        wait_for("the Collector is ready", Duration::from_secs(60), || {
            process.assert_running();
            process.output().contains("Everything is ready").then_some(())
        });
        Some(Self { process, url: format!("http://{address}/v1/metrics") })
    }

    /// Sends metrics of one resource and one scope to the Collector.
    fn submit(&self, metrics: &Value) {
        let attribute = |(key, value)| json!({"key": key, "value": {"stringValue": value}});
        let resource = [
            ("service.namespace", "shop"),
            ("service.name", "cart"),
            ("service.instance.id", "pod-1"),
            ("k8s.pod.name", "x"),
        ];
        let request = json!({"resourceMetrics": [{
            "resource": {"attributes": resource.map(attribute)},
            "scopeMetrics": [{"scope": {"name": "lib", "version": "1.2"}, "metrics": metrics}],
        }]});
        let response = http::send(http::client().post(&self.url).json(&request));
        assert_eq!(response.status, 200, "{}", response.body);
        assert!(response.json()["partialSuccess"]["errorMessage"].is_null(), "{}", response.body);
    }
}

/// Returns a data point with the given fields that covers one second and ends `before_s` seconds
/// before `now_ms`.
fn data_point(now_ms: i64, before_s: i64, fields: Value) -> Value {
    let end = (now_ms - before_s * 1_000) * 1_000_000;
    let mut point = json!({
        "startTimeUnixNano": (end - 1_000_000_000).to_string(),
        "timeUnixNano": end.to_string(),
    });
    let fields = fields.as_object().cloned().into_iter().flatten();
    point.as_object_mut().expect("the point is a JSON object").extend(fields);
    point
}

#[test]
fn collector_otlp_and_remote_write_produce_the_same_series() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let Some(collector) = Collector::start(dir.path(), &varve) else { return };
    let now = SystemClock.now_ms();
    let int = |before_s: i64, value: &str| data_point(now, before_s, json!({"asInt": value}));
    let exponential = |before_s: i64| {
        let positive = json!({"offset": 0, "bucketCounts": ["1", "0", "2"]});
        data_point(
            now,
            before_s,
            json!({"count": "4", "sum": 9, "zeroCount": "1", "positive": positive}),
        )
    };
    let classic = |before_s: i64| {
        let buckets = json!(["1", "1", "1"]);
        let fields =
            json!({"count": "3", "sum": 5.5, "explicitBounds": [0.1, 1], "bucketCounts": buckets});
        data_point(now, before_s, fields)
    };
    let (delta, cumulative) = (1, 2);
    collector.submit(&json!([
        {"name": "active.conns", "gauge": {"dataPoints": [int(2, "3"), int(0, "4")]}},
        {"name": "http.requests", "sum": {"aggregationTemporality": cumulative, "isMonotonic": true,
            "dataPoints": [int(2, "5"), int(0, "7")]}},
        {"name": "jobs", "sum": {"aggregationTemporality": delta, "isMonotonic": true,
            "dataPoints": [int(2, "5"), int(1, "2"), int(0, "1")]}},
        {"name": "latency", "unit": "s", "histogram": {"aggregationTemporality": delta,
            "dataPoints": [classic(1), classic(0)]}},
        {"name": "size", "unit": "By", "exponentialHistogram": {"aggregationTemporality": delta,
            "dataPoints": [exponential(1), exponential(0)]}},
        {"name": "wait", "unit": "s", "exponentialHistogram": {"aggregationTemporality": cumulative,
            "dataPoints": [exponential(0)]}},
    ]));
    for (tenant, scope, service) in
        [("", "", ""), (REMOTE_WRITE_TENANT, SCOPE_LABELS, SERVICE_LABELS)]
    {
        let named = |name: &str, more: &str, value: &str| {
            let labels = format!("'__name__':'{name}','instance':'pod-1','job':'shop/cart'{more}");
            format!("{{{labels}}} {value}")
        };
        let scoped = |name: &str, value: &str| named(name, scope, value);
        let bucket = |le: &str, value: &str| {
            named("latency_seconds_bucket", &format!(",'le':'{le}'{scope}"), value)
        };
        let expected = [
            scoped("active_conns", "'4'"),
            scoped("http_requests_total", "'7'"),
            scoped("jobs_total", "'8'"),
            bucket("+Inf", "'6'"),
            bucket("0.1", "'2'"),
            bucket("1", "'4'"),
            scoped("latency_seconds_count", "'6'"),
            scoped("latency_seconds_sum", "'11'"),
            scoped("size_bytes", "histogram of '8'"),
            named("target_info", &format!(",'k8s_pod_name':'x'{service}"), "'1'"),
            scoped("wait_seconds", "histogram of '4'"),
        ];
        let url = varve.url(tenant);
        let found = wait_for("all series are ingested", Duration::from_secs(30), || {
            let found = series(&url, "{job=\"shop/cart\"}");
            (found.len() >= expected.len()).then_some(found)
        });
        assert_eq!(found, expected, "{tenant}");
        let all = "{job=\"shop/cart\",__name__!=\"target_info\"}[1m]";
        let all = http::get(&format!("{url}/api/v1/query"), &[("query", all)]).json();
        assert_eq!(count_samples(&all["data"]), 20, "{all}");
    }
    let output = collector.process.output();
    assert_eq!(
        output.lines().find(|line| !line.contains("\tinfo\t")),
        None,
        "the Collector logged a warning or error"
    );
}

#[test]
fn collector_loses_no_points_while_varve_is_down() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    let Some(collector) = Collector::start(dir.path(), &varve) else { return };
    let (mut sent, mut last) = (0, 0);
    let mut send_for = |seconds: u64| {
        let started_at = std::time::Instant::now();
        while started_at.elapsed() < Duration::from_secs(seconds) {
            // Give each point a unique timestamp.
            last = SystemClock.now_ms().max(last + 1);
            let point = data_point(last, 0, json!({"asInt": "1"}));
            let sum =
                json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]});
            collector.submit(&json!([{"name": "ticks", "sum": sum}]));
            sent += 1;
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    send_for(3);
    varve.kill();
    send_for(3);
    varve.start();
    send_for(3);
    for tenant in ["", REMOTE_WRITE_TENANT] {
        let expected = [format!("{{}} '{sent}'"), format!("{{}} '{sent}'")];
        wait_for("all points are ingested", Duration::from_secs(60), || {
            let query = |function: &str| {
                series(&varve.url(tenant), &format!("sum({function}(ticks_total[5m]))"))
            };
            let found = [query("count_over_time"), query("max_over_time")].concat();
            (found == expected).then_some(())
        });
    }
}
