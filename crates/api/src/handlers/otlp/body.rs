//! Unframes, decompresses and decodes an OTLP request body within the tenant's limits.

use std::borrow::Cow;
use std::io::Read;

use flate2::read::MultiGzDecoder;
use varve_model::{Error, ErrorKind, RequestMemory};
use varve_otlp::{Encoding, decode, decoded_size, messages::ExportRequest};
use varve_service::Admission;

use super::response::ExportError;
use crate::request::body::read_decompressed;
use crate::request::zstd_body;
use crate::response::envelope::ApiError;

/// Maximum size of a decoded message, as a multiple of `max_decompressed_bytes`.
const DECODED_FACTOR: usize = 4;

/// The encoding, compression and framing of a request body.
pub(super) struct BodyFormat<'a> {
    pub(super) encoding: Encoding,
    /// `gzip`, `zstd` or empty.
    pub(super) compression: &'a str,
    /// Whether the message has gRPC's five-byte prefix.
    pub(super) is_framed: bool,
}

/// Decodes the export request in `body`, and charges it to `memory`.
pub(super) fn read(
    body: &[u8],
    format: &BodyFormat<'_>,
    admission: &Admission,
    memory: &RequestMemory,
) -> Result<ExportRequest, ExportError> {
    let (got, limit) = (body.len(), admission.max_body);
    if got as u64 > limit {
        let message =
            format!("request body is {got} bytes long, the limit is {limit} (max_request_bytes)");
        return Err(too_large(message));
    }
    let (message, compression) = match format.is_framed {
        true => strip_frame(body, format.compression)?,
        false => (body, format.compression),
    };
    let message = match compression {
        "" | "identity" => Cow::Borrowed(message),
        "gzip" => Cow::Owned(decompress(MultiGzDecoder::new(message), admission, memory)?),
        "zstd" => Cow::Owned(zstd_body::decompress(message, admission.max_decompressed, memory)?),
        other => {
            let text = format!("content encoding {other:?} is not supported, use gzip or zstd");
            return Err(ApiError::unsupported(text).into());
        }
    };
    let size = decoded_size(&message, format.encoding).map_err(invalid)?;
    let limit = admission.max_decompressed.saturating_mul(DECODED_FACTOR);
    if size > limit {
        return Err(too_large(format!(
            "decoded request is {size} bytes, the limit is {limit} (four times max_decompressed_bytes)"
        )));
    }
    memory.charge(size)?;
    decode(&message, format.encoding).map_err(invalid)
}

/// Strips gRPC's five-byte prefix (compressed flag and length). Returns the message and its
/// compression.
fn strip_frame<'a>(
    body: &'a [u8],
    compression: &'a str,
) -> Result<(&'a [u8], &'a str), ExportError> {
    if let Some(([is_compressed, length @ ..], message)) = body.split_first_chunk::<5>()
        && u32::from_be_bytes(*length) as usize == message.len()
    {
        return Ok((message, if *is_compressed == 0 { "" } else { compression }));
    }
    Err(ApiError::bad_data("request body must be exactly one gRPC message").into())
}

fn decompress(
    from: impl Read,
    admission: &Admission,
    memory: &RequestMemory,
) -> Result<Vec<u8>, ExportError> {
    let limit = admission.max_decompressed;
    read_decompressed(from, limit, memory).map_err(decompression_error)?.ok_or_else(|| {
        too_large(format!(
            "body decompresses to more than the limit of {limit} bytes (max_decompressed_bytes)"
        ))
    })
}

fn too_large(message: String) -> ExportError {
    Error::new(ErrorKind::TooLarge, message).into()
}

fn decompression_error(e: std::io::Error) -> ExportError {
    ApiError::bad_data(format!("failed to decompress request body: {e}")).into()
}

fn invalid(e: varve_otlp::DecodeError) -> ExportError {
    ApiError::bad_data(e.to_string()).into()
}
