//! Limits on the connections of a listener.
//!
//! Each connection uses a file descriptor and buffers. The limits keep descriptors available for
//! disk I/O, and bound the memory of the buffers, when many clients connect.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::RateLimitedLog;

const OPEN_FILE_LIMIT: &str = "the open file limit (ulimit -n)";
const MEMORY_LIMIT: &str = "the memory limit of the process";

/// The numbers of connections that the resources of a process allow.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    /// Maximum number of open connections that the open file limit allows.
    pub files: usize,
    /// Maximum number of open connections that the memory allows.
    pub memory: usize,
    /// Maximum number of busy HTTP/2 connections, which need larger buffers.
    pub busy_http2: usize,
}

/// The connection slots of one listener.
#[derive(Debug)]
pub struct Connections {
    listener: &'static str,
    open: Slots,
    busy_http2: Slots,
    refused: AtomicU64,
    refusal_log: RateLimitedLog,
}

#[derive(Debug)]
struct Slots {
    max: usize,
    /// The resource from which `max` is derived.
    source: &'static str,
    free: Arc<Semaphore>,
}

impl Slots {
    fn new(max: usize, source: &'static str) -> Self {
        let max = max.min(Semaphore::MAX_PERMITS);
        Self { max, source, free: Arc::new(Semaphore::new(max)) }
    }
}

impl Connections {
    /// Creates slots that only the number of open `files` limits. `listener` is the name of the
    /// listener's setting, for error messages.
    pub fn new(listener: &'static str, files: usize) -> Arc<Self> {
        let limits = ConnectionLimits { files, memory: usize::MAX, busy_http2: usize::MAX };
        Self::with_limits(listener, limits)
    }

    /// Like [`Connections::new`], with further limits for memory.
    pub fn with_limits(listener: &'static str, limits: ConnectionLimits) -> Arc<Self> {
        let open = match limits.files <= limits.memory {
            true => Slots::new(limits.files, OPEN_FILE_LIMIT),
            false => Slots::new(limits.memory, MEMORY_LIMIT),
        };
        let busy_http2 = Slots::new(limits.busy_http2, MEMORY_LIMIT);
        let refusal_log = RateLimitedLog::new(Duration::from_secs(10));
        Arc::new(Self { listener, open, busy_http2, refused: AtomicU64::new(0), refusal_log })
    }

    /// Acquires a connection slot, which is released when the permit is dropped.
    ///
    /// # Errors
    /// Returns a message for the client if no slot is free. The message is also logged, at most
    /// once every ten seconds.
    pub fn acquire(&self) -> Result<OwnedSemaphorePermit, String> {
        self.acquire_from(&self.open, "open")
    }

    /// Acquires the additional slot of a busy HTTP/2 connection.
    ///
    /// # Errors
    /// Fails like [`Connections::acquire`].
    pub fn acquire_busy_http2(&self) -> Result<OwnedSemaphorePermit, String> {
        self.acquire_from(&self.busy_http2, "busy HTTP/2")
    }

    /// Returns the number of times that a connection was refused a slot of either kind.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn acquire_from(&self, slots: &Slots, kind: &str) -> Result<OwnedSemaphorePermit, String> {
        Arc::clone(&slots.free).try_acquire_owned().map_err(|_| {
            self.refused.fetch_add(1, Ordering::Relaxed);
            let (listener, Slots { max, source, .. }) = (self.listener, slots);
            let refusal = format!(
                "too many {kind} connections: the limit for {listener} is {max}, which is derived \
                 from {source}"
            );
            if let Some(suppressed) = self.refusal_log.pass(Instant::now()) {
                tracing::warn!(suppressed, "connection refused: {refusal}");
            }
            refusal
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_limit_applies_and_is_named_in_the_refusal() {
        for (files, memory, source) in [(1, 2, "ulimit -n"), (2, 1, "memory limit")] {
            let limits = ConnectionLimits { files, memory, busy_http2: 0 };
            let connections = Connections::with_limits("test", limits);
            let _first = connections.acquire().unwrap();
            let refusal = connections.acquire().unwrap_err();
            assert!(refusal.contains("is 1,") && refusal.contains(source), "{refusal}");
            assert_eq!(connections.refused(), 1);
        }
    }
}
