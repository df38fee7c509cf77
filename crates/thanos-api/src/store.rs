//! `Store`: series, and the names and values of their labels.

use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status};
use varve_api::{Answer, Batches, SamplesQuery, SeriesQuery};
use varve_model::{Error, ErrorKind, Labels, Matcher, Series, TenantId};
use varve_promql::source::Reservation;
use varve_tsdb::StartTimestamps;
use varve_wire::thanos::series_response::Result as Frame;
use varve_wire::thanos::store_server::Store;
use varve_wire::thanos::{
    self, AggrChunk, LabelNamesRequest, LabelNamesResponse, LabelValuesRequest,
    LabelValuesResponse, SeriesRequest, SeriesResponse, put_labels,
};

use crate::Endpoint;
use crate::endpoint::refused;

type Frames = BoxStream<'static, Result<SeriesResponse, Status>>;

#[tonic::async_trait]
impl Store for Endpoint {
    type SeriesStream = Frames;

    async fn series(&self, request: Request<SeriesRequest>) -> Result<Response<Frames>, Status> {
        let tenant = self.tenant(&request)?;
        let request = request.into_inner();
        let Some(matchers) = self.own(&request.matchers)? else {
            return Ok(Response::new(stream::empty().boxed()));
        };
        let limit = at_most(request.limit);
        let frames = match request.skip_chunks {
            true => self.labels_only(tenant, matchers, request).await?,
            false => self.samples(tenant, matchers, request).await?,
        };
        Ok(Response::new(frames.take(limit).boxed()))
    }

    async fn label_names(
        &self,
        request: Request<LabelNamesRequest>,
    ) -> Result<Response<LabelNamesResponse>, Status> {
        let tenant = self.tenant(&request)?;
        let request = request.into_inner();
        let Some(matchers) = self.own(&request.matchers)? else {
            return Ok(Response::new(Default::default()));
        };
        let query = self.list(&tenant, matchers, (request.start, request.end)).await?;
        let (mut names, warnings) = whole(self.querier.labels(tenant, query).await).await?;
        if !names.is_empty() {
            names.push(self.label.name().to_owned());
        }
        names.sort_unstable();
        names.dedup();
        names.retain(|name| !request.without_replica_labels.contains(name));
        names.truncate(at_most(request.limit));
        Ok(Response::new(LabelNamesResponse { names, warnings }))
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
        let matchers = self.own(&request.matchers)?;
        let Some(matchers) =
            matchers.filter(|_| !request.without_replica_labels.contains(&request.label))
        else {
            return Ok(Response::new(Default::default()));
        };
        let query = self.list(&tenant, matchers, (request.start, request.end)).await?;
        if request.label != self.label.name() {
            let values = self.querier.label_values(tenant, request.label, query).await;
            let (mut values, warnings) = whole(values).await?;
            values.truncate(at_most(request.limit));
            return Ok(Response::new(LabelValuesResponse { values, warnings }));
        }
        // It is there whatever series there are; with matchers, if any has it.
        let mut warnings = Vec::new();
        let is_there = query.selectors.is_empty() || {
            let query = SeriesQuery { limit: 1, ..query };
            let (any, said) = whole(self.querier.series(tenant, query).await).await?;
            warnings = said;
            !any.is_empty()
        };
        let values = is_there.then(|| self.label.value().to_owned()).into_iter().collect();
        Ok(Response::new(LabelValuesResponse { values, warnings }))
    }
}

impl Endpoint {
    /// Series with chunks, sorted as they are called there.
    async fn samples(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        request: SeriesRequest,
    ) -> Result<Frames, Status> {
        let range = self.raw(&tenant, (request.min_time, request.max_time)).await?;
        let query = SamplesQuery {
            selectors: vec![matchers],
            range,
            renamed: Some(self.names(request.without_replica_labels)),
        };
        let read = self.querier.read(tenant, query).await.map_err(refused)?;
        let lacks = read.coverage.contains("\"complete\":false");
        let lacks = lacks.then_some(Ok(Frame::Warning(read.coverage)));
        let series = read.batches.map_ok(|batch| {
            let frames: Vec<_> = batch.series.iter().map(series).collect();
            stream::iter(frames).inspect(move |_| {
                // Charged until the next one is taken.
                let _held = &batch.reserved;
            })
        });
        let frames = stream::iter(lacks).chain(series.try_flatten());
        Ok(frames.map(|frame| response(frame.map_err(refused)?)).boxed())
    }

