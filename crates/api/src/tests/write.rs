//! Tests for the remote write handler.

use axum::body::Body;
use http::Request;

use varve_wire::prompb::compress;

use super::{TestResponse, fixture, send};

/// An empty write request, compressed with snappy.
const EMPTY_REQUEST: &[u8] = &[0];
const V1: &str = "application/x-protobuf";
const V2: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";

async fn write(path: &str, headers: &[(&str, &str)], body: &[u8]) -> (TestResponse, String) {
    let (router, calls) = fixture();
    let mut request = Request::post(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let got = send(&router, request.body(Body::from(body.to_vec())).unwrap()).await;
    (got, calls.last())
}

#[tokio::test]
async fn both_protocol_versions_are_accepted_on_every_path() {
    let cases = [
        ("/api/v1/write", V1, "anonymous write V1"),
        ("/api/v1/push", V2, "anonymous write V2"),
        (
            "/api/v1/receive",
            "application/x-protobuf; proto=prometheus.WriteRequest",
            "anonymous write V1",
        ),
        ("/tenant/t/api/v1/write", V2, "t write V2"),
    ];
    for (path, kind, want) in cases {
        let headers = [("content-type", kind), ("content-encoding", "snappy")];
        let (got, calls) = write(path, &headers, EMPTY_REQUEST).await;
        assert_eq!((got.status.as_u16(), got.body.as_str(), calls.as_str()), (204, "", want));
        let written = |name: &str| {
            let name = format!("x-prometheus-remote-write-{name}-written");
            got.headers.get(name).map(|v| v.to_str().unwrap().to_owned())
        };
        let counts = (written("samples"), written("histograms"), written("exemplars"));
        let want = if want.contains("V2") {
            (Some("3".to_owned()), Some("2".to_owned()), Some("1".to_owned()))
        } else {
            (None, None, None)
        };
        assert_eq!(counts, want);
    }
    let (got, calls) = write("/api/v1/write", &[], EMPTY_REQUEST).await;
    assert_eq!((got.status.as_u16(), calls.as_str()), (204, "anonymous write V1"));
}

/// The status decides whether a sender retries. Prometheus logs the response text.
#[tokio::test]
async fn write_outcome_determines_the_status_code() {
    // A remote write 1.0 sender counts all samples of a 400 response as lost.
    let cases = [
        ("late", V1, 400, "out of order\n"),
        ("late", V2, 400, "out of order\n"),
        ("late-exemplar", V1, 204, ""),
        ("late-exemplar", V2, 400, "out of order\n"),
        ("busy", V1, 503, "no leader\n"),
        ("late-busy", V2, 503, "no leader; out of order\n"),
    ];
    for (tenant, kind, status, text) in cases {
        let headers = [("content-type", kind), ("x-scope-orgid", tenant)];
        let (got, _) = write("/api/v1/write", &headers, EMPTY_REQUEST).await;
        assert_eq!((got.status.as_u16(), got.body.as_str()), (status, text), "{tenant}");
        let samples = got.headers.get("x-prometheus-remote-write-samples-written");
        assert_eq!(samples.is_some(), kind == V2);
        let retry_after = got.headers.get("retry-after").map(|after| after.to_str().unwrap());
        assert_eq!(retry_after, (status == 503).then_some("2"));
    }
}

#[tokio::test]
async fn size_and_memory_limits_apply_before_the_write() {
    let text = |bytes: usize| compress(&"a".repeat(bytes));
    let cases = [
        (vec![0; 901], 503, "out of request memory\n"),
        (text(900), 503, "out of request memory\n"),
        (vec![0; 801], 413, "request body is 801 bytes long, the limit is 800 (max_request_bytes)"),
        (
            text(5000),
            413,
            "body decompresses to 5003 bytes, the limit is 4000 (max_decompressed_bytes)",
        ),
        (vec![3, 200, 1], 400, "body is not a snappy block: "),
        (text(400), 204, ""),
    ];
    for (body, status, expected) in cases {
        let (got, calls) = write("/api/v1/write", &[("content-type", V1)], &body).await;
        assert_eq!((got.status.as_u16(), calls.is_empty()), (status, status != 204), "{expected}");
        assert!(got.body.starts_with(expected), "{expected}: {}", got.body);
        assert_eq!(got.headers.contains_key("retry-after"), status == 503);
    }
}

#[tokio::test]
async fn zstd_has_the_size_and_memory_limits_of_snappy() {
    let with_size = |bytes: usize| zstd::bulk::compress(&vec![0; bytes], 1).unwrap();
    let without_size = |bytes: usize| zstd::encode_all(&vec![0; bytes][..], 1).unwrap();
    let cases = [
        (with_size(400), 204, ""),
        (without_size(400), 204, ""),
        (with_size(900), 503, "out of request memory"),
        (without_size(900), 503, "out of request memory"),
        (vec![0; 801], 413, "(max_request_bytes)"),
        (with_size(4001), 413, "4000 bytes (max_decompressed_bytes)"),
        (EMPTY_REQUEST.to_vec(), 400, "failed to decompress request body with zstd"),
    ];
    for (body, status, text) in cases {
        for kind in [V1, V2] {
            let headers = [("content-type", kind), ("content-encoding", "zstd")];
            let (got, calls) = write("/api/v1/write", &headers, &body).await;
            assert_eq!((got.status.as_u16(), calls.is_empty()), (status, status != 204), "{text}");
            assert!(got.body.contains(text), "{text}: {}", got.body);
            assert_eq!(got.headers.contains_key("retry-after"), status == 503);
        }
    }
}

#[tokio::test]
async fn invalid_requests_do_not_reach_the_writer() {
    let long = vec![0; 1001];
    type Headers = [(&'static str, &'static str)];
    let cases: [(&Headers, &[u8], u16); 6] = [
        (&[("content-type", "application/json")], EMPTY_REQUEST, 415),
        (&[("content-type", "application/x-protobuf;proto=other")], EMPTY_REQUEST, 415),
        (&[("content-type", V1), ("content-encoding", "gzip")], EMPTY_REQUEST, 415),
        (&[("content-type", V1)], &long, 413),
        (&[("content-type", V1), ("content-length", "99999999999")], EMPTY_REQUEST, 413),
        (&[("content-type", V1), ("x-scope-orgid", "a|b")], EMPTY_REQUEST, 400),
    ];
    for (headers, body, status) in cases {
        let (got, calls) = write("/api/v1/write", headers, body).await;
        assert_eq!((got.status.as_u16(), calls.as_str()), (status, ""), "{headers:?}");
        assert!(got.body.ends_with('\n') && got.body.len() > 10, "{}", got.body);
    }
}

#[tokio::test]
async fn push_reserves_memory_for_its_body_and_its_decompressed_size() {
    let (router, _) = fixture();
    for (lines, status) in [(20, 200), (60, 503), (100, 503)] {
        let request = Request::post("/tenant/busy/metrics/job/a");
        let got =
            send(&router, request.body(Body::from("# comment\n".repeat(lines))).unwrap()).await;
        assert_eq!(got.status, status, "{lines} lines: {}", got.body);
    }
}
