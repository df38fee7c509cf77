//! Timeouts that close idle connections, which would otherwise use up the connection slots.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use super::request_line::RequestRewriter;

/// Timeout for receiving a request head.
const REQUEST_HEAD_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for waiting for the next request. Prometheus closes its idle connections after five
/// minutes. This timeout is longer, so that Varve never closes a connection just as Prometheus
/// reuses it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6 * 60);

/// A timer for the time that a connection has been waiting for request bytes.
pub(crate) struct IdleTimer {
    since: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Default for IdleTimer {
    fn default() -> Self {
        Self { since: Instant::now(), timer: None }
    }
}

impl IdleTimer {
    /// Restarts the timer. Called when a request head starts and when response bytes are written.
    pub(crate) fn reset(&mut self) {
        self.since = Instant::now();
    }

    /// Polls the timer of a connection that has nothing to read, and fails when it expires. The
    /// timer does not run while a request is being handled.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        rewriter: &RequestRewriter,
    ) -> Poll<io::Result<()>> {
        if rewriter.awaiting_response {
            return Poll::Pending;
        }
        let until = self.since + if rewriter.in_head { REQUEST_HEAD_TIMEOUT } else { IDLE_TIMEOUT };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(until)));
        if timer.deadline() != until {
            timer.as_mut().reset(until);
        }
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}
