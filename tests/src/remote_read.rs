//! A remote read client. It decodes sampled and streamed responses to the same representation.

use std::collections::BTreeMap;

use prost::Message;
use varve_model::Series;
use varve_tsdb::{Chunk, DecodedChunk, Encoding};
use varve_wire::prompb::{self, v1};

/// The `SAMPLES` response type.
pub const SAMPLES: i32 = 0;
/// The `STREAMED_XOR_CHUNKS` response type.
pub const STREAMED: i32 = 1;

/// An HTTP response with a binary body.
#[derive(Debug)]
pub struct RawResponse {
    /// The HTTP status, or 0 if no complete response was received.
    pub status: u16,
    /// The value of the `Content-Type` header.
    pub content_type: String,
    /// The parsed `X-Varve-Coverage` header, or `null`.
    pub coverage: serde_json::Value,
    /// The undecoded body.
    pub body: Vec<u8>,
}

/// The samples of one series, in a form that can be compared exactly.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Samples {
    /// The bit patterns of float values, by timestamp.
    pub floats: BTreeMap<i64, u64>,
    /// Debug-formatted histogram messages, by timestamp. Reset hints other than "gauge" are
    /// cleared.
    pub histograms: BTreeMap<i64, String>,
}

/// Samples, keyed by the formatted labels of their series.
pub type SamplesBySeries = BTreeMap<String, Samples>;

