//! Reserves memory for long request heads, which hyper buffers before the router sees them.

use std::io;
use std::net::IpAddr;

use varve_model::RequestMemory;
use varve_service::RequestPool;

/// Maximum length of a head that is not charged, in bytes.
const MAX_UNCHARGED: usize = 16 << 10;
/// Maximum ratio of hyper's buffer to the head in it.
const BUFFER_RATIO: usize = 2;

/// The memory for the longest head of a connection. hyper keeps its buffer until the connection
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
