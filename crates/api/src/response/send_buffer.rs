//! Reserves request memory for the parts of a response that have not been sent yet
//! (docs/design/isolation.md).
//!
//! hyper buffers about 400 KiB of a response, and keeps the frames after it has dropped the body.
//! Each frame therefore owns its reservation, which ends when hyper has written or dropped it.

use std::future::ready;
use std::sync::Arc;

use axum::body::{Body, Bytes, HttpBody};
use http_body_util::{BodyExt, Full};
use tokio::sync::Semaphore;
use varve_model::{Error, ErrorKind};
use varve_runtime::memory::Lease;
use varve_service::RequestPool;

use super::chunks::CHUNK_SIZE;

/// Estimated memory of a gzip or deflate compressor, in bytes.
const COMPRESSOR_BYTES: usize = 320 << 10;
/// Maximum size of an HTTP/2 response that needs no reservation, in bytes. The 200 responses of a
/// connection then use less than 1 MiB, which replaces the memory of their request heads.
const MAX_UNRESERVED_HTTP2: usize = 4 << 10;

/// The memory for the unsent chunks of one large response.
///
/// The buffer can always hold one chunk, so a response continues while the pool is exhausted.
pub(crate) struct SendBuffer {
    pool: RequestPool,
    lease: Arc<Lease>,
    /// One permit for each reserved chunk that is not in use.
    free: Arc<Semaphore>,
}

impl SendBuffer {
    /// Reserves one unsent chunk, the chunk that is being encoded, and the compressor if there is one.
    ///
    /// The only response of a connection starts without a reservation if it does not fit, so that a
    /// full pool does not affect ordinary clients. It is aborted soon if its client is slow.
    ///
    /// # Errors
    /// Returns `Unavailable` if the response `is_multiplexed`, and `share` of the pool is exhausted.
    pub(crate) fn new(
        (pool, share): (&RequestPool, &str),
        is_compressed: bool,
        is_multiplexed: bool,
    ) -> Result<Self, Error> {
        let bytes = 2 * CHUNK_SIZE + if is_compressed { COMPRESSOR_BYTES } else { 0 };
        let lease = match pool.reserve(share, bytes) {
            Err(_) if !is_multiplexed => pool.reserve(share, 0)?,
            reserved => reserved?,
        };
        Ok(Self { pool: pool.clone(), lease: Arc::new(lease), free: Arc::new(Semaphore::new(1)) })
    }

    /// Returns whether other requests may soon need the memory.
    pub(crate) fn is_scarce(&self) -> bool {
        self.pool.is_scarce()
    }

    /// Returns `chunk` with a reservation. If the buffer is full and memory is scarce, waits until
    /// an earlier chunk has been dropped.
    pub(crate) async fn hold(&self, chunk: Bytes) -> Bytes {
        let should_grow = self.free.available_permits() == 0 && !self.is_scarce();
        if should_grow && self.lease.grow(CHUNK_SIZE as u64).is_ok() {
            self.free.add_permits(1);
        }
        // Acquiring cannot fail, because the semaphore is never closed.
        let permit = Arc::clone(&self.free).acquire_owned().await.ok();
        with_reservation(chunk, (permit, Arc::clone(&self.lease)))
    }
}

/// Reserves the memory of a small HTTP/2 body. A compressed body is encoded first, so that it does
/// not keep its compressor while it waits for the client.
///
/// # Errors
/// Returns `Unavailable` if `share` of the pool is exhausted, and `Internal` if the body fails.
pub(crate) async fn hold_small_body(
    body: Body,
    pool: &RequestPool,
    share: &str,
) -> Result<Body, Error> {
    if body.size_hint().upper().is_some_and(|size| size <= MAX_UNRESERVED_HTTP2 as u64) {
        return Ok(body);
    }
    let collected = BodyExt::collect(body).await.map_err(|error| {
        Error::new(ErrorKind::Internal, format!("failed to encode the response: {error}"))
    })?;
    let trailers = collected.trailers().cloned();
    let mut bytes = collected.to_bytes();
    if bytes.len() > MAX_UNRESERVED_HTTP2 {
        let lease = pool.reserve(share, bytes.len())?;
        bytes = with_reservation(bytes, lease);
    }
    Ok(match trailers {
        Some(trailers) => Body::new(Full::new(bytes).with_trailers(ready(Some(Ok(trailers))))),
        None => Body::from(bytes),
    })
}

/// Returns the same bytes, which keep `reservation` until they are dropped.
fn with_reservation(bytes: Bytes, reservation: impl Send + 'static) -> Bytes {
    Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation })
}

struct ReservedBytes<R> {
    bytes: Bytes,
    _reservation: R,
}

impl<R> AsRef<[u8]> for ReservedBytes<R> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
