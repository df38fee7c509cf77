//! Reads the bodies of requests.
//!
//! Memory is reserved before each frame is buffered, so too many concurrent large bodies are
//! rejected with 503 instead of exhausting memory.

use std::io::{self, Read};
use std::time::Duration;

use axum::body::{Body, Bytes};
use bytes::BytesMut;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body_util::BodyExt;
use varve_model::{Error, ErrorKind, RequestMemory};

use crate::response::envelope::ApiError;

/// Timeout for receiving a body. A partial body holds its memory reservation until then.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time spent draining the body of a rejected request. Some clients read the response only
/// after sending the whole body.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of bytes that are decompressed between two charges.
const CHUNK_BYTES: u64 = 64 << 10;

/// Reads a body of at most `limit` bytes. `setting` is appended to the error for a larger body.
///
/// The inner `Result` holds a timeout or a failure to charge the body to `memory`.
///
/// # Errors
/// Fails if the body exceeds `limit` or cannot be read.
pub(crate) async fn receive_body(
    headers: &HeaderMap,
    mut body: Body,
    (limit, setting): (usize, &str),
    memory: &RequestMemory,
) -> Result<Result<Bytes, Error>, ApiError> {
    let too_large = || ApiError::too_large(limit, setting);
    let length = headers.get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
    if length.is_some_and(|n| n > limit as u64) {
        return Err(too_large());
    }
    let reading = async {
        if let Err(error) = memory.check_limit(length.unwrap_or(0) as usize) {
            return Ok(Err(error));
        }
        let mut bytes = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame
                .map_err(|e| ApiError::bad_data(format!("error reading the request body: {e}")))?;
            let Ok(data) = frame.into_data() else { continue };
            if bytes.len() + data.len() > limit {
                return Err(too_large());
            }
            if let Err(error) = memory.charge(data.len()) {
                return Ok(Err(error));
            }
            bytes.extend_from_slice(&data);
        }
        Ok(Ok(bytes.freeze()))
    };
    let timed_out = || {
        let message =
            format!("timed out reading the request body after {} s", RECEIVE_TIMEOUT.as_secs());
        Error::new(ErrorKind::Timeout, message)
    };
    let read = tokio::time::timeout(RECEIVE_TIMEOUT, reading)
        .await
        .unwrap_or_else(|_| Ok(Err(timed_out())));
    if matches!(read, Ok(Err(_))) {
        drain(body, limit).await;
    }
    read
}

/// Reads the output of a decompressor and charges it to `memory`. Returns `None` if it is longer
/// than `limit` bytes.
///
/// # Errors
/// Fails if the input is corrupt or a charge fails.
pub(crate) fn read_decompressed(
    mut decompressor: impl Read,
    limit: usize,
    memory: &RequestMemory,
) -> io::Result<Option<Vec<u8>>> {
    let mut plain = Vec::new();
    while let read @ 1.. = decompressor.by_ref().take(CHUNK_BYTES).read_to_end(&mut plain)? {
        if plain.len() > limit {
            return Ok(None);
        }
        memory.charge(read).map_err(io::Error::other)?;
    }
    Ok(Some(plain))
}

/// Reads and discards up to `limit` bytes of a body.
pub(crate) async fn drain(mut body: Body, limit: usize) {
    let reading = async {
        let mut read = 0;
        while let Some(Ok(frame)) = body.frame().await {
            read += frame.data_ref().map_or(0, Bytes::len);
            if read > limit {
                break;
            }
        }
    };
    // If draining times out, the connection is closed and the sender retries.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, reading).await;
}
