//! The `STREAMED_XOR_CHUNKS` response type: a stream of frames, sorted by labels.
//!
//! Each frame holds one series. A series with more chunks than fit in a frame (about 1 MiB) spans
//! several frames. The response starts once the first query has been opened, and frames are
//! produced as the client reads them ([`crate::response::streaming`]).

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::StreamExt;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use varve_model::{Error, ErrorKind, Labels, Series, TenantId};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_service::{SamplesQuery, SeriesStream};
use varve_tsdb::StartTimestamps;
use varve_wire::prompb::v1;
use varve_wire::remote_read::{ReadQuery, put_frame};

use crate::response::envelope::{ApiError, with_coverage};
use crate::response::streaming::{self, BodySender};
use crate::state::QueryState;

pub(super) const STREAMED_CONTENT_TYPE: &str =
    "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";

pub(super) async fn respond(
    state: &QueryState,
    tenant: TenantId,
    queries: Vec<ReadQuery>,
    starts: StartTimestamps,
) -> Result<Response, ApiError> {
    let querier = Arc::clone(&state.querier);
    let limits = querier.read_limits();
    let mut queries = (0_i64..).zip(queries);
    let (mut response, coverage) = match queries.next() {
        None => (Response::new(Body::empty()), None),
        Some((index, query)) => {
            let mut first = querier
                .read(tenant.clone(), SamplesQuery::new(query.matchers, query.range))
                .await?;
            // Later queries run after the headers are sent, so only the first query's coverage is
            // reported.
            let coverage = Some(std::mem::take(&mut first.coverage));
            let response = streaming::response(Arc::clone(&first.budget), |sender| async move {
                let frames = Frames { sender, target_size: limits.frame_bytes, starts };
                frames.send_all(index, first).await?;
                for (index, query) in queries {
                    let query = SamplesQuery::new(query.matchers, query.range);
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
}

impl Frames {
    async fn send_all(&self, query: i64, mut series: SeriesStream) -> Result<(), Error> {
        while let Some(batch) = series.batches.next().await {
            for one in &batch?.series {
                self.send_series(query, one, &series.budget).await?;
            }
        }
        Ok(())
    }

    /// Sends one series, starting a new frame whenever the target size is reached.
    async fn send_series(
        &self,
        query_index: i64,
        series: &Series,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<(), Error> {
        let target_size = self.target_size.saturating_sub(series.labels.memory());
        let has_starts = !series.floats.starts.is_empty() || !series.histograms.starts.is_empty();
        let starts = if has_starts { self.starts } else { StartTimestamps::Dropped };
        let mut chunks = varve_tsdb::chunks(&series.floats, &series.histograms, starts).peekable();
        let (mut pending, mut bytes) = (Vec::new(), 0);
        while let Some(chunk) = chunks.next() {
            let chunk = chunk.map_err(|e| {
                Error::new(
                    ErrorKind::Corrupt,
                    format!("failed to encode series {}: {e}", series.labels),
                )
            })?;
            bytes += chunk.data.len() + CHUNK_OVERHEAD;
            pending.push(v1::Chunk {
                min_time_ms: chunk.min_time,
                max_time_ms: chunk.max_time,
                r#type: chunk.encoding as i32,
                data: chunk.data,
            });
            if bytes < target_size && chunks.peek().is_some() {
                continue;
            }
            // Reserve memory for the message, its encoded copy and the frame overhead.
            let size = 2 * bytes + series.labels.memory() + FRAME_OVERHEAD;
            let reserved = Reservation::new(budget, size)?;
            let frame = frame(query_index, &series.labels, std::mem::take(&mut pending));
            bytes = 0;
            self.sender.put(frame, reserved).await;
        }
        Ok(())
    }
}

/// Upper bound on the encoded size of a chunk without its data, in bytes.
const CHUNK_OVERHEAD: usize = 32;
/// Approximate encoded size of a frame without its labels and chunks, in bytes.
const FRAME_OVERHEAD: usize = 64;

fn frame(query_index: i64, labels: &Labels, chunks: Vec<v1::Chunk>) -> Bytes {
    let label = |(n, v): (&str, &str)| v1::Label { name: n.to_owned(), value: v.to_owned() };
    let labels = labels.iter().map(label).collect();
    let chunked_series = vec![v1::ChunkedSeries { labels, chunks }];
    let mut out = Vec::new();
    put_frame(&v1::ChunkedReadResponse { chunked_series, query_index }, &mut out);
    out.into()
}
