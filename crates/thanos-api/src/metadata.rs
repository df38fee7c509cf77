//! The `Metadata` service: type, help text and unit of metric families.

use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};
use varve_service::MetadataQuery;
use varve_wire::thanos::metadata_server::Metadata;
use varve_wire::thanos::metric_metadata_response::Result as Frame;
use varve_wire::thanos::{
    Meta, MetricMetadata, MetricMetadataEntry, MetricMetadataRequest, MetricMetadataResponse,
};

use crate::Endpoint;
use crate::endpoint::{respond, to_status};
use crate::store::partial_options;

type Frames = BoxStream<'static, Result<MetricMetadataResponse, Status>>;

#[tonic::async_trait]
impl Metadata for Endpoint {
    type MetricMetadataStream = Frames;

    async fn metric_metadata(
        &self,
        request: Request<MetricMetadataRequest>,
    ) -> Result<Response<Frames>, Status> {
        let tenant = self.tenant(&request)?;
        let MetricMetadataRequest { metric, limit, partial_response_strategy } =
            request.into_inner();
        if limit == 0 {
            return Ok(Response::new(stream::empty().boxed()));
        }
        let query = MetadataQuery {
            metric: Some(metric).filter(|metric| !metric.is_empty()),
            // A negative limit means no limit.
            limit: usize::try_from(limit).unwrap_or(0),
            clusters: partial_options(false, partial_response_strategy),
            ..MetadataQuery::default()
        };
        let response = self.querier.metadata(tenant.clone(), query).await.map_err(to_status)?;
        let meta = |one: &varve_model::Metadata| Meta {
            r#type: one.kind.as_str().to_owned(),
            help: one.help.to_string(),
            unit: one.unit.to_string(),
        };
        let entry = |(family, entries): (String, Vec<varve_model::Metadata>)| {
            (family, MetricMetadataEntry { metas: entries.iter().map(meta).collect() })
        };
        let metadata = MetricMetadata { metadata: response.value.into_iter().map(entry).collect() };
        let frames = response.warnings.into_iter().map(Frame::Warning);
        let frames = frames.chain([Frame::Metadata(metadata)]);
        let frames: Vec<_> =
            frames.map(|frame| Ok(MetricMetadataResponse { result: Some(frame) })).collect();
        Ok(respond(tenant, stream::iter(frames).boxed(), None))
    }
}
