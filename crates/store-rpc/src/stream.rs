//! Response streams that cannot be truncated silently.
//!
//! A separate task fills each stream. If that task panicked, the channel would close and the reader
//! would mistake the partial result for a complete one. Each channel therefore reserves a slot for
//! a final error, which is sent unless the task signals that it has finished.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use varve_runtime::{spawn_blocking, trace};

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

impl<T: Send + 'static> BlockingSender<T> {
    /// Creates a [`channel`] and returns both sides.
    pub fn new() -> (Self, ReceiverStream<Result<T, Status>>) {
        let (send, end, frames) = channel();
        (Self { send, end }, ReceiverStream::new(frames))
    }

    /// Sends all frames and finishes the stream. Stops producing frames once the reader is gone.
    ///
    /// Returns when the buffer is full, so a slow reader occupies no thread. Another blocking thread
    /// continues after the reader has taken a frame.
    pub fn send_all(self, mut frames: impl Iterator<Item = Result<T, Status>> + Send + 'static) {
        while let Ok(slot) = self.send.try_reserve() {
            let Some(frame) = frames.next() else { return self.end.finish() };
            slot.send(frame);
        }
        varve_runtime::spawn(trace::inherit(async move {
            if self.send.reserve().await.is_ok() {
                drop(spawn_blocking(move || self.send_all(frames)));
            }
        }));
    }

    /// Finishes the stream without any frames.
    pub fn finish(self) {
        self.end.finish();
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
    use futures::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn producer_returns_before_a_slow_reader_has_read_its_frames() {
        let (sender, frames) = BlockingSender::new();
        sender.send_all((0..100).map(Ok));
        let received: Vec<u8> = frames.try_collect().await.expect("the stream is complete");
        assert!(received.into_iter().eq(0..100));
    }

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
