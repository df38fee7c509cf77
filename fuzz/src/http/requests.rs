//! The seeds and keywords of the HTTP target.

use std::io::Read;

use flate2::Compression;
use flate2::read::GzEncoder;
use varve_wire::prompb::{compress, v1};

use crate::seed::{Seeds, each};

pub(crate) const KEYWORDS: &str = r#"
    GET POST PUT DELETE OPTIONS /prometheus /tenant/a /varve /../ // %2F %ff %00 U__ _D800_
    &time= &start= &end= &step= &timeout= &limit= &lookback_delta= &match[]= &stats=all &explain=1
    &analyze=1 &dedup= &max_source_resolution= 1e18 -9e15 NaN Inf 9223372036854775807 0.0001 292y
    9999-12-31T23:59:59.999+24:00 Content-Length: Content-Encoding: Accept-Encoding: Origin:
    X-Scope-OrgID: THANOS-TENANT: X-Id-Token: gzip zstd snappy ;q=0.5 ;version= ;escaping=
"#;

const GET_TARGETS: [&str; 14] = [
    "/api/v1/query?query=up&time=2024-02-29T12:00:00.5%2B01:00&timeout=1m&limit=5",
    "/api/v1/query_range?query=up&start=1.5&end=600&step=15&lookback_delta=5m",
    "/api/v1/query_exemplars?query=up&start=0&end=1",
    "/api/v1/format_query?query=sum(up)",
    "/api/v1/parse_query?query=rate(up{a=~%22b%22}[5m]@1)>1",
    "/prometheus/api/v1/series?match[]=up&start=0&dedup=false",
    "/tenant/a/api/v1/label/U__a_2e_b/values?limit=1",
    "/varve//api/v1/./metadata?metric=up&limit_per_metric=1",
    "/api/v1/cardinality/label_values?label_names[]=job&selector=up&count_method=active",
    "/api/v1/status/usage?by=job&range=1d",
    "/api/v1/status/self_metrics?metric_name_pattern=varve.*",
    "/api/v1/rules?type=alert&match[]={a=%22b%22}&group_limit=1",
    "/debug/pprof/profile?seconds=1",
    "/tenant/a/graph?g0.expr=up",
];

const HEADERS: [&str; 5] = [
    "X-Scope-OrgID: a|b\nCache-Control: no-store\nX-Grafana-User: a",
    // The user is `a` and the password is `b`.
    "Authorization: Basic YTpi\nOrigin: http://a",
    // An unsigned token with the algorithm EdDSA and no claims.
    "Authorization: Bearer eyJhbGciOiJFZERTQSJ9.e30.AAAA",
    "Accept: text/plain;version=1.0.0;escaping=dots;q=0.5,*/*;q=0.1",
    "Accept: application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;\
     encoding=delimited",
];

pub(crate) fn seeds() -> Seeds {
    let mut seeds = each(GET_TARGETS.map(|target| format!("GET {target} HTTP/1.1\n\n")));
    seeds.extend(each(HEADERS.map(|h| format!("GET /federate?match[]=up HTTP/1.1\n{h}\n\n"))));
    let mut post = |path: &str, kind: &str, encoding: &str, body: &[u8]| {
        let headers = format!("Content-Type: {kind}\nContent-Encoding: {encoding}");
        seeds.push([format!("POST {path} HTTP/1.1\n{headers}\n\n").as_bytes(), body].concat());
    };
    let (form, protobuf) = ("application/x-www-form-urlencoded", "application/x-protobuf");
    post("/api/v1/query", form, "gzip", &gzip(b"query=up"));
    post("/api/v1/admin/tsdb/delete_series", form, "", b"match[]=up&end=5");
    let part = b"--b\r\nContent-Disposition: form-data; name=\"query\"\r\n\r\nup\r\n--b--\r\n";
    post("/api/v1/query", "multipart/form-data; boundary=b", "", part);
    let write = compress(&v1::WriteRequest::default());
    post("/api/v1/write", &format!("{protobuf};proto=prometheus.WriteRequest"), "snappy", &write);
    let read = v1::ReadRequest { queries: vec![v1::Query::default()], ..Default::default() };
    post("/api/v1/read", protobuf, "snappy", &compress(&read));
    post("/v1/metrics", "application/json", "gzip", &gzip(b"{}"));
    let zstd = zstd::encode_all(&b"\n\0"[..], 1).expect("failed to compress the seed");
    post("/v1/metrics", protobuf, "zstd", &zstd);
    post("/api/v1/write", protobuf, "zstd", &zstd);
    let export = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
    post(export, "application/grpc", "", b"\0\0\0\0\x02\n\0");
    post("/metrics/job/a", "text/plain", "gzip", &gzip(b"a 1\n"));
    post("/config/v1/rules/a", "application/yaml", "", b"name: a");
    seeds
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let (mut encoder, mut out) = (GzEncoder::new(bytes, Compression::none()), Vec::new());
    encoder.read_to_end(&mut out).expect("failed to compress the seed");
    out
}
