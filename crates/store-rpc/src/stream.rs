//! Response streams that cannot be truncated silently.
//!
//! A separate task fills each stream. If that task panicked, the channel would close and the reader
//! would mistake the partial result for a complete one. Each channel therefore reserves a slot for
//! a final error, which is sent unless the task signals that it has finished.

use tokio::sync::mpsc::{self, error::TrySendError};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// A guard that ends the stream with an error if it is dropped before [`StreamEnd::finish`] is
/// called.
pub struct StreamEnd<T> {
    error_slot: Option<mpsc::OwnedPermit<Result<T, Status>>>,
}

/// The receiving side of a response stream.
pub type Frames<T> = mpsc::Receiver<Result<T, Status>>;

/// Maximum number of frames buffered for the reader.
const FRAMES_AHEAD: usize = 4;

/// Creates a response stream that buffers a few frames. Returns the sender, its guard and the
/// receiver.
pub fn channel<T>() -> (mpsc::Sender<Result<T, Status>>, StreamEnd<T>, Frames<T>) {
    let (send, receive) = mpsc::channel(FRAMES_AHEAD + 1);
    let error_slot = send.clone().try_reserve_owned().ok();
    (send, StreamEnd { error_slot }, receive)
}

/// The sending side of a response stream, for use on a blocking thread.
pub struct BlockingSender<T> {
    send: mpsc::Sender<Result<T, Status>>,
    end: StreamEnd<T>,
}

impl<T> BlockingSender<T> {
    /// Creates a [`channel`] and returns both sides.
    pub fn new() -> (Self, ReceiverStream<Result<T, Status>>) {
        let (send, end, frames) = channel();
        (Self { send, end }, ReceiverStream::new(frames))
    }

    /// Sends all frames and finishes the stream. Blocks only while the buffer is full, and stops
    /// producing frames once the reader is gone.
    pub fn send_all(self, frames: impl IntoIterator<Item = Result<T, Status>>) {
        let put = |frame| match self.send.try_send(frame) {
            Err(TrySendError::Full(frame)) => self.send.blocking_send(frame).is_ok(),
            sent => sent.is_ok(),
        };
        if frames.into_iter().all(put) {
            self.end.finish();
        }
    }
}

/// Converts a request's limit, in which 0 means no limit, to a maximum count.
pub fn at_most(limit: u64) -> usize {
    if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) }
}

impl<T> StreamEnd<T> {
    /// Signals that all frames were sent, so the stream ends without an error.
    pub fn finish(mut self) {
        self.error_slot = None;
    }
}

impl<T> Drop for StreamEnd<T> {
    fn drop(&mut self) {
        if let Some(permit) = self.error_slot.take() {
            permit.send(Err(Status::internal("the response stream ended unexpectedly")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panicking_producer_ends_the_stream_with_an_error() {
        let (send, end, mut frames) = channel::<u8>();
        tokio::spawn(async move {
            let _end = end;
            let _ = send.send(Ok(1)).await;
            panic!("the producer panics");
        });
        assert!(matches!(frames.recv().await, Some(Ok(1))));
        assert!(matches!(frames.recv().await, Some(Err(_))));

        let (send, end, mut frames) = channel::<u8>();
        send.send(Ok(1)).await.expect("the channel has capacity");
        end.finish();
        drop(send);
        assert!(matches!(frames.recv().await, Some(Ok(1))));
        assert!(frames.recv().await.is_none());
    }
}
