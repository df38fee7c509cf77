//! OTLP message types and their decoding.

use prost::Message;
use prost::bytes::Buf;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The OTLP message types, generated from `proto/opentelemetry`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod messages {
    include!(concat!(env!("OUT_DIR"), "/opentelemetry.rs"));
    include!(concat!(env!("OUT_DIR"), "/opentelemetry.serde.rs"));
}

use messages as m;

use crate::json_nulls::{mark_points, may_contain_null};

/// Maximum message nesting depth that the size estimate descends into.
const MAX_DEPTH: usize = 32;
/// Approximate memory size of a decoded JSON object in an array, in bytes.
const JSON_ELEMENT_BYTES: usize = 200;
/// Memory size of a number in a JSON array, including the spare capacity of its vector.
const JSON_NUMBER_BYTES: usize = 16;
/// Minimum size of an allocation, in bytes.
const ALLOCATION_BYTES: usize = 16;
/// Memory per byte of an attribute value that is converted to JSON. An escape sequence has up to six
/// bytes, and the conversion holds several copies.
const ESCAPED_BYTES: usize = 16;

/// The encoding of an OTLP message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Binary protobuf (`application/x-protobuf`).
    Protobuf,
    /// JSON (`application/json`).
    Json,
}

/// The error returned for a request body that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to decode ExportMetricsServiceRequest: {0}")]
pub struct DecodeError(String);

/// Decodes an OTLP metrics request. Use [`decoded_size`] first to estimate its memory usage.
///
/// # Errors
/// Fails if `body` is not a valid `ExportMetricsServiceRequest`.
pub fn decode(body: &[u8], encoding: Encoding) -> Result<m::ExportRequest, DecodeError> {
    match encoding {
        Encoding::Protobuf => {
            m::ExportRequest::decode(body).map_err(|e| DecodeError(e.to_string()))
        }
        Encoding::Json => {
            let body = mark_points(body).map_err(DecodeError)?;
            serde_json::from_slice(&body).map_err(|e| DecodeError(e.to_string()))
        }
    }
}

/// Estimates the memory usage of a request after decoding, in bytes.
///
/// This can be far larger than the body, because a two-byte message can decode to 200 bytes.
///
/// # Errors
/// Fails if `body` is malformed protobuf.
pub fn decoded_size(body: &[u8], encoding: Encoding) -> Result<usize, DecodeError> {
    match encoding {
        Encoding::Protobuf => {
            let decoded = size(Kind::Request, body, MAX_DEPTH, 1);
            Ok(body.len() + decoded.map_err(|e| DecodeError(e.to_string()))?)
        }
        Encoding::Json => {
            let marked_copy = if may_contain_null(body) { body.len() } else { 0 };
            Ok(body.len() + marked_copy + json_overhead(body))
        }
    }
}

/// Estimates the decoded size of a JSON request in addition to its strings.
fn json_overhead(body: &[u8]) -> usize {
    let (mut total, mut previous) = (0, b':');
    for byte in body.iter().copied().filter(|byte| !byte.is_ascii_whitespace()) {
        total += match (previous, byte) {
            // An object that is the value of a field is stored inline in its parent.
            (b':', b'{') => 0,
            // A vector has capacity for at least four elements.
            (b'[', b'{') => 2 * JSON_ELEMENT_BYTES,
            (_, b'{') => JSON_ELEMENT_BYTES,
            (_, b',') => JSON_NUMBER_BYTES,
            (_, b'<' | b'>' | b'&' | b'\\') => ESCAPED_BYTES,
            _ => 0,
        };
        previous = byte;
    }
    total
}

/// The message types that the size estimate distinguishes.
#[derive(Clone, Copy)]
enum Kind {
    Request,
    ResourceMetrics,
    Resource,
    ScopeMetrics,
    Scope,
    Metric,
    Numbers,
    Histograms,
    Exponentials,
    Summaries,
    Number,
    Histogram,
    Exponential,
    Buckets,
    Summary,
    Quantile,
    Exemplar,
    KeyValue,
    /// The value of a `KeyValue`.
    AnyValue,
    /// A value in an `Array`.
    Element,
    Array,
    List,
}

