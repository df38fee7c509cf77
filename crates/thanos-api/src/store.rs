//! The `Store` service: series, label names and label values.

use std::mem::take;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status};
use varve_model::{
    Column, Error, ErrorKind, Labels, Matcher, Omissions, Series, Severity, TenantId, TimeRange,
    TimeRanges,
};
use varve_promql::source::{DecodedBatch, Reservation};
use varve_service::{
    Batches, ClusterOptions, QueryResponse, ResponseMemory, SamplesQuery, SeriesQuery,
};
use varve_tsdb::StartTimestamps;
use varve_wire::thanos::series_response::Result as Frame;
use varve_wire::thanos::store_server::Store;
use varve_wire::thanos::{
    self, AggrChunk, LabelNamesRequest, LabelNamesResponse, LabelValuesRequest,
    LabelValuesResponse, PartialResponseStrategy, SeriesRequest, SeriesResponse, to_thanos_labels,
};

use crate::Endpoint;
use crate::endpoint::{respond, to_status};

type Frames = BoxStream<'static, Result<SeriesResponse, Status>>;

#[tonic::async_trait]
impl Store for Endpoint {
    type SeriesStream = Frames;

    async fn series(&self, request: Request<SeriesRequest>) -> Result<Response<Frames>, Status> {
        let tenant = self.tenant(&request)?;
        let request = request.into_inner();
        let (matchers, _memory) = self
            .convert_matchers(&tenant, &request.matchers, &request.without_replica_labels)
            .await?;
        let Some(matchers) = matchers else {
            return Ok(Response::new(stream::empty().boxed()));
        };
        let limit = limit_or_max(request.limit);
        let (frames, memory) = match request.skip_chunks {
            true => self.labels_only(tenant.clone(), matchers, request).await?,
            false => self.samples(tenant.clone(), matchers, request).await?,
        };
        Ok(respond(tenant, frames.take(limit).boxed(), memory))
    }

    async fn label_names(
        &self,
        request: Request<LabelNamesRequest>,
    ) -> Result<Response<LabelNamesResponse>, Status> {
        let tenant = self.tenant(&request)?;
        let request = request.into_inner();
        let (matchers, _memory) = self
            .convert_matchers(&tenant, &request.matchers, &request.without_replica_labels)
            .await?;
        let Some(matchers) = matchers else {
            return Ok(Response::new(Default::default()));
        };
        let clusters =
            partial_options(request.partial_response_disabled, request.partial_response_strategy);
        let query = series_query(matchers, (request.start, request.end), clusters);
        let names = self.querier.labels(tenant.clone(), query).await;
        let (mut names, warnings, memory) = collect_list(names).await?;
        if !names.is_empty() {
            names.push(self.label.name().to_owned());
        }
        names.sort_unstable();
        names.dedup();
        names.retain(|name| !request.without_replica_labels.contains(name));
        names.truncate(limit_or_max(request.limit));
        Ok(respond(tenant, LabelNamesResponse { names, warnings }, memory))
    }

    async fn label_values(
        &self,
        request: Request<LabelValuesRequest>,
    ) -> Result<Response<LabelValuesResponse>, Status> {
        let tenant = self.tenant(&request)?;
        let request = request.into_inner();
        if request.label.is_empty() {
            return Err(Status::invalid_argument("label name parameter cannot be empty"));
        }
        let (matchers, _memory) = self
            .convert_matchers(&tenant, &request.matchers, &request.without_replica_labels)
            .await?;
        let Some(matchers) =
            matchers.filter(|_| !request.without_replica_labels.contains(&request.label))
        else {
            return Ok(Response::new(Default::default()));
        };
        let clusters =
            partial_options(request.partial_response_disabled, request.partial_response_strategy);
        let query = series_query(matchers, (request.start, request.end), clusters);
        if request.label != self.label.name() {
            let values = self.querier.label_values(tenant.clone(), request.label, query).await;
            let (mut values, warnings, memory) = collect_list(values).await?;
            values.truncate(limit_or_max(request.limit));
            return Ok(respond(tenant, LabelValuesResponse { values, warnings }, memory));
        }
        // The request is for the values of the cluster label, which has a single value. Return that
        // value if the request has no matchers or if at least one series matches.
        let mut warnings = Vec::new();
        let has_value = query.selectors.is_empty() || {
            let clusters = ClusterOptions::with_partial_response(true);
            let query = SeriesQuery { limit: 1, clusters, ..query };
            let (any, series_warnings, _) =
                collect_list(self.querier.series(tenant, query).await).await?;
            warnings = series_warnings;
            !any.is_empty()
        };
        let values = has_value.then(|| self.label.value().to_owned()).into_iter().collect();
        Ok(Response::new(LabelValuesResponse { values, warnings }))
    }
}

impl Endpoint {
    /// Streams series with their chunks, sorted by the labels that Thanos sees.
    async fn samples(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        request: SeriesRequest,
    ) -> Result<(Frames, Option<ResponseMemory>), Status> {
        let range = TimeRange::between(request.min_time, request.max_time);
        let clusters =
            partial_options(request.partial_response_disabled, request.partial_response_strategy);
        let query = SamplesQuery {
            partial_response: clusters.partial_response,
            label_rewriter: Some(self.relabeler(request.without_replica_labels)),
            ..SamplesQuery::new(matchers, range)
        };
        let read = self.querier.read(tenant, query).await.map_err(to_status)?;
        let warnings = missing_samples(&read.omissions).into_iter().map(Frame::Warning).map(Ok);
        let series = read.batches.map_ok(|mut batch| {
            remove_estimates(&mut batch);
            let frames: Vec<_> = batch.series.iter().map(series).collect();
            stream::iter(frames).inspect(move |_| {
                // Keep the batch's memory reserved until the next batch is polled.
                let _reservation = &batch.reserved;
            })
        });
        let frames = stream::iter(warnings).chain(series.try_flatten());
        let frames = frames.map(|frame| response(frame.map_err(to_status)?));
        Ok((frames.boxed(), Some(ResponseMemory::new(read.budget))))
    }