    /// Series without chunks, in the same order.
    async fn labels_only(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        request: SeriesRequest,
    ) -> Result<Frames, Status> {
        let query = self.list(&tenant, matchers, (request.min_time, request.max_time)).await?;
        let name = self.names(request.without_replica_labels);
        let Answer { value, warnings, .. } =
            self.querier.series(tenant, query).await.map_err(refused)?;
        let batches: Vec<(Vec<Labels>, Reservation)> =
            value.try_collect().await.map_err(refused)?;
        let (all, charges): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
        let mut all: Vec<Labels> = all.into_iter().flatten().map(|labels| name(&labels)).collect();
        all.sort_unstable();
        all.dedup();
        let series = all.into_iter().map(move |labels| {
            let _held = &charges;
            Frame::Series(thanos::Series { labels: put_labels(&labels), chunks: Vec::new() })
        });
        let frames = warnings.into_iter().map(Frame::Warning).chain(series);
        Ok(stream::iter(frames.map(response)).boxed())
    }

    /// What the own series are called there.
    fn names(&self, without: Vec<String>) -> Arc<dyn Fn(&Labels) -> Labels + Send + Sync> {
        let label = self.label.clone();
        Arc::new(move |labels| {
            let labels = label.add(labels);
            match without.is_empty() {
                true => labels,
                false => labels.filter(|name| !without.iter().any(|replica| replica == name)),
            }
        })
    }

    async fn list(
        &self,
        tenant: &TenantId,
        matchers: Vec<Matcher>,
        times: (i64, i64),
    ) -> Result<SeriesQuery, Status> {
        let range = Some(self.raw(tenant, times).await?);
        let selectors = Some(matchers).filter(|all| !all.is_empty()).into_iter().collect();
        Ok(SeriesQuery { selectors, range, ..SeriesQuery::default() })
    }
}

fn at_most(limit: i64) -> usize {
    usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

fn response(frame: Frame) -> Result<SeriesResponse, Status> {
    Ok(SeriesResponse { result: Some(frame) })
}

/// A series as Thanos reads it, which has no chunks with start timestamps.
fn series(series: &Series) -> Result<Frame, Error> {
    let chunks = varve_tsdb::chunks(&series.floats, &series.histograms, StartTimestamps::Dropped);
    let chunk = |chunk: Result<varve_tsdb::Chunk, _>| {
        let chunk =
            chunk.map_err(|e| Error::new(ErrorKind::Corrupt, format!("{}: {e}", series.labels)))?;
        // Prometheus' own numbers begin with 1.
        let r#type = chunk.encoding as i32 - 1;
        let raw = Some(thanos::Chunk { r#type, data: chunk.data.into() });
        Ok(AggrChunk { min_time: chunk.min_time, max_time: chunk.max_time, raw })
    };
    let chunks = chunks.map(chunk).collect::<Result<_, Error>>()?;
    Ok(Frame::Series(thanos::Series { labels: put_labels(&series.labels), chunks }))
}

/// All of a list, with what has to be said of it.
async fn whole<T>(
    answer: Result<Answer<Batches<T>>, Error>,
) -> Result<(Vec<T>, Vec<String>), Status> {
    let Answer { value, warnings, .. } = answer.map_err(refused)?;
    let batches: Vec<(Vec<T>, Reservation)> = value.try_collect().await.map_err(refused)?;
    Ok((batches.into_iter().flat_map(|(some, _)| some).collect(), warnings))
}
