//! Timeouts that close idle connections, which would otherwise use up the connection slots.
//!
//! A connection is idle while it waits only for its client. No timeout runs while a handler or a
//! response body is producing data. The timer observes requests instead of bytes, so it works for
//! every protocol, and pings do not keep a connection open.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Timeout for receiving a request head.
const REQUEST_HEAD_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for waiting for the next request. Prometheus closes its idle connections after five
/// minutes. This timeout is longer, so that Varve never closes a connection just as Prometheus
/// reuses it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6 * 60);

/// A timer for the time that a connection has been idle. Clones share the timer.
#[derive(Clone)]
pub(super) struct IdleTimer(Arc<Mutex<State>>);

struct State {
    since: Instant,
    /// Number of [`Pause`] guards.
    pauses: usize,
    /// Whether a request head is partially received.
    in_head: bool,
}

/// A guard that stops the timer. Dropping it restarts the timer.
pub(super) struct Pause(IdleTimer);

impl Default for IdleTimer {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State { since: Instant::now(), pauses: 0, in_head: false })))
    }
}

impl IdleTimer {
    /// Records whether a request head is partially received. The start of a head restarts the timer.
    pub(super) fn set_in_head(&self, in_head: bool) {
        let mut state = self.0.lock();
        if in_head != state.in_head {
            (state.since, state.in_head) = (Instant::now(), in_head);
        }
    }

    pub(super) fn pause(&self) -> Pause {
        self.0.lock().pauses += 1;
        Pause(self.clone())
    }

    /// Waits until the connection has been idle for too long.
    pub(super) async fn expired(&self) {
        while let Some(remaining) = self.remaining() {
            // A head that starts in the meantime has an earlier deadline.
            sleep(remaining.min(REQUEST_HEAD_TIMEOUT)).await;
        }
    }

    /// Returns the minimum time until the current timeout expires, or `None` if it has expired.
    fn remaining(&self) -> Option<Duration> {
        let state = self.0.lock();
        let timeout = if state.in_head { REQUEST_HEAD_TIMEOUT } else { IDLE_TIMEOUT };
        let idle = if state.pauses > 0 { Duration::ZERO } else { state.since.elapsed() };
        timeout.checked_sub(idle).filter(|remaining| !remaining.is_zero())
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        let Self(timer) = self;
        let mut state = timer.0.lock();
        state.pauses -= 1;
        state.since = Instant::now();
    }
}