    /// Streams series without chunks, sorted by the labels that Thanos sees.
    async fn labels_only(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        request: SeriesRequest,
    ) -> Result<(Frames, Option<ResponseMemory>), Status> {
        let clusters =
            partial_options(request.partial_response_disabled, request.partial_response_strategy);
        let query = series_query(matchers, (request.min_time, request.max_time), clusters);
        let name = self.relabeler(request.without_replica_labels);
        let found = self.querier.series(tenant, query).await;
        let (all, warnings, memory) = collect_list(found).await?;
        // Sort when the stream is first polled, which happens off the serving threads.
        let series = stream::once(async move {
            let mut all: Vec<Labels> = all.into_iter().map(|labels| name(&labels)).collect();
            all.sort_unstable();
            all.dedup();
            stream::iter(all)
        });
        let series = series.flatten().map(|labels| {
            Frame::Series(thanos::Series { labels: to_thanos_labels(&labels), chunks: Vec::new() })
        });
        let frames = stream::iter(warnings).map(Frame::Warning).chain(series);
        Ok((frames.map(response).boxed(), memory))
    }

    /// Returns a function that adds the cluster label and removes the replica labels in `without`.
    fn relabeler(&self, without: Vec<String>) -> Arc<dyn Fn(&Labels) -> Labels + Send + Sync> {
        let label = self.label.clone();
        Arc::new(move |labels| {
            let labels = label.add(labels);
            match without.is_empty() {
                true => labels,
                false => labels.filter(|name| !without.iter().any(|replica| replica == name)),
            }
        })
    }
}

/// Returns the query for an inclusive time range.
fn series_query(
    matchers: Vec<Matcher>,
    (first, last): (i64, i64),
    clusters: ClusterOptions,
) -> SeriesQuery {
    let selectors = Some(matchers).filter(|all| !all.is_empty()).into_iter().collect();
    SeriesQuery { selectors, range: Some(TimeRange::between(first, last)), limit: 0, clusters }
}

/// Returns the options for the partial response fields of a request.
pub(crate) fn partial_options(is_disabled: bool, strategy: i32) -> ClusterOptions {
    ClusterOptions::with_partial_response(
        !is_disabled && strategy == PartialResponseStrategy::Warn as i32,
    )
}

/// Returns the warnings of a response. Thanos fails a strict query for any warning, so only missing
/// samples get one.
pub(crate) fn missing_samples(omissions: &Omissions) -> Vec<String> {
    let missing = omissions.iter().filter(|(kind, _)| kind.severity() == Severity::Missing);
    missing.map(|(_, text)| text.to_owned()).collect()
}

/// Removes the samples of imported rollups, which Thanos would mistake for raw samples.
fn remove_estimates(batch: &mut DecodedBatch) {
    for (one, windows) in batch.series.iter_mut().zip(take(&mut batch.windows)) {
        let raw = TimeRanges::from(TimeRange::ALL).without(&windows.ranges.into_iter().collect());
        one.floats = take(&mut one.floats).within(&raw);
        one.histograms = take(&mut one.histograms).within(&raw);
    }
    batch.series.retain(|one| !one.is_empty());
}

fn limit_or_max(limit: i64) -> usize {
    usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

fn response(frame: Frame) -> Result<SeriesResponse, Status> {
    Ok(SeriesResponse { result: Some(frame) })
}

/// Encodes a series for Thanos. Start timestamps are dropped because Thanos chunks lack them.
fn series(series: &Series) -> Result<Frame, Error> {
    let chunks = varve_tsdb::chunks(&series.floats, &series.histograms, StartTimestamps::Dropped);
    let chunk = |chunk: Result<varve_tsdb::Chunk, _>| {
        let chunk = chunk.map_err(|e| {
            Error::new(
                ErrorKind::Corrupt,
                format!("failed to encode series {}: {e}", series.labels),
            )
        })?;
        // Prometheus numbers chunk encodings from 1, Thanos from 0.
        let r#type = chunk.encoding as i32 - 1;
        let raw = Some(thanos::Chunk { r#type, data: chunk.data.into() });
        Ok(AggrChunk {
            min_time: chunk.min_time,
            max_time: chunk.max_time,
            raw,
            ..AggrChunk::default()
        })
    };
    let chunks = chunks.map(chunk).collect::<Result<_, Error>>()?;
    Ok(Frame::Series(thanos::Series { labels: to_thanos_labels(&series.labels), chunks }))
}

/// Collects a streamed list and returns it with its warnings and its reserved memory.
async fn collect_list<T>(
    response: Result<QueryResponse<Batches<T>>, Error>,
) -> Result<(Vec<T>, Vec<String>, Option<ResponseMemory>), Status> {
    let QueryResponse { value, omissions, .. } = response.map_err(to_status)?;
    let warnings = missing_samples(&omissions);
    let batches: Vec<(Vec<T>, Reservation)> = value.try_collect().await.map_err(to_status)?;
    let (batches, reserved): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
    Ok((batches.into_iter().flatten().collect(), warnings, ResponseMemory::holding(reserved)))
}
