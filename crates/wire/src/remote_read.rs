//! Remote read request decoding and response encoding.
//!
//! Requests are decoded by hand to bound memory: the generated decoder would expand 32 MiB of
//! two-byte queries to a gigabyte. Responses use the generated messages. [`Samples`] encodes
//! `SAMPLES` responses, and [`put_frame`] frames each message of a `STREAMED_XOR_CHUNKS` response.

use prost::Message;
use varve_model::{MatchOp, Matcher, MatcherError, RequestMemory, ResetHint, Series, TimeRange};

use crate::prompb;
use crate::prompb::v1::read_request::ResponseType;
use crate::remote_write::{DecodeError, Fields};
use varve_model::varint::put_varint;

/// The maximum number of queries in a request. Known clients send only one.
pub const MAX_QUERIES: usize = 100;
/// The maximum number of matchers across all queries of a request.
pub const MAX_MATCHERS: usize = 1000;

/// A validated remote read request.
#[derive(Clone, Debug)]
pub struct ReadRequest {
    /// The response type to use: the first supported one that the client accepts.
    pub response: ResponseType,
    /// The queries in request order.
    pub queries: Vec<ReadQuery>,
}

/// One query of a remote read request.
#[derive(Clone, Debug)]
pub struct ReadQuery {
    /// The time range to read.
    pub range: TimeRange,
    /// The matchers that select the series. A series must satisfy all of them, so an empty list
    /// selects every series.
    pub matchers: Vec<Matcher>,
}

/// An error for an invalid remote read request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The body is malformed.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The request has too many queries or matchers.
    #[error("request has more than {limit} {item}")]
    TooMany {
        /// The kind of item that exceeds its limit: "queries" or "matchers".
        item: &'static str,
        /// The maximum allowed number.
        limit: usize,
    },
    /// A matcher's name or value is not valid UTF-8.
    #[error("matcher {0} is not valid UTF-8")]
    NotUtf8(&'static str),
    /// A matcher has an unknown type.
    #[error("matcher for label {0:?} has unknown type {1}")]
    Operator(String, i32),
    /// A matcher's regular expression does not compile.
    #[error("invalid matcher for label {0:?}: {1}")]
    Matcher(String, MatcherError),
    /// None of the client's accepted response types is supported.
    #[error(
        "none of the accepted response types {0:?} is supported, use 0 (SAMPLES) or 1 (STREAMED_XOR_CHUNKS)"
    )]
    ResponseType(Vec<i32>),
}

impl ReadRequest {
    /// Decodes a decompressed request body, and charges the compiled matchers to `memory`.
    ///
    /// # Errors
    /// Fails if the body is malformed, exceeds [`MAX_QUERIES`] or [`MAX_MATCHERS`], has an invalid
    /// matcher, or accepts no supported response type. Also fails if a charge fails.
    pub fn decode(body: &[u8], memory: &RequestMemory) -> Result<Self, RequestError> {
        let (mut queries, mut matchers) = (Vec::new(), 0);
        let (mut response, mut offered) = (None, Vec::new());
        let mut fields = Fields::new(body, 0, "read request");
        while let Some(field) = fields.next()? {
            match field.number {
                1 => {
                    let (bytes, base) = field.bytes()?;
                    queries.push(read_query(bytes, base, &mut matchers, memory)?);
                    if queries.len() > MAX_QUERIES {
                        return Err(RequestError::TooMany { item: "queries", limit: MAX_QUERIES });
                    }
                }
                2 => field.varints(|v| {
                    response = response.or(ResponseType::try_from(v as i32).ok());
                    // A few values are enough for the error message.
                    if offered.len() < 8 {
                        offered.push(v as i32);
                    }
                    Ok(())
                })?,
                _ => {}
            }
        }
        let response = match response {
            Some(response) => response,
            None if offered.is_empty() => ResponseType::Samples,
            None => return Err(RequestError::ResponseType(offered)),
        };
        Ok(Self { response, queries })
    }
}

fn read_query(
    bytes: &[u8],
    base: usize,
    matchers: &mut usize,
    memory: &RequestMemory,
) -> Result<ReadQuery, RequestError> {
    let (mut start, mut end, mut decoded) = (0_i64, 0, Vec::new());
    let mut fields = Fields::new(bytes, base, "read query");
    while let Some(field) = fields.next()? {
        match field.number {
            1 => start = field.int64()?,
            2 => end = field.int64()?,
            3 => {
                *matchers += 1;
                if *matchers > MAX_MATCHERS {
                    return Err(RequestError::TooMany { item: "matchers", limit: MAX_MATCHERS });
                }
                let (bytes, base) = field.bytes()?;
                decoded.push(read_matcher(bytes, base, memory)?);
            }
            _ => {}
        }
    }
    // The request's start is inclusive, but `TimeRange` is left-open.
    Ok(ReadQuery { range: TimeRange::new(start.saturating_sub(1), end), matchers: decoded })
}

fn read_matcher(
    bytes: &[u8],
    base: usize,
    memory: &RequestMemory,
) -> Result<Matcher, RequestError> {
    let (mut op, mut name, mut value) = (0, "", "");
    let text = |bytes, item| std::str::from_utf8(bytes).map_err(|_| RequestError::NotUtf8(item));
    let mut fields = Fields::new(bytes, base, "label matcher");
    while let Some(field) = fields.next()? {
        match field.number {
            1 => op = field.int32()?,
            2 => name = text(field.bytes()?.0, "name")?,
            3 => value = text(field.bytes()?.0, "value")?,
            _ => {}
        }
    }
    let op = match op {
        0 => MatchOp::Equal,
        1 => MatchOp::NotEqual,
        2 => MatchOp::Regex,
        3 => MatchOp::NotRegex,
        other => return Err(RequestError::Operator(name.to_owned(), other)),
    };
    Matcher::within(op, name, value, memory).map_err(|e| RequestError::Matcher(name.to_owned(), e))
}

