//! Reads series and their chunks through the StoreAPI, in the finest resolution that exists.
//!
//! A store gateway returns the coarsest resolution that a request allows, and fills gaps only with
//! finer blocks. Each resolution therefore needs its own request.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join;
use prost::Message;
use varve_model::rollup::Resolution;
use varve_model::{Labels, Matcher, TimeRange, TimeRanges};
use varve_promql::source::{MemoryBudget, ReadStats, Reservation};
use varve_runtime::{Clock, SystemClock};
use varve_tsdb::downsampled::{DownsampledChunk, raw_range};
use varve_tsdb::{Aggregates, Chunk, Encoding};
use varve_wire::thanos::series_response::Result as Frame;
use varve_wire::thanos::{
    self as wire, Aggr, AggrChunk, PartialResponseStrategy, Series, SeriesRequest,
    from_thanos_labels,
};

use super::{StoreClient, failure, times};
use crate::Origin;
use crate::batches::EncodedSeries;
use crate::client::{Failure, ReadResult, missing_data, unavailable};

/// The shortest raw retention that Thanos accepts if it downsamples, in milliseconds.
pub(super) const MIN_RAW_RETENTION: i64 = 40 * 60 * 60 * 1000;
/// The aggregates of floats. Native histograms have only the first three.
const AGGREGATES: [Aggr; 5] = [Aggr::Count, Aggr::Sum, Aggr::Counter, Aggr::Min, Aggr::Max];
/// The error of a store gateway for a request that includes the minimum of a native histogram.
const NO_MINIMUM: &str = "aggregate min does not exist";

/// Returns the one-hour windows of `range` whose raw samples may have expired, if there are any.
pub(super) fn expirable(range: TimeRange) -> Option<TimeRange> {
    let end = range.end.min(SystemClock.now_ms() - MIN_RAW_RETENTION);
    (range.start < end).then(|| {
        let hours = TimeRange { end, ..range }.whole(Resolution::Hour.ms());
        // A window of Thanos includes its start and excludes its end.
        TimeRange::between(hours.start, hours.end - 1)
    })
}

/// The arguments that the requests of one read share.
struct Read<'a> {
    client: &'a StoreClient,
    origin: &'a Origin,
    matchers: &'a [Matcher],
    budget: &'a Arc<dyn MemoryBudget>,
    stats: &'a ReadStats,
}

/// The chunks of one or more responses.
struct Chunks {
    series: BTreeMap<Labels, EncodedSeries>,
    reserved: Reservation,
    notes: Vec<String>,
}

