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
/// Approximate memory size of a decoded JSON object, in bytes.
const JSON_OBJECT_BYTES: usize = 128;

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
            size(Kind::Request, body, MAX_DEPTH).map_err(|e| DecodeError(e.to_string()))
        }
        Encoding::Json => {
            let objects = body.iter().filter(|byte| **byte == b'{').count();
            let marked_copy = if may_contain_null(body) { body.len() } else { 0 };
            Ok(body.len() + marked_copy + objects * JSON_OBJECT_BYTES)
        }
    }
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
    AnyValue,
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
            (Self::KeyValue, 2) | (Self::Array, 1) => Self::AnyValue,
            (Self::AnyValue, 5) => Self::Array,
            (Self::AnyValue, 6) => Self::List,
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
            Self::AnyValue => size_of::<m::AnyValue>(),
            // These message types are stored inline in their parent and need no additional memory.
            Self::Resource
            | Self::Scope
            | Self::Numbers
            | Self::Histograms
            | Self::Exponentials
            | Self::Summaries
            | Self::Buckets
            | Self::Array
            | Self::List => 0,
        }
    }
}

/// Estimates the decoded size of a message, including its nested messages.
fn size(kind: Kind, mut bytes: &[u8], depth: usize) -> Result<usize, prost::DecodeError> {
    // Double the size, because a vector may allocate twice its length. Each encoded byte of a
    // bucket list can be a whole 8-byte count.
    let mut total = 2 * kind.own_size();
    total += bytes.len() * if matches!(kind, Kind::Buckets) { 16 } else { 1 };
    while !bytes.is_empty() {
        let (number, wire) = decode_key(&mut bytes)?;
        match kind.of_field(number) {
            Some(inner) if wire == WireType::LengthDelimited && depth > 0 => {
                let length = usize::try_from(decode_varint(&mut bytes)?).unwrap_or(usize::MAX);
                // A length beyond the end of the input is reported later by the decoder.
                let (message, _) = bytes.split_at(length.min(bytes.len()));
                total += size(inner, message, depth - 1)?;
                bytes.advance(message.len());
            }
            _ => skip_field(wire, number, &mut bytes, DecodeContext::default())?,
        }
    }
    Ok(total)
}
