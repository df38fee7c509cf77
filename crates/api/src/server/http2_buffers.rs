//! Limits the number of HTTP/2 connections that can fill their buffers.
//!
//! A connection is *busy* from its first request body or concurrent request until it has no requests
//! left. It can then hold 1 MiB of unread bodies and almost 1 MiB of request heads, and needs an
//! additional slot. Idle senders and health probes need none.

use std::sync::{Arc, OnceLock, Weak};

use axum::body::HttpBody;
use http::Request;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use varve_model::{Error, ErrorKind};
use varve_runtime::Connections;

/// The slot that the in-flight requests of one connection share. It is empty until the connection is
/// busy.
pub(super) type BusySlot = OnceLock<OwnedSemaphorePermit>;

/// The buffers of one HTTP/2 connection.
pub(super) struct Http2Buffers {
    connections: Arc<Connections>,
    slot: Mutex<Weak<BusySlot>>,
}

impl Http2Buffers {
    pub(super) fn new(connections: Arc<Connections>) -> Self {
        Self { connections, slot: Mutex::default() }
    }

    /// Admits a request, which must hold the result until its response ends.
    ///
    /// # Errors
    /// Returns `Unavailable` if the request makes the connection busy and no slot is free.
    pub(super) fn admit<B: HttpBody>(&self, request: &Request<B>) -> Result<Arc<BusySlot>, Error> {
        let mut current = self.slot.lock();
        let shared = current.upgrade();
        let is_busy = shared.is_some() || !request.body().is_end_stream();
        let slot = shared.unwrap_or_default();
        *current = Arc::downgrade(&slot);
        if is_busy && slot.get().is_none() {
            let permit = self.connections.acquire_busy_http2();
            let permit = permit.map_err(|refusal| Error::new(ErrorKind::Unavailable, refusal))?;
            slot.get_or_init(|| permit);
        }
        Ok(slot)
    }
}
