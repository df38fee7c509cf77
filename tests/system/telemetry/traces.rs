//! Tests that a request produces one connected trace, and that tracing cannot fail requests.

use varve_tests::http;
use varve_tests::process::{free_port, wait_for};
use varve_tests::varve::{Varve, status};

use super::collector::Collector;
use super::{SERIES, query, write_load};
use crate::BINARY;
use crate::cluster::Cluster;
use crate::tenants::TIMEOUT;

const CLIENT_TRACE: &str = "0123456789abcdef0123456789abcdef";
const CLIENT_SPAN: &str = "1122334455667788";
const UNSAMPLED_TRACE: &str = "fedcba9876543210fedcba9876543210";
const SHARD_RPC: &str = "varve.v1.Shards/Evaluate";

fn traceparent(trace: &str, is_sampled: bool) -> String {
    format!("00-{trace}-{CLIENT_SPAN}-0{}", u8::from(is_sampled))
}

/// Starts three nodes, each of which exports its spans over a different transport.
fn start_cluster(dir: &std::path::Path, collector: &Collector) -> Cluster {
    let config = "ingester: {cut_delay: 100000h, shipped_retention: 0}\n\
                  querier: {sharding: {forced_shards: 8}}\n\
                  limits: {inline: {defaults: {partitions: 8}}}";
    let mut cluster = Cluster::of_three(dir, config);
    let transports = [
        (&collector.http_url, "http/protobuf", "gzip"),
        (&collector.grpc_url, "grpc", "gzip"),
        (&collector.tls_url, "grpc", "none"),
    ];
    for (varve, (endpoint, protocol, compression)) in cluster.all.iter_mut().zip(transports) {
        varve.set_env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint);
        varve.set_env("OTEL_EXPORTER_OTLP_PROTOCOL", protocol);
        varve.set_env("OTEL_EXPORTER_OTLP_COMPRESSION", compression);
        varve.set_env("OTEL_EXPORTER_OTLP_CERTIFICATE", &collector.ca_file.to_string_lossy());
        varve.set_env("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=test");
        varve.set_env("OTEL_BSP_SCHEDULE_DELAY", "100");
    }
    cluster.started()
}