/// One series of a `QueryResult` in a `SAMPLES` response.
#[derive(Debug)]
pub struct Samples(prompb::v1::TimeSeries);

impl Samples {
    /// Builds the message for a series.
    ///
    /// Each `CounterReset` hint is changed to `Unknown`, so that the client detects resets itself.
    /// The client may merge the series with other samples, which would invalidate the hint.
    pub fn new(series: &Series) -> Self {
        let mut message = prompb::series_v1(series, &[]);
        for h in &mut message.histograms {
            if h.reset_hint == ResetHint::CounterReset as i32 {
                h.reset_hint = ResetHint::Unknown as i32;
            }
        }
        Self(message)
    }

    /// Returns an upper bound on the number of bytes that [`Samples::put`] appends.
    pub fn max_len(&self) -> usize {
        self.0.encoded_len() + MAX_HEADER
    }

    /// Appends the series to an encoded `QueryResult`.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_header(self.0.encoded_len(), out);
        // Encoding into a `Vec` cannot fail.
        let _ = self.0.encode(out);
    }
}

/// Returns an upper bound on the output size of [`compress`] for `plain` input bytes.
pub fn max_compressed_len(plain: usize) -> usize {
    snap::raw::max_compress_len(plain)
}

/// Compresses `plain` as one Snappy block.
///
/// # Errors
/// Fails if the input is 4 GiB or larger.
pub fn compress(plain: &[u8]) -> Result<Vec<u8>, snap::Error> {
    snap::raw::Encoder::new().compress_vec(plain)
}

/// The maximum size in bytes of the tag and length that precede a nested message.
pub const MAX_HEADER: usize = 11;

/// Appends an encoded `QueryResult` to an encoded `ReadResponse`.
pub fn put_result(result: &[u8], out: &mut Vec<u8>) {
    put_header(result.len(), out);
    out.extend_from_slice(result);
}

/// Appends the tag of field 1 and the length of its nested message.
fn put_header(len: usize, out: &mut Vec<u8>) {
    out.push(1 << 3 | 2);
    put_varint(out, len as u64);
}

/// Appends one frame of a streamed response: the message length, its CRC-32C and the message.
pub fn put_frame(message: &prompb::v1::ChunkedReadResponse, out: &mut Vec<u8>) {
    let bytes = message.encode_to_vec();
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(&crc32c::crc32c(&bytes).to_be_bytes());
    out.extend_from_slice(&bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use prompb::v1;

    fn matcher(r#type: i32, name: &str, value: &str) -> v1::LabelMatcher {
        v1::LabelMatcher { r#type, name: name.to_owned(), value: value.to_owned() }
    }

    fn request(accepted: &[i32], matchers: Vec<v1::LabelMatcher>) -> Vec<u8> {
        let hints = Some(v1::ReadHints { func: "rate".to_owned(), ..Default::default() });
        let query = v1::Query { start_timestamp_ms: -5, end_timestamp_ms: 9, matchers, hints };
        let accepted_response_types = accepted.to_vec();
        v1::ReadRequest { queries: vec![query], accepted_response_types }.encode_to_vec()
    }

    #[test]
    fn decode_reads_queries_and_selects_the_response_type() {
        let matchers = vec![matcher(0, "a", "b"), matcher(3, "c", "d.*")];
        let read = ReadRequest::decode(&request(&[7, 1, 0], matchers), &RequestMemory::default())
            .expect("valid");
        assert_eq!(read.response, ResponseType::StreamedXorChunks);
        assert_eq!(read.queries[0].range, TimeRange::new(-6, 9));
        assert_eq!(format!("{:?}", read.queries[0].matchers), "[a=\"b\", c!~\"d.*\"]");
        let read = ReadRequest::decode(&request(&[], Vec::new()), &RequestMemory::default())
            .expect("valid");
        assert_eq!(read.response, ResponseType::Samples);
    }

    #[test]
    fn invalid_requests_fail_with_descriptive_errors() {
        let many = (0..=MAX_MATCHERS).map(|_| matcher(0, "a", "b")).collect();
        let queries = vec![v1::Query::default(); MAX_QUERIES + 1];
        let queries = v1::ReadRequest { queries, ..Default::default() }.encode_to_vec();
        let cases = [
            (request(&[2, 9], Vec::new()), "none of the accepted response types [2, 9] is"),
            (request(&[0], vec![matcher(4, "a", "b")]), "label \"a\" has unknown type 4"),
            (request(&[0], vec![matcher(2, "a", "(")]), "label \"a\": error parsing regexp"),
            (request(&[0], many), "more than 1000 matchers"),
            (queries, "more than 100 queries"),
            (vec![0x0a, 0x05], "malformed read request at byte"),
        ];
        for (body, want) in cases {
            let got =
                ReadRequest::decode(&body, &RequestMemory::default()).expect_err(want).to_string();
            assert!(got.contains(want), "{got}");
        }
    }

    proptest! {
        #[test]
        fn decode_agrees_with_the_generated_decoder(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(ours) = ReadRequest::decode(&bytes, &RequestMemory::default())
                && let Ok(theirs) = v1::ReadRequest::decode(&*bytes)
            {
                let range = |q: &v1::Query| {
                    TimeRange::new(q.start_timestamp_ms.saturating_sub(1), q.end_timestamp_ms)
                };
                let ranges: Vec<_> = theirs.queries.iter().map(range).collect();
                prop_assert_eq!(ours.queries.iter().map(|q| q.range).collect::<Vec<_>>(), ranges);
            }
        }
    }
}