impl StoreClient {
    /// Reads the matching series, with the chunks that overlap `range`.
    pub(super) async fn read_chunks(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        range: TimeRange,
        (budget, stats): (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        let read = Read { client: self, origin, matchers, budget, stats };
        let Some(old) = expirable(range) else {
            return Ok(read.request(range, Resolution::Raw, &[]).await?.into());
        };
        // The coarse response cannot replace the raw request even if it has no downsampled chunk:
        // a downsampled block omits NaN series, and hides the raw blocks that it overlaps.
        let raw = read.request(raw_range(range), Resolution::Raw, &[]);
        let (mut all, coarse) = try_join(raw, read.downsampled(old, Resolution::Hour)).await?;
        all.extend(coarse)?;
        if let Some(hours) = all.remove_redundant(old) {
            all.extend(read.downsampled(hours, Resolution::FiveMinutes).await?)?;
            all.remove_redundant(old);
        }
        Ok(all.into())
    }

    /// Calls `on_series` for each series in the response. A series may appear more than once.
    pub(super) async fn each_series(
        &self,
        origin: &Origin,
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
        let response = self.store().series(self.request(origin, request)).await.map_err(failure)?;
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

impl Read<'_> {
    /// Requests the downsampled chunks up to the resolution `coarsest`.
    async fn downsampled(&self, range: TimeRange, coarsest: Resolution) -> Result<Chunks, Failure> {
        match self.request(range, coarsest, &AGGREGATES).await {
            Err(Failure::Unavailable(cause)) if cause.contains(NO_MINIMUM) => {
                self.request(range, coarsest, &AGGREGATES[..3]).await
            }
            result => result,
        }
    }

    /// Sends one request. If `coarsest` allows downsampled chunks, raw chunks are discarded.
    async fn request(
        &self,
        range: TimeRange,
        coarsest: Resolution,
        aggregates: &[Aggr],
    ) -> Result<Chunks, Failure> {
        let (min_time, max_time) = times(range);
        let request = SeriesRequest {
            min_time,
            max_time,
            max_resolution_window: coarsest.ms(),
            aggregates: aggregates.iter().map(|aggregate| *aggregate as i32).collect(),
            ..SeriesRequest::default()
        };
        let (mut series, mut notes) = (BTreeMap::new(), Vec::new());
        let mut reserved = Reservation::new(self.budget, 0)?;
        let on_series = |mut one: Series| {
            self.stats.record_bytes(one.encoded_len());
            one.chunks.retain(|chunk| coarsest == Resolution::Raw || chunk.raw.is_none());
            if one.chunks.is_empty() {
                return Ok(());
            }
            reserved.grow(one.encoded_len())?;
            let labels = from_thanos_labels(&one.labels).map_err(unavailable)?;
            let encoded = entry(&mut series, labels);
            for chunk in one.chunks {
                reserved.grow(add(encoded, chunk, coarsest)?)?;
            }
            Ok(())
        };
        self.stats.record_request();
        self.client.each_series(self.origin, self.matchers, request, on_series, &mut notes).await?;
        Ok(Chunks { series, reserved, notes })
    }
}

impl Chunks {
    /// Adds the downsampled chunks of `other`.
    fn extend(&mut self, other: Self) -> Result<(), Failure> {
        let Self { series, reserved, notes } = other;
        let bytes = reserved.bytes();
        drop(reserved);
        self.reserved.grow(bytes)?;
        for (labels, more) in series {
            entry(&mut self.series, labels).downsampled.extend(more.downsampled);
        }
        self.notes.extend(notes);
        Ok(())
    }

    /// Removes each downsampled chunk whose windows in `range` all exist in a finer resolution.
    /// Returns the time span of the one-hour windows that are still needed.
    fn remove_redundant(&mut self, range: TimeRange) -> Option<TimeRange> {
        let mut hours: Option<TimeRange> = None;
        for EncodedSeries { chunks, downsampled, .. } in self.series.values_mut() {
            let raw = chunks.iter().map(|chunk| TimeRange::between(chunk.min_time, chunk.max_time));
            let raw: TimeRanges = raw.collect();
            let fine = downsampled.iter().filter(|chunk| chunk.resolution != Resolution::Hour);
            let fine: TimeRanges = fine.flat_map(DownsampledChunk::extents).collect();
            downsampled.retain(|chunk| {
                let is_hour = chunk.resolution == Resolution::Hour;
                let is_covered = |window| raw.overlaps(window) || is_hour && fine.overlaps(window);
                let needed = chunk.extents().filter(|w| w.overlaps(&range) && !is_covered(*w));
                let span = needed.reduce(TimeRange::hull);
                hours = hours.into_iter().chain(span.filter(|_| is_hour)).reduce(TimeRange::hull);
                span.is_some()
            });
        }
        hours
    }
}

impl From<Chunks> for ReadResult {
    fn from(Chunks { series, reserved, notes }: Chunks) -> Self {
        Self { series: series.into_values().collect(), reserved, omissions: missing_data(notes) }
    }
}

fn entry(all: &mut BTreeMap<Labels, EncodedSeries>, labels: Labels) -> &mut EncodedSeries {
    all.entry(labels).or_insert_with_key(|labels| EncodedSeries::new(labels.clone(), Vec::new()))
}

/// Adds a chunk to `series`. Returns the bytes that it uses in addition to its encoded size.
fn add(
    series: &mut EncodedSeries,
    chunk: AggrChunk,
    coarsest: Resolution,
) -> Result<usize, Failure> {
    let AggrChunk { min_time, max_time, raw, count, sum, min, max, counter } = chunk;
    let labels = &series.labels;
    let invalid = |detail: String| Failure::Unavailable(format!("series {labels} has {detail}"));
    let convert = |chunk: Option<wire::Chunk>| {
        let Some(wire::Chunk { r#type, data }) = chunk else { return Ok(None) };
        // Prometheus numbers its chunk encodings from 1, while Thanos numbers them from 0.
        let encoding = Encoding::from_number(r#type.saturating_add(1))
            .ok_or_else(|| invalid(format!("a chunk with unknown encoding {}", r#type)))?;
        Ok::<_, Failure>(Some(Chunk { encoding, min_time, max_time, data: data.to_vec() }))
    };
    if coarsest == Resolution::Raw {
        let raw = convert(raw)?.ok_or_else(|| invalid("a chunk without samples".to_owned()))?;
        series.chunks.push(raw);
        return Ok(0);
    }
    let [count, sum, min, max, counter] = [count, sum, min, max, counter].map(convert);
    let aggregates =
        Aggregates { count: count?, sum: sum?, min: min?, max: max?, counter: counter? };
    let chunk = DownsampledChunk::new(aggregates, coarsest)
        .map_err(|e| invalid(format!("an invalid downsampled chunk: {e}")))?;
    let bytes = size_of::<DownsampledChunk>() + size_of::<i64>() * chunk.extents().count();
    series.downsampled.push(chunk);
    Ok(bytes)
}