impl Kind {
    /// Returns the message type of the field with the given number, or `None` if the field is not a
    /// message.
    fn of_field(self, number: u32) -> Option<Self> {
        Some(match (self, number) {
            (Self::Request, 1) => Self::ResourceMetrics,
            (Self::ResourceMetrics, 1) => Self::Resource,
            (Self::ResourceMetrics, 2) => Self::ScopeMetrics,
            (Self::ScopeMetrics, 1) => Self::Scope,
            (Self::ScopeMetrics, 2) => Self::Metric,
            (Self::Metric, 5 | 7) => Self::Numbers,
            (Self::Metric, 9) => Self::Histograms,
            (Self::Metric, 10) => Self::Exponentials,
            (Self::Metric, 11) => Self::Summaries,
            (Self::Numbers, 1) => Self::Number,
            (Self::Histograms, 1) => Self::Histogram,
            (Self::Exponentials, 1) => Self::Exponential,
            (Self::Summaries, 1) => Self::Summary,
            (Self::Exponential, 8 | 9) => Self::Buckets,
            (Self::Summary, 6) => Self::Quantile,
            (Self::Number, 5) | (Self::Histogram, 8) | (Self::Exponential, 11) => Self::Exemplar,
            (Self::Resource | Self::Exponential | Self::List, 1)
            | (Self::Scope, 3)
            | (Self::Number | Self::Summary | Self::Exemplar, 7)
            | (Self::Histogram, 9) => Self::KeyValue,
            (Self::KeyValue, 2) => Self::AnyValue,
            (Self::Array, 1) => Self::Element,
            (Self::AnyValue | Self::Element, 5) => Self::Array,
            (Self::AnyValue | Self::Element, 6) => Self::List,
            _ => return None,
        })
    }

    /// Returns the size of the decoded struct in bytes, excluding its heap allocations.
    fn own_size(self) -> usize {
        match self {
            Self::Request => size_of::<m::ExportRequest>(),
            Self::ResourceMetrics => size_of::<m::ResourceMetrics>(),
            Self::ScopeMetrics => size_of::<m::ScopeMetrics>(),
            Self::Metric => size_of::<m::Metric>(),
            Self::Number => size_of::<m::NumberDataPoint>(),
            Self::Histogram => size_of::<m::HistogramDataPoint>(),
            Self::Exponential => size_of::<m::ExponentialHistogramDataPoint>(),
            Self::Summary => size_of::<m::SummaryDataPoint>(),
            Self::Quantile => size_of::<m::summary_data_point::ValueAtQuantile>(),
            Self::Exemplar => size_of::<m::Exemplar>(),
            Self::KeyValue => size_of::<m::KeyValue>(),
            Self::Element => size_of::<m::AnyValue>(),
            // These message types are stored inline in their parent and need no additional memory.
            Self::Resource
            | Self::Scope
            | Self::Numbers
            | Self::Histograms
            | Self::Exponentials
            | Self::Summaries
            | Self::Buckets
            | Self::AnyValue
            | Self::Array
            | Self::List => 0,
        }
    }
}

/// Estimates the decoded size of a message and its nested messages, in addition to the encoded size.
/// `weight` is the memory per byte of a string.
fn size(
    kind: Kind,
    mut bytes: &[u8],
    depth: usize,
    weight: usize,
) -> Result<usize, prost::DecodeError> {
    let weight = match kind {
        Kind::Array | Kind::List => ESCAPED_BYTES,
        // Each encoded byte of a bucket list can be a whole 8-byte count, in a vector that may
        // allocate twice its length.
        Kind::Buckets => 2 * size_of::<u64>(),
        _ => weight,
    };
    let (mut total, mut previous) = (0, None);
    while !bytes.is_empty() {
        let (number, wire) = decode_key(&mut bytes)?;
        match kind.of_field(number) {
            Some(inner) if wire == WireType::LengthDelimited && depth > 0 => {
                let length = usize::try_from(decode_varint(&mut bytes)?).unwrap_or(usize::MAX);
                // A length beyond the end of the input is reported later by the decoder.
                let (message, _) = bytes.split_at(length.min(bytes.len()));
                // A vector allocates four elements at first, and then up to twice its length.
                let capacity = if previous.replace(number) == Some(number) { 2 } else { 4 };
                total += capacity * inner.own_size() + size(inner, message, depth - 1, weight)?;
                bytes.advance(message.len());
            }
            _ => {
                let before = bytes.len();
                skip_field(wire, number, &mut bytes, DecodeContext::default())?;
                total += (before - bytes.len()) * (weight - 1);
                total += if wire == WireType::LengthDelimited { ALLOCATION_BYTES } else { 0 };
            }
        }
    }
    Ok(total)
}
