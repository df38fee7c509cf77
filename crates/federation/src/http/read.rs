//! Reads series with the streamed remote read protocol.

use std::sync::Arc;

use reqwest::Response;
use varve_model::rollup::RollupNeeds;
use varve_model::{Labels, MatchOp, Matcher, Omissions, Series, TimeRange};
use varve_promql::source::{MemoryBudget, ReadStats, Reservation};
use varve_tsdb::{Chunk, Encoding};
use varve_wire::federation::{ROLLUP_COLUMNS_HEADER, read_omissions, read_windows};
use varve_wire::prompb::{self, v1};

use super::frames::Frames;
use super::{Coverage, HttpClient};
use crate::Origin;
use crate::batches::{EncodedSeries, decoded};
use crate::client::{Failure, ReadResult, missing_data, unavailable};

/// Content type of a streamed remote read response.
const STREAMED: &str = "application/x-streamed-protobuf";

impl HttpClient {
    /// Reads the matching series, with the chunks that overlap `range`. With `columns`, a Varve cluster
    /// also returns its rollup windows.
    pub(crate) async fn read_chunks(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        (range, columns): (TimeRange, Option<RollupNeeds>),
        (budget, reads): (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        reads.record_request();
        let mut response = self.start_read(origin, matchers, (range, columns)).await?;
        let (coverage, mut reported) = (Coverage::of(&response), None);
        let (mut frames, mut series) = (Frames::default(), Vec::new());
        let mut reserved = Reservation::new(budget, 0)?;
        while let Some(fragment) = response.chunk().await.map_err(unavailable)? {
            reads.record_bytes(fragment.len());
            reserved.grow(2 * fragment.len())?;
            frames.push(&fragment);
            while let Some(mut frame) = frames.next().map_err(unavailable)? {
                reported = reported.or(frame.varve_omissions.take());
                for one in frame.chunked_series {
                    let (encoded, chunks) = entry(&mut series, one)?;
                    match frame.varve_windows.take() {
                        Some(windows) => reserved.grow(add_windows(encoded, windows, chunks)?)?,
                        None => encoded.chunks.extend(chunks),
                    }
                }
            }
        }
        frames.end().map_err(unavailable)?;
        let omissions = match reported {
            Some(reported) => read_omissions(reported),
            None => header_omissions(coverage),
        };
        Ok(ReadResult { series, reserved, omissions })
    }

    /// Starts a read whose series are decoded one frame at a time. Fails if samples are missing.
    pub(crate) async fn stream(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> Result<FrameReader, Failure> {
        let response = self.start_read(origin, matchers, (range, None)).await?;
        header_omissions(Coverage::of(&response)).require_complete().map_err(Failure::Refused)?;
        Ok(FrameReader { response, frames: Frames::default(), range })
    }

    async fn start_read(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        (range, columns): (TimeRange, Option<RollupNeeds>),
    ) -> Result<Response, Failure> {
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
        let columns = columns.and_then(|columns| serde_json::to_string(&columns).ok());
        let request = columns
            .into_iter()
            .fold(request, |request, columns| request.header(ROLLUP_COLUMNS_HEADER, columns));
        let response = self.send(request, origin).await?;
        let content_type = response
            .headers()
            .get("content-type")
            .and_then(|content_type| content_type.to_str().ok());
        if !content_type.is_some_and(|content_type| content_type.starts_with(STREAMED)) {
            return Err(Failure::Unavailable(
                "the server did not return a streamed remote read response".to_owned(),
            ));
        }
        Ok(response)
    }
}

/// A streamed remote read response.
pub(crate) struct FrameReader {
    response: Response,
    frames: Frames,
    range: TimeRange,
}

impl FrameReader {
    /// Returns the series of the next frame, or `None` at the end of the response.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Series>>, Failure> {
        loop {
            if let Some(frame) = self.frames.next().map_err(unavailable)? {
                let mut series = Vec::new();
                for one in frame.chunked_series {
                    let (encoded, chunks) = entry(&mut series, one)?;
                    encoded.chunks.extend(chunks);
                }
                let series = series.iter().map(|encoded| decoded(encoded, self.range));
                return series.collect::<Result<_, _>>().map(Some).map_err(unavailable);
            }
            match self.response.chunk().await.map_err(unavailable)? {
                Some(fragment) => self.frames.push(&fragment),
                None => return self.frames.end().map(|()| None).map_err(unavailable),
            }
        }
    }
}

/// Returns the omissions of a response without Varve's extensions. Release 0.2.0 returns the kept samples
/// of its rollups as if they were all samples, and omits a series without kept samples in the range.
fn header_omissions(coverage: Option<Coverage>) -> Omissions {
    let mut resolutions = coverage.iter().flat_map(|coverage| &coverage.resolutions);
    let lacks_windows = resolutions.any(|resolution| resolution != "raw");
    let text = "it has only rollups for part of this time range, and this query needs their \
                aggregates, which only a Varve cluster of release 0.3.0 or later can send";
    let lacks_windows = lacks_windows.then(|| text.to_owned());
    missing_data(
        lacks_windows.into_iter().chain(coverage.and_then(Coverage::into_warning)).collect(),
    )
}

/// Adds the windows of one frame to their series. Returns their memory in bytes.
fn add_windows(
    series: &mut EncodedSeries,
    message: v1::VarveWindows,
    sums: Vec<Chunk>,
) -> Result<usize, Failure> {
    let sums = decoded(&EncodedSeries::new(series.labels.clone(), sums), TimeRange::ALL);
    let windows =
        read_windows(message, sums.map_err(unavailable)?.histograms).ok_or_else(|| {
            Failure::Unavailable(format!("series {} has malformed rollup windows", series.labels))
        })?;
    let bytes = windows.memory();
    series.windows.push(windows);
    Ok(bytes)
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

/// Returns the entry of `all` for the series of a frame, and the frame's chunks. A long series can span
/// several frames.
fn entry(
    all: &mut Vec<EncodedSeries>,
    one: v1::ChunkedSeries,
) -> Result<(&mut EncodedSeries, Vec<Chunk>), Failure> {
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
    if all.last().is_none_or(|last| last.labels != labels) {
        all.push(EncodedSeries::new(labels, Vec::new()));
    }
    let last = all.len() - 1;
    Ok((&mut all[last], chunks))
}
