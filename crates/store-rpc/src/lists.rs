//! Builds pages of label names or values, and frames of label sets. Pages and frames are bounded in
//! size, so that neither the client nor the server holds a whole response in memory.

use tokio::sync::mpsc;
use tonic::Status;
use varve_model::{LabelHashSet, Labels, Page, PageBuilder};
use varve_wire::{convert, v1};

use crate::stream::at_most;

/// Approximate maximum size of the names or values in one page, in bytes.
const PAGE_BYTES: usize = 2 << 20;
/// Approximate maximum size of the label sets in one frame, in bytes. About a dozen frames can be
/// in flight to a slow reader.
const FRAME_BYTES: usize = 256 << 10;
/// Maximum number of label sets that are tracked for deduplication.
const MAX_TRACKED_SERIES: usize = 1 << 19;

/// Returns a builder for the page of up to `limit` entries (0 = no limit) that follow `after`.
pub fn page(after: &str, limit: u64) -> PageBuilder {
    PageBuilder::new(after, at_most(limit), PAGE_BYTES)
}

/// Converts a finished page to a gRPC response.
pub fn page_response(released_at: u64, page: PageBuilder) -> v1::LabelsResponse {
    let Page { values, more } = page.into_page();
    v1::LabelsResponse { header: Some(v1::SelectHeader { released_at }), values, more }
}

/// Streams the label sets of a `Store.Series` response, up to the request's limit. Duplicates are
/// dropped, except in responses too large to deduplicate completely.
pub struct SeriesFrames {
    send: mpsc::Sender<Result<v1::SeriesFrame, Status>>,
    limit: usize,
    seen: LabelHashSet,
    /// The highest `released_at` sent so far.
    sent_released_at: u64,
}

impl SeriesFrames {
    /// Creates a sender of up to `limit` label sets (0 = no limit).
    pub fn new(send: mpsc::Sender<Result<v1::SeriesFrame, Status>>, limit: u64) -> Self {
        Self { send, limit: at_most(limit), seen: LabelHashSet::default(), sent_released_at: 0 }
    }

    /// Sends the label sets that were not sent before. Returns `false` once the limit is reached or
    /// the reader is gone.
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
        let all = frame.is_empty() && released_at <= self.sent_released_at;
        (all || self.send(released_at, frame).await) && self.seen.len() < self.limit
    }

    fn is_new(&mut self, labels: &Labels) -> bool {
        match self.seen.len() < MAX_TRACKED_SERIES {
            true => self.seen.insert(labels.as_bytes()),
            false => !self.seen.contains(labels.as_bytes()),
        }
    }

    async fn send(&mut self, released_at: u64, labels: Vec<bytes::Bytes>) -> bool {
        self.sent_released_at = released_at.max(self.sent_released_at);
        let header = Some(v1::SelectHeader { released_at: self.sent_released_at });
        self.send.send(Ok(v1::SeriesFrame { header, labels })).await.is_ok()
    }
}
