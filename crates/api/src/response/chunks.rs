//! Divides a body into chunks of bounded size, and joins the chunks to a body again.

use std::io;
use std::iter::once;

use axum::body::{Body, Bytes};
use futures::{FutureExt, TryStreamExt, stream};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::sync::mpsc;

/// Maximum size of a chunk, in bytes. The allocator serves buffers above 84 KiB from 4 MiB pages per
/// thread, which would keep much more memory resident.
pub(super) const CHUNK_SIZE: usize = 64 << 10;

/// A part of a body.
#[derive(Default)]
pub(crate) struct Chunk {
    pub(crate) bytes: Bytes,
    pub(crate) is_last: bool,
    /// The trailers after the last chunk, which hold the status of a gRPC call.
    trailers: Option<HeaderMap>,
}

/// A body that is divided into chunks.
pub(crate) struct Chunks {
    body: Body,
    /// The part of the latest frame that is not in a chunk yet.
    rest: Bytes,
    /// The error that ended the body after the data of the latest chunk.
    pub(crate) error: Option<axum::Error>,
}

impl Chunks {
    pub(crate) fn new(body: Body) -> Self {
        Self { body, rest: Bytes::new(), error: None }
    }

    /// Waits for data, and returns as much as is ready and fits in a chunk. Must not be called after
    /// the last chunk or an error.
    ///
    /// The data is copied, because a slice would keep a large frame allocated after an abort.
    pub(crate) async fn next(&mut self) -> Chunk {
        let (mut chunk, mut bytes) = (Chunk::default(), Vec::<u8>::with_capacity(CHUNK_SIZE));
        while bytes.len() < CHUNK_SIZE && !chunk.is_last && self.error.is_none() {
            let ready = match (self.rest.is_empty(), bytes.is_empty()) {
                (false, _) => Some(Some(Ok(Frame::data(std::mem::take(&mut self.rest))))),
                (true, true) => Some(self.body.frame().await),
                (true, false) => self.body.frame().now_or_never(),
            };
            let Some(frame) = ready else { break };
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(mut data))) => {
                    self.rest = data.split_off(data.len().min(CHUNK_SIZE - bytes.len()));
                    bytes.extend_from_slice(&data);
                }
                Some(Ok(Err(trailers))) => {
                    chunk.trailers = trailers.into_trailers().ok();
                    chunk.is_last = true;
                }
                Some(Err(error)) => self.error = Some(error),
                None => chunk.is_last = true,
            }
        }
        Chunk { bytes: Bytes::from(bytes), ..chunk }
    }
}

/// Returns a body of the received chunks. It fails if the channel closes before the last chunk.
pub(crate) fn join(receiver: mpsc::Receiver<Chunk>) -> Body {
    let chunks = stream::try_unfold(Some(receiver), |receiver| async move {
        let Some(mut receiver) = receiver else { return Ok(None) };
        let Some(Chunk { bytes, is_last, trailers }) = receiver.recv().await else {
            return Err(io::Error::other("the response was aborted"));
        };
        let frames = once(Frame::data(bytes)).chain(trailers.map(Frame::trailers));
        let frames: Vec<io::Result<Frame<Bytes>>> = frames.map(Ok).collect();
        Ok(Some((stream::iter(frames), (!is_last).then_some(receiver))))
    });
    Body::new(StreamBody::new(chunks.try_flatten()))
}
