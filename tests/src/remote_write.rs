//! A minimal remote write client that sends requests of both versions, or arbitrary bodies.

use varve_model::{CUSTOM_BUCKETS_SCHEMA, Counts, Histogram, Labels, ResetHint, Series, Span};
use varve_wire::prompb::RequestV2;
use varve_wire::prompb::v1::{Label, Sample, TimeSeries, WriteRequest};

use crate::http::{self, Response};

/// The content type of a remote write 2.0 request.
pub const V2: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";

/// Builds a series from labels and float samples, given as `(timestamp in milliseconds, value)`.
pub fn series(labels: &[(&str, &str)], samples: &[(i64, f64)]) -> TimeSeries {
    let mut labels: Vec<Label> = labels
        .iter()
        .map(|(n, v)| Label { name: (*n).to_owned(), value: (*v).to_owned() })
        .collect();
    labels.sort_by(|a, b| a.name.cmp(&b.name));
    let samples =
        samples.iter().map(|(timestamp, value)| Sample { timestamp: *timestamp, value: *value });
    TimeSeries { labels, samples: samples.collect(), ..TimeSeries::default() }
}

/// Encodes series as the Snappy-compressed body of a remote write 1.0 request.
pub fn body(timeseries: Vec<TimeSeries>) -> Vec<u8> {
    let request = WriteRequest { timeseries, ..WriteRequest::default() };
    compress(&prost::Message::encode_to_vec(&request))
}

/// Compresses `bytes` in the Snappy block format.
pub fn compress(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).expect("compress")
}

/// Sends `body` as a remote write 1.0 request.
pub fn send(url: &str, tenant: &str, body: Vec<u8>) -> Response {
    send_as(url, tenant, "application/x-protobuf", body)
}

/// Sends `body` as a remote write request with the given content type.
pub fn send_as(url: &str, tenant: &str, content_type: &str, body: Vec<u8>) -> Response {
    let request = http::client()
        .post(url)
        .header("Content-Type", content_type)
        .header("Content-Encoding", "snappy")
        .header("X-Prometheus-Remote-Write-Version", "0.1.0")
        .header("X-Scope-OrgID", tenant)
        .body(body);
    http::send(request)
}

/// Sends a remote write 2.0 request for the default tenant. Panics unless it succeeds.
pub fn write_v2(url: &str, request: RequestV2) {
    let response = send_as(url, "anonymous", V2, varve_wire::prompb::compress(&request.finish()));
    assert_eq!(response.status, 204, "{url}: {}", response.body);
}

/// Writes one float histogram with the custom bucket bounds 1 and `+Inf`.
pub fn write_histogram(url: &str, name: &str, time_ms: i64, buckets: [f64; 2], count: f64) {
    let histogram = Histogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        zero_threshold: 0.0,
        sum: 1.0,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: Vec::new(),
        custom_bounds: vec![1.0],
        counts: Counts::Float { count, zero: 0.0, positive: buckets.into(), negative: Vec::new() },
    };
    let labels = Labels::from_pairs([("__name__", name)]).expect("the labels are valid");
    let mut series = Series { labels, ..Series::default() };
    series.histograms.push(time_ms, histogram.into(), 0);
    let mut request = RequestV2::new();
    request.push(&series, &[], None);
    write_v2(url, request);
}