/// Returns the matcher `name=~"pattern"`.
pub fn matcher(name: &str, pattern: &str) -> v1::LabelMatcher {
    let r#type = v1::label_matcher::Type::Re as i32;
    v1::LabelMatcher { r#type, name: name.to_owned(), value: pattern.to_owned() }
}

/// Encodes a request with one query over `[start, end]`, in milliseconds. `accepted` lists the
/// accepted response types.
pub fn request(
    accepted: &[i32],
    matchers: Vec<v1::LabelMatcher>,
    (start_timestamp_ms, end_timestamp_ms): (i64, i64),
) -> Vec<u8> {
    let query = v1::Query { start_timestamp_ms, end_timestamp_ms, matchers, hints: None };
    let accepted_response_types = accepted.to_vec();
    prompb::compress(&v1::ReadRequest { queries: vec![query], accepted_response_types })
}

/// Sends a POST request with a binary body, optionally with basic auth as `user`.
pub fn post(url: &str, body: Vec<u8>, user: Option<&str>) -> RawResponse {
    let mut request = crate::http::client().post(url).body(body);
    if let Some(user) = user {
        request = request.basic_auth(user, Some("secret"));
    }
    exchange(request)
}

/// Sends a request and returns the response without decoding its body.
pub fn exchange(request: reqwest::RequestBuilder) -> RawResponse {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let exchange = async {
        let response = request.send().await?;
        let status = response.status().as_u16();
        let content_type = response.headers().get("content-type");
        let content_type = content_type.and_then(|v| v.to_str().ok()).unwrap_or("").to_owned();
        let coverage = response.headers().get("x-varve-coverage");
        let coverage =
            coverage.and_then(|v| serde_json::from_slice(v.as_bytes()).ok()).unwrap_or_default();
        let body = response.bytes().await?.to_vec();
        Ok::<_, reqwest::Error>(RawResponse { status, content_type, coverage, body })
    };
    runtime.expect("build a runtime").block_on(exchange).unwrap_or_else(|e| RawResponse {
        status: 0,
        content_type: String::new(),
        coverage: serde_json::Value::Null,
        body: format!("{e:?}").into_bytes(),
    })
}

/// Decodes a sampled or streamed response. Panics if the status is not 200.
pub fn decode(response: &RawResponse) -> SamplesBySeries {
    let text = String::from_utf8_lossy(&response.body);
    assert_eq!(response.status, 200, "{text}");
    let mut result = match response.content_type.as_str() {
        "application/x-protobuf" => decode_samples(&response.body),
        "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse" => {
            decode_streamed(&frames(&response.body))
        }
        other => panic!("unexpected content type {other:?}"),
    };
    // Prometheus also returns series that have no samples in the range.
    result.retain(|_, s| *s != Samples::default());
    result
}

fn decode_samples(body: &[u8]) -> SamplesBySeries {
    let plain = snap::raw::Decoder::new().decompress_vec(body).expect("decompress the response");
    let response = v1::ReadResponse::decode(&*plain).expect("decode the ReadResponse");
    let mut result = SamplesBySeries::new();
    for series in response.results.iter().flat_map(|r| &r.timeseries) {
        let entry = result.entry(labels(&series.labels)).or_default();
        for s in &series.samples {
            entry.floats.insert(s.timestamp, s.value.to_bits());
        }
        for h in &series.histograms {
            entry.histograms.insert(h.timestamp, format_histogram(h.clone()));
        }
    }
    result
}

/// Decodes the frames of a streamed response and asserts that their checksums are correct.
pub fn frames(body: &[u8]) -> Vec<v1::ChunkedReadResponse> {
    let (mut rest, mut all) = (body, Vec::new());
    while !rest.is_empty() {
        let len = prost::decode_length_delimiter(rest).expect("decode the frame length");
        let (header, after) = rest.split_at(prost::length_delimiter_len(len) + 4);
        let (message, next) = after.split_at(len);
        let sum = crc32c::crc32c(message).to_be_bytes();
        assert_eq!(header[header.len() - 4..], sum, "wrong checksum in frame {}", all.len());
        all.push(v1::ChunkedReadResponse::decode(message).expect("decode the ChunkedReadResponse"));
        rest = next;
    }
    all
}

fn decode_streamed(frames: &[v1::ChunkedReadResponse]) -> SamplesBySeries {
    let mut result = SamplesBySeries::new();
    for frame in frames {
        let [series] = &frame.chunked_series[..] else { panic!("expected one series per frame") };
        let entry = result.entry(labels(&series.labels)).or_default();
        for c in &series.chunks {
            let encoding =
                Encoding::from_number(c.r#type).expect("a standard Prometheus chunk encoding");
            let (min_time, max_time) = (c.min_time_ms, c.max_time_ms);
            let chunk = Chunk { encoding, min_time, max_time, data: c.data.clone() };
            match chunk.decode().expect("decode the chunk") {
                DecodedChunk::Floats(f) => {
                    let bits = f.values.iter().map(|v| v.to_bits());
                    entry.floats.extend(f.times.iter().copied().zip(bits));
                }
                DecodedChunk::Histograms(h) => {
                    for (t, h) in h.times.iter().zip(&h.values) {
                        entry.histograms.insert(*t, format_histogram(prompb::histogram_v1(h, *t)));
                    }
                }
            }
        }
    }
    result
}

/// Returns the result that a remote read of `series` should decode to.
pub fn expected(series: &[Series]) -> SamplesBySeries {
    let mut result = SamplesBySeries::new();
    for one in series {
        let label = |(n, v): (&str, &str)| v1::Label { name: n.to_owned(), value: v.to_owned() };
        let labels: Vec<v1::Label> = one.labels.iter().map(label).collect();
        let entry = result.entry(self::labels(&labels)).or_default();
        let bits = one.floats.values.iter().map(|v| v.to_bits());
        entry.floats.extend(one.floats.times.iter().copied().zip(bits));
        for (t, h) in one.histograms.times.iter().zip(&one.histograms.values) {
            entry.histograms.insert(*t, format_histogram(prompb::histogram_v1(h, *t)));
        }
    }
    result
}

fn labels(labels: &[v1::Label]) -> String {
    labels.iter().map(|l| format!("{}={:?},", l.name, l.value)).collect()
}

/// Formats a histogram for comparison. Reset hints other than "gauge" are cleared, because they
/// depend on chunk boundaries.
fn format_histogram(mut h: v1::Histogram) -> String {
    if h.reset_hint != v1::histogram::ResetHint::Gauge as i32 {
        h.reset_hint = 0;
    }
    format!("{h:?}")
}
