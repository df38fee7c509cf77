//! A limit on the open connections of a listener.
//!
//! Each connection uses a file descriptor. The limit keeps descriptors available for disk I/O when
//! many clients connect.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::RateLimitedLog;

/// The connection slots of one listener.
#[derive(Debug)]
pub struct Connections {
    listener: &'static str,
    max: usize,
    free: Arc<Semaphore>,
    refusal_log: RateLimitedLog,
}

impl Connections {
    /// Creates a limit of `max` connections. `listener` is the name of the listener's setting, for
    /// error messages.
    pub fn new(listener: &'static str, max: usize) -> Arc<Self> {
        let max = max.min(Semaphore::MAX_PERMITS);
        let (free, refusal_log) =
            (Semaphore::new(max), RateLimitedLog::new(Duration::from_secs(10)));
        Arc::new(Self { listener, max, free: Arc::new(free), refusal_log })
    }

    /// Acquires a connection slot, which is released when the permit is dropped.
    ///
    /// # Errors
    /// Returns a message for the client if no slot is free. The message is also logged, at most
    /// once every ten seconds.
    pub fn acquire(&self) -> Result<OwnedSemaphorePermit, String> {
        Arc::clone(&self.free).try_acquire_owned().map_err(|_| {
            let Self { listener, max, .. } = self;
            let refusal = format!(
                "too many open connections: the limit for {listener} is {max}, which is derived \
                 from the open file limit (ulimit -n)"
            );
            if let Some(suppressed) = self.refusal_log.pass(Instant::now()) {
                tracing::warn!(suppressed, "connection refused: {refusal}");
            }
            refusal
        })
    }
}
