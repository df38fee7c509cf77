//! `Metadata`: what metric families say of themselves.

use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};
use varve_api::MetadataQuery;
use varve_wire::thanos::metadata_server::Metadata;
use varve_wire::thanos::metric_metadata_response::Result as Frame;
use varve_wire::thanos::{
    Meta, MetricMetadata, MetricMetadataEntry, MetricMetadataRequest, MetricMetadataResponse,
};

use crate::Endpoint;
use crate::endpoint::refused;

type Frames = BoxStream<'static, Result<MetricMetadataResponse, Status>>;

#[tonic::async_trait]
impl Metadata for Endpoint {
    type MetricMetadataStream = Frames;

    async fn metric_metadata(
        &self,
        request: Request<MetricMetadataRequest>,
    ) -> Result<Response<Frames>, Status> {
        let tenant = self.tenant(&request)?;
        let MetricMetadataRequest { metric, limit, .. } = request.into_inner();
        if limit == 0 {
            return Ok(Response::new(stream::empty().boxed()));
        }
        let query = MetadataQuery {
            metric: Some(metric).filter(|metric| !metric.is_empty()),
            // Below 0 there is none.
            limit: usize::try_from(limit).unwrap_or(0),
            ..MetadataQuery::default()
        };
        let found = self.querier.metadata(tenant, query).await.map_err(refused)?;
        let meta = |one: &varve_model::Metadata| Meta {
            r#type: one.kind.as_str().to_owned(),
            help: one.help.to_string(),
            unit: one.unit.to_string(),
        };
        let entry = |(family, said): (String, Vec<varve_model::Metadata>)| {
            (family, MetricMetadataEntry { metas: said.iter().map(meta).collect() })
        };
        let metadata = MetricMetadata { metadata: found.value.into_iter().map(entry).collect() };
        let frames = found.warnings.into_iter().map(Frame::Warning);
        let frames = frames.chain([Frame::Metadata(metadata)]);
        let frames: Vec<_> =
            frames.map(|frame| Ok(MetricMetadataResponse { result: Some(frame) })).collect();
        Ok(Response::new(stream::iter(frames).boxed()))
    }
}
