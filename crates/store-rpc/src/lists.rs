//! Pages and frames in which a source answers for names, values and label sets.
//! Their size is bounded, so that nobody holds a whole answer.

use tokio::sync::mpsc;
use tonic::Status;
use varve_model::{Labels, Page, PageBuilder, Seen};
use varve_wire::{convert, v1};

use crate::stream::at_most;

/// Bytes of names or values in one page, about.
const PAGE_BYTES: usize = 2 << 20;
/// Bytes of label sets in one frame, about. A dozen are on their way to a slow reader.
const FRAME_BYTES: usize = 256 << 10;
/// Label sets that are remembered at most, so that they are not sent again.
const REMEMBERED: usize = 1 << 19;

/// The page that a request asks for.
pub fn page(after: &str, limit: u64) -> PageBuilder {
    PageBuilder::new(after, at_most(limit), PAGE_BYTES)
}

/// The answer to that request.
pub fn page_response(released_at: u64, page: PageBuilder) -> v1::LabelsResponse {
    let Page { values, more } = page.into_page();
    v1::LabelsResponse { header: Some(v1::SelectHeader { released_at }), values, more }
}

/// Sends label sets until there are enough. Each is sent once, but for those
/// beyond what is remembered.
pub struct SeriesFrames {
    send: mpsc::Sender<Result<v1::SeriesFrame, Status>>,
    limit: usize,
    seen: Seen,
    /// What the reader was told to be released.
    told: u64,
}

impl SeriesFrames {
    /// Sends as many as a request asks for.
    pub fn new(send: mpsc::Sender<Result<v1::SeriesFrame, Status>>, limit: u64) -> Self {
        Self { send, limit: at_most(limit), seen: Seen::default(), told: 0 }
    }

    /// Sends some more. `false` when no others are wanted.
    pub async fn put(&mut self, released_at: u64, found: &[Labels]) -> bool {
        let (mut frame, mut bytes) = (Vec::new(), 0);
        for labels in found {
            if self.seen.len() == self.limit {
                break;
            }
            if self.is_new(labels) {
                bytes += labels.memory();
                frame.push(convert::labels(labels));
            }
            if bytes >= FRAME_BYTES {
                bytes = 0;
                if !self.send(released_at, std::mem::take(&mut frame)).await {
                    return false;
                }
            }
        }
        let all = frame.is_empty() && released_at <= self.told;
        (all || self.send(released_at, frame).await) && self.seen.len() < self.limit
    }

    fn is_new(&mut self, labels: &Labels) -> bool {
        match self.seen.len() < REMEMBERED {
            true => self.seen.insert(labels.as_bytes()),
            false => !self.seen.contains(labels.as_bytes()),
        }
    }

    async fn send(&mut self, released_at: u64, labels: Vec<bytes::Bytes>) -> bool {
        self.told = released_at.max(self.told);
        let header = Some(v1::SelectHeader { released_at: self.told });
        self.send.send(Ok(v1::SeriesFrame { header, labels })).await.is_ok()
    }
}
