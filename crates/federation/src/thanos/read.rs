//! Reads series and their chunks through the StoreAPI.

use std::sync::Arc;

use prost::Message;
use varve_model::{Labels, Matcher, TimeRange};
use varve_promql::source::{MemoryBudget, ReadStats, Reservation};
use varve_tsdb::{Chunk, Encoding};
use varve_wire::thanos::series_response::Result as Frame;
use varve_wire::thanos::{
    AggrChunk, PartialResponseStrategy, Series, SeriesRequest, from_thanos_labels,
};

use super::{StoreClient, failure, times};
use crate::batches::EncodedSeries;
use crate::client::{Failure, ReadResult, unavailable};

impl StoreClient {
    /// Reads the matching series, with the chunks that overlap `range`.
    pub(super) async fn read_chunks(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        (budget, reads): (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        let (mut series, mut notes) = (Vec::new(), Vec::new());
        let mut reserved = Reservation::new(budget, 0)?;
        reads.record_request();
        let (min_time, max_time) = times(range);
        let request = SeriesRequest { min_time, max_time, ..SeriesRequest::default() };
        let on_series = |one: Series| {
            reads.record_bytes(one.encoded_len());
            reserved.grow(one.encoded_len())?;
            add(&mut series, one)
        };
        self.each_series(matchers, request, on_series, &mut notes).await?;
        Ok(ReadResult { series, reserved, notes })
    }

    /// Calls `on_series` for each series in the response. A series may appear more than once.
    pub(super) async fn each_series(
        &self,
        matchers: &[Matcher],
        request: SeriesRequest,
        mut on_series: impl FnMut(Series) -> Result<(), Failure> + Send,
        notes: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let request = SeriesRequest {
            matchers: self.matchers(matchers),
            partial_response_disabled: true,
            partial_response_strategy: PartialResponseStrategy::Abort as i32,
            ..request
        };
        let response = self.store().series(self.request(request)).await.map_err(failure)?;
        let mut frames = response.into_inner();
        while let Some(frame) = frames.message().await.map_err(failure)? {
            match frame.result {
                Some(Frame::Series(one)) => on_series(one)?,
                Some(Frame::Batch(some)) => some.series.into_iter().try_for_each(&mut on_series)?,
                Some(Frame::Warning(text)) => notes.push(text),
                // Ignore hints and other frame types.
                None => {}
            }
        }
        Ok(())
    }
}

/// Adds a series, or extends the previous one if it has the same labels.
fn add(all: &mut Vec<EncodedSeries>, one: Series) -> Result<(), Failure> {
    let labels = from_thanos_labels(&one.labels).map_err(unavailable)?;
    let chunks = one.chunks.into_iter().map(|one| chunk(&labels, one));
    let chunks = chunks.collect::<Result<Vec<_>, _>>()?;
    match all.last_mut().filter(|last| last.labels == labels) {
        Some(last) => last.chunks.extend(chunks),
        None => all.push(EncodedSeries { labels, chunks }),
    }
    Ok(())
}

fn chunk(labels: &Labels, chunk: AggrChunk) -> Result<Chunk, Failure> {
    let AggrChunk { min_time, max_time, raw } = chunk;
    let only_sums =
        || Failure::Unavailable(format!("series {labels} has no raw samples in this cluster"));
    let raw = raw.ok_or_else(only_sums)?;
    // Prometheus numbers its chunk encodings from 1, while Thanos numbers them from 0.
    let encoding = Encoding::from_number(raw.r#type + 1);
    let unknown = || {
        Failure::Unavailable(format!(
            "series {labels} has a chunk with unknown encoding {}",
            raw.r#type
        ))
    };
    Ok(Chunk {
        encoding: encoding.ok_or_else(unknown)?,
        min_time,
        max_time,
        data: raw.data.to_vec(),
    })
}
