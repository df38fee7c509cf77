//! Reserves memory for long request heads, which hyper buffers before the router sees them.

use std::io;
use std::net::IpAddr;

use http::Request;
use varve_model::{Error, ErrorKind, RequestMemory};
use varve_service::RequestPool;

/// Maximum length of an HTTP/1 head that is not charged, in bytes.
const MAX_UNCHARGED: usize = 16 << 10;
/// Maximum ratio of hyper's buffer to the head in it.
const BUFFER_RATIO: usize = 2;
/// Memory of each HTTP/2 head that is not charged, in bytes. hyper allows 200 concurrent requests on
/// a connection, so their uncharged heads use less than 1 MiB.
const MAX_UNCHARGED_HTTP2: usize = 4 << 10;
/// Memory of a decoded header without its text, in bytes.
const HEADER_BYTES: usize = 100;

/// The memory for the longest head of an HTTP/1 connection. hyper keeps its buffer until the connection
/// closes.
pub(super) struct HeadMemory {
    pool: RequestPool,
    /// The client, whose share is used because the tenant is not known yet.
    client: IpAddr,
    /// Number of bytes received of the current head.
    length: usize,
    memory: Option<RequestMemory>,
}

impl HeadMemory {
    pub(super) fn new(pool: RequestPool, client: IpAddr) -> Self {
        Self { pool, client, length: 0, memory: None }
    }

    /// Records `bytes` received bytes, after which a head is incomplete if `in_head` is set.
    ///
    /// # Errors
    /// Fails if there is too little memory. The connection must then be closed.
    pub(super) fn record(&mut self, bytes: usize, in_head: bool) -> io::Result<()> {
        self.length = if in_head { self.length + bytes } else { 0 };
        if self.length <= MAX_UNCHARGED {
            return Ok(());
        }
        let memory = self.memory.get_or_insert_with(|| self.pool.admit(&self.client.to_string()));
        let more = (BUFFER_RATIO * self.length).saturating_sub(memory.used());
        memory.charge(more).map_err(io::Error::other)
    }
}

/// The charge for the head of one HTTP/2 request. Dropping it releases the memory.
pub(super) struct HeadCharge {
    memory: RequestMemory,
    bytes: usize,
}

impl HeadCharge {
    /// Charges the head of `request` to `memory`, the account of its connection. Returns `None` for
    /// a short head.
    ///
    /// # Errors
    /// Returns `Unavailable` if there is too little memory. The connection must then be closed,
    /// because its account refuses all later charges.
    pub(super) fn new<B>(
        memory: &RequestMemory,
        request: &Request<B>,
    ) -> Result<Option<Self>, Error> {
        let uri = request.uri();
        let head = request.method().as_str().len()
            + uri.authority().map_or(0, |authority| authority.as_str().len())
            + uri.path_and_query().map_or(0, |target| target.as_str().len());
        let headers = request.headers().iter();
        let headers = headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
        let bytes = (head + headers.sum::<usize>()).saturating_sub(MAX_UNCHARGED_HTTP2);
        if bytes == 0 {
            return Ok(None);
        }
        memory.charge(bytes).map_err(|error| {
            let message = format!("failed to accept the request headers: {}", error.message);
            Error::new(ErrorKind::Unavailable, message)
        })?;
        Ok(Some(Self { memory: memory.clone(), bytes }))
    }
}

impl Drop for HeadCharge {
    fn drop(&mut self) {
        self.memory.refund(self.bytes);
        self.memory.shrink_to_fit();
    }
}
