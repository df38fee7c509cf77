//! A minimal remote write client that sends 1.0 requests or arbitrary bodies.

use varve_wire::prompb::v1::{Label, Sample, TimeSeries, WriteRequest};

use crate::http::{self, Response};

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
