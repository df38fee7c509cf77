//! A response body that reports its progress to its connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use http_body::{Frame, SizeHint};

use super::http2_buffers::BusySlot;
use super::idle_timeout::{IdleTimer, Pause};

/// A body that pauses the idle timer while the connection waits for its next frame. Between frames,
/// the connection waits for the client to read, and the timer runs.
pub(super) struct ResponseBody {
    body: Body,
    timer: IdleTimer,
    pause: Option<Pause>,
    _slot: Option<Arc<BusySlot>>,
}

impl ResponseBody {
    pub(super) fn new(body: Body, timer: IdleTimer, slot: Option<Arc<BusySlot>>) -> Self {
        Self { body, timer, pause: None, _slot: slot }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        if this.pause.is_none() {
            this.pause = Some(this.timer.pause());
        }
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        this.pause = None;
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
