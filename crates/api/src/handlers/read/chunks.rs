//! The `STREAMED_XOR_CHUNKS` response type: a stream of frames, sorted by labels.
//!
//! Each frame holds one series. A series with more chunks than fit in a frame (about 1 MiB) spans
//! several frames. The response starts once the first query has been opened, and frames are
//! produced as the client reads them ([`crate::response::streaming`]).

use std::mem::take;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::StreamExt;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use prost::Message;
use varve_model::rollup::Windows;
use varve_model::{Error, ErrorKind, Labels, Series, TenantId};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_service::{SamplesQuery, SeriesStream};
use varve_tsdb::StartTimestamps;
use varve_wire::federation;
use varve_wire::prompb::v1::{self, ChunkedReadResponse as Frame};
use varve_wire::remote_read::put_frame;

use crate::response::envelope::{ApiError, with_coverage};
use crate::response::streaming::{self, BodySender};
use crate::state::QueryState;

pub(super) const STREAMED_CONTENT_TYPE: &str =
    "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";

pub(super) async fn respond(
    state: &QueryState,
    tenant: TenantId,
    queries: Vec<SamplesQuery>,
    starts: StartTimestamps,
) -> Result<Response, ApiError> {
    let querier = Arc::clone(&state.querier);
    let limits = querier.read_limits();
    let mut queries = (0_i64..).zip(queries);
    let (mut response, coverage) = match queries.next() {
        None => (Response::new(Body::empty()), None),
        Some((index, query)) => {
            let is_extended = query.rollup_columns.is_some();
            let mut first = querier.read(tenant.clone(), query).await?;
            // Later queries run after the headers are sent, so only the first query's coverage is
            // reported.
            let coverage = Some(std::mem::take(&mut first.coverage));
            let response = streaming::response(Arc::clone(&first.budget), |sender| async move {
                let target_size = limits.frame_bytes;
                let frames = Frames { sender, target_size, starts, is_extended };
                frames.send_all(index, first).await?;
                for (index, query) in queries {
                    let series = querier.read(tenant.clone(), query).await?;
                    frames.send_all(index, series).await?;
                }
                Ok(())
            });
            (response, coverage)
        }
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(STREAMED_CONTENT_TYPE));
    Ok(with_coverage(response, coverage))
}

/// A writer of frames to the response body.
struct Frames {
    sender: BodySender,
    /// Target frame size, in bytes.
    target_size: usize,
    starts: StartTimestamps,
    /// Whether the client accepts the frames that Varve adds to the protocol.
    is_extended: bool,
}

impl Frames {
    async fn send_all(&self, query_index: i64, mut series: SeriesStream) -> Result<(), Error> {
        let (budget, empty) = (&series.budget, Frame { query_index, ..Frame::default() });
        if self.is_extended {
            let varve_omissions = Some(federation::omissions(&series.omissions));
            self.send(Frame { varve_omissions, ..empty.clone() }, budget).await?;
        }
        while let Some(batch) = series.batches.next().await {
            let batch = batch?;
            for (at, one) in batch.series.iter().enumerate() {
                self.send_series(&empty, one, budget).await?;
                if let Some(windows) = batch.windows.get(at).filter(|_| self.is_extended) {
                    self.send_windows(&empty, (&one.labels, windows), budget).await?;
                }
            }
        }
        Ok(())
    }

    /// Sends one series, starting a new frame whenever the target size is reached.
    async fn send_series(
        &self,
        empty: &Frame,
        series: &Series,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<(), Error> {
        let target_size = self.target_size.saturating_sub(series.labels.memory());
        let has_starts = !series.floats.starts.is_empty() || !series.histograms.starts.is_empty();
        let starts = if has_starts { self.starts } else { StartTimestamps::Dropped };
        let mut chunks = chunks(series, starts).peekable();
        let (mut pending, mut bytes) = (Vec::new(), 0);
        while let Some(chunk) = chunks.next().transpose()? {
            bytes += chunk.data.len() + CHUNK_OVERHEAD;
            pending.push(chunk);
            if bytes >= target_size || chunks.peek().is_none() {
                self.send(with_series(empty, &series.labels, take(&mut pending)), budget).await?;
                bytes = 0;
            }
        }
        Ok(())
    }

    async fn send_windows(
        &self,
        empty: &Frame,
        (labels, windows): (&Labels, &Windows),
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<(), Error> {
        for first in (0..windows.len()).step_by(WINDOWS_PER_FRAME) {
            let rows = windows.rows(first..windows.len().min(first + WINDOWS_PER_FRAME));
            let (message, histograms) = federation::windows(rows);
            let sums = Series { labels: labels.clone(), histograms, ..Series::default() };
            let chunks = chunks(&sums, StartTimestamps::Dropped).collect::<Result<_, _>>()?;
            let frame =
                Frame { varve_windows: Some(message), ..with_series(empty, labels, chunks) };
            self.send(frame, budget).await?;
        }
        Ok(())
    }

    async fn send(&self, frame: Frame, budget: &Arc<dyn MemoryBudget>) -> Result<(), Error> {
        // Reserve memory for the message, its encoded copy and the frame overhead.
        let reserved = Reservation::new(budget, 2 * frame.encoded_len() + FRAME_OVERHEAD)?;
        let mut out = Vec::new();
        put_frame(&frame, &mut out);
        drop(frame);
        self.sender.put(Bytes::from(out), reserved).await;
        Ok(())
    }
}

/// Upper bound on the encoded size of a chunk without its data, in bytes.
const CHUNK_OVERHEAD: usize = 32;
/// Approximate size of a frame without its message, in bytes.
const FRAME_OVERHEAD: usize = 64;
/// Maximum number of rollup windows in a frame.
const WINDOWS_PER_FRAME: usize = 1024;

fn chunks(
    series: &Series,
    starts: StartTimestamps,
) -> impl Iterator<Item = Result<v1::Chunk, Error>> {
    varve_tsdb::chunks(&series.floats, &series.histograms, starts).map(|chunk| {
        let chunk = chunk.map_err(|e| {
            let text = format!("failed to encode series {}: {e}", series.labels);
            Error::new(ErrorKind::Corrupt, text)
        })?;
        Ok(v1::Chunk {
            min_time_ms: chunk.min_time,
            max_time_ms: chunk.max_time,
            r#type: chunk.encoding as i32,
            data: chunk.data,
        })
    })
}

fn with_series(empty: &Frame, labels: &Labels, chunks: Vec<v1::Chunk>) -> Frame {
    let label = |(n, v): (&str, &str)| v1::Label { name: n.to_owned(), value: v.to_owned() };
    let labels = labels.iter().map(label).collect();
    Frame { chunked_series: vec![v1::ChunkedSeries { labels, chunks }], ..empty.clone() }
}
