//! Reads series with the streamed remote read protocol.

use std::sync::Arc;

use varve_model::{Labels, MatchOp, Matcher, TimeRange};
use varve_promql::source::{MemoryBudget, ReadStats, Reservation};
use varve_tsdb::{Chunk, Encoding};
use varve_wire::prompb::{self, v1};

use super::HttpClient;
use super::frames::Frames;
use crate::Origin;
use crate::batches::EncodedSeries;
use crate::client::{Failure, ReadResult, unavailable};

/// Content type of a streamed remote read response.
const STREAMED: &str = "application/x-streamed-protobuf";

impl HttpClient {
    /// Reads the matching series, with the chunks that overlap `range`.
    pub(super) async fn read_chunks(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        range: TimeRange,
        (budget, reads): (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        let query = v1::Query {
            start_timestamp_ms: range.start,
            end_timestamp_ms: range.end,
            matchers: matchers.iter().map(matcher).collect(),
            hints: None,
        };
        let body = prompb::compress(&v1::ReadRequest {
            queries: vec![query],
            accepted_response_types: vec![v1::read_request::ResponseType::StreamedXorChunks as i32],
        });
        let request = self.client().post(format!("{}/api/v1/read", self.base)).body(body);
        let request = request
            .header("Content-Type", "application/x-protobuf")
            .header("Content-Encoding", "snappy")
            .header("X-Prometheus-Remote-Read-Version", "0.1.0");
        reads.record_request();
        let mut response = self.send(request, origin).await?;
        let content_type = response
            .headers()
            .get("content-type")
            .and_then(|content_type| content_type.to_str().ok());
        if !content_type.is_some_and(|content_type| content_type.starts_with(STREAMED)) {
            return Err(Failure::Unavailable(
                "the server did not return a streamed remote read response".to_owned(),
            ));
        }
        let notes = super::incomplete_coverage(&response).map(str::to_owned).into_iter().collect();
        let (mut frames, mut series) = (Frames::default(), Vec::new());
        let mut reserved = Reservation::new(budget, 0)?;
        while let Some(fragment) = response.chunk().await.map_err(unavailable)? {
            reads.record_bytes(fragment.len());
            reserved.grow(2 * fragment.len())?;
            frames.push(&fragment);
            while let Some(frame) = frames.next().map_err(unavailable)? {
                frame.chunked_series.into_iter().try_for_each(|one| add(&mut series, one))?;
            }
        }
        frames.end().map_err(unavailable)?;
        Ok(ReadResult { series, reserved, notes })
    }
}

fn matcher(matcher: &Matcher) -> v1::LabelMatcher {
    let kind = match matcher.op() {
        MatchOp::Equal => v1::label_matcher::Type::Eq,
        MatchOp::NotEqual => v1::label_matcher::Type::Neq,
        MatchOp::Regex => v1::label_matcher::Type::Re,
        MatchOp::NotRegex => v1::label_matcher::Type::Nre,
    };
    let (name, value) = (matcher.name().to_owned(), matcher.value().to_owned());
    v1::LabelMatcher { r#type: kind as i32, name, value }
}

/// Appends a series from a frame to `all`. A long series can span several frames.
fn add(all: &mut Vec<EncodedSeries>, one: v1::ChunkedSeries) -> Result<(), Failure> {
    let pairs = one.labels.iter().map(|label| (&label.name, &label.value));
    let labels = Labels::from_pairs(pairs).map_err(unavailable)?;
    let unknown = |number| {
        Failure::Unavailable(format!("series {labels} has a chunk with unknown encoding {number}"))
    };
    let chunk = |chunk: v1::Chunk| {
        let encoding = Encoding::from_number(chunk.r#type).ok_or_else(|| unknown(chunk.r#type))?;
        let (min_time, max_time, data) = (chunk.min_time_ms, chunk.max_time_ms, chunk.data);
        Ok::<_, Failure>(Chunk { encoding, min_time, max_time, data })
    };
    let chunks = one.chunks.into_iter().map(chunk).collect::<Result<Vec<_>, _>>()?;
    match all.last_mut().filter(|last| last.labels == labels) {
        Some(last) => last.chunks.extend(chunks),
        None => all.push(EncodedSeries::new(labels, chunks)),
    }
    Ok(())
}