#[test]
fn collector_receives_connected_traces_of_a_replicated_write_and_a_sharded_query() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(mut collector) = Collector::start(dir.path()) else { return };
    let cluster = start_cluster(dir.path(), &collector);
    let varve = &cluster.all[0];

    // The first write opens the partitions. Its client does not sample it.
    let response = write_load(varve, &traceparent(UNSAMPLED_TRACE, false));
    assert_eq!(response.headers.get("x-trace-id"), None);

    // The write continues the client's trace, and reaches a leader and followers.
    let response = write_load(varve, &traceparent(CLIENT_TRACE, true));
    assert_eq!(response.headers["x-trace-id"], CLIENT_TRACE);
    let trace = collector.connected_trace(CLIENT_TRACE, |trace| {
        trace.roots()[0].name == "POST /api/v1/write"
            && trace.instances(&["commit log entry", "follower append"]).len() == 3
            && trace.instances(&["follower append"]).len() >= 2
    });
    let root = trace.roots()[0];
    assert_eq!(root.parent, CLIENT_SPAN);
    assert_eq!(root.attributes["service.name"], "varve");
    assert_eq!(root.attributes["deployment.environment.name"], "test");
    assert_eq!(root.attributes["varve.tenant"], "anonymous");
    assert_eq!(root.attributes["varve.samples"], SERIES.to_string());
    for follower in trace.named("follower append") {
        let leader = trace.parent(follower).expect("the trace is connected");
        assert_eq!(leader.name, "commit log entry");
        let key = "service.instance.id";
        assert_ne!(leader.attributes[key], follower.attributes[key]);
    }
    assert!(trace.span_count() < SERIES, "spans are not per series:\n{trace}");

    // A query without `traceparent` starts a trace.
    let traced_query = || {
        let response = query(varve, "sum(load)");
        let value = &response.json()["data"]["result"][0]["value"][1];
        assert_eq!(*value, SERIES.to_string(), "{}", response.body);
        response.headers["x-trace-id"].clone()
    };
    let shards = || cluster.all.iter().map(|varve| varve.metric("varve_query_shards_total"));
    let id = wait_for("all nodes evaluate shards of one query", TIMEOUT, || {
        let before: Vec<f64> = shards().collect();
        let id = traced_query();
        shards().zip(before).all(|(after, before)| after > before).then_some(id)
    });
    let trace = collector.connected_trace(&id, |trace| {
        trace.roots()[0].name == "GET /api/v1/query"
            && trace.named("shard").len() >= 8
            && trace.instances(&[SHARD_RPC]).len() == 2
            && trace.instances(&["read heads"]).len() == 3
    });
    assert_eq!(trace.roots()[0].parent, "");
    assert_eq!(trace.named("query")[0].attributes["varve.query"], "sum(load)");
    for call in trace.named(SHARD_RPC) {
        assert_eq!(trace.parent(call).map(|span| &*span.name), Some("shard"), "{trace}");
    }
    assert!(trace.span_count() < SERIES, "spans are not per series:\n{trace}");

    // The first query of a block reads the bucket.
    varve.ship();
    let block_reads = || -> f64 {
        cluster.all.iter().map(|varve| varve.metric("varve_store_gateway_blocks_read_total")).sum()
    };
    let id = wait_for("a query reads blocks", TIMEOUT, || {
        let id = traced_query();
        (block_reads() > 0.0).then_some(id)
    });
    collector.connected_trace(&id, |trace| {
        let mut requests = trace.named("bucket request").into_iter();
        !trace.named("read blocks").is_empty()
            && requests.any(|span| span.attributes["varve.path"].ends_with(".parquet"))
    });

    // An error names its trace, in which the query has failed.
    let response = query(varve, r#"label_replace(load, "id", "same", "id", ".*")"#);
    let id = &response.headers["x-trace-id"];
    assert_eq!(response.status, 422, "{}", response.body);
    assert!(response.body.contains(&format!(" (trace ID {id})")), "{}", response.body);
    collector.connected_trace(id, |trace| trace.named("query").iter().any(|span| span.has_failed));

    assert!(!collector.trace_ids().contains(UNSAMPLED_TRACE));
}

#[test]
fn unreachable_collector_is_reported_and_does_not_fail_requests() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let endpoint = format!("http://127.0.0.1:{}", free_port());
    let mut varve = Varve::new(BINARY, "varve", dir.path())
        .config("log: {format: json}")
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)
        .env("OTEL_TRACES_SAMPLER", "parentbased_always_off")
        .env("OTEL_BSP_SCHEDULE_DELAY", "100")
        .started();
    assert_eq!(query(&varve, "1").headers.get("x-trace-id"), None);
    write_load(&varve, &traceparent(CLIENT_TRACE, true));
    let problem = wait_for("the failed export is reported", TIMEOUT, || {
        status(&varve)?.problems.into_iter().find(|p| p.summary.contains("cannot export traces"))
    });
    assert!(problem.summary.contains(&endpoint), "{}", problem.summary);
    assert!(problem.summary.contains("Connection refused"), "{}", problem.summary);
    assert!(varve.metric("varve_telemetry_spans_total") > 0.0);
    assert_eq!(varve.metric("varve_telemetry_exported_spans_total"), 0.0);

    // The response and the log line of a failed write both have the trace ID.
    let request = http::client()
        .post(varve.write_url())
        .header("Content-Type", "application/x-protobuf")
        .header("Content-Encoding", "snappy")
        .header("traceparent", traceparent(CLIENT_TRACE, true));
    let response = http::send(request.body("not Snappy"));
    assert!(response.status == 400 && response.body.contains(CLIENT_TRACE), "{}", response.body);
    let output = varve.process().output();
    let mut lines = output.lines().flat_map(serde_json::from_str::<serde_json::Value>);
    assert!(lines.any(|line| line["trace_id"] == CLIENT_TRACE), "{output}");
    varve.terminate();
}

#[test]
fn tracing_is_disabled_by_default() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let response = write_load(&varve, &traceparent(CLIENT_TRACE, true));
    assert_eq!(response.headers.get("x-trace-id"), None);
    assert!(!query(&varve, "sum(").body.contains("trace ID"));
    assert_eq!(varve.metric("varve_telemetry_spans_total"), 0.0);
}
