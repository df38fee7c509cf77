//! The store-gateway's gRPC and in-process service implementations. Each method calls its handler
//! and counts the outcome.

use futures::stream::{BoxStream, StreamExt};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, async_trait};
use varve_store_rpc::frames;
use varve_store_rpc::in_process::{InProcessSource, PartStream};
use varve_wire::v1;
use varve_wire::v1::store_server::Store;

use crate::Gateway;

#[async_trait]
impl InProcessSource for Gateway {
    async fn select(&self, request: v1::SelectRequest) -> Result<PartStream, Status> {
        let result = self.run_select(request).await;
        self.metrics.request("select", &result);
        Ok(ReceiverStream::new(result?).boxed())
    }
}

#[async_trait]
impl Store for Gateway {
    type SelectStream = BoxStream<'static, Result<v1::SelectFrame, Status>>;
    type SeriesStream = ReceiverStream<Result<v1::SeriesFrame, Status>>;
    type UsageStream = BoxStream<'static, Result<v1::UsageFrame, Status>>;

    async fn select(
        &self,
        request: Request<v1::SelectRequest>,
    ) -> Result<Response<Self::SelectStream>, Status> {
        frames::serve_select(self, request.into_inner()).await.map(Response::new)
    }

    async fn estimate(
        &self,
        request: Request<v1::EstimateRequest>,
    ) -> Result<Response<v1::EstimateResponse>, Status> {
        let result = self.run_estimate(request.into_inner()).await;
        self.metrics.request("estimate", &result);
        result.map(Response::new)
    }

    async fn usage(
        &self,
        request: Request<v1::UsageRequest>,
    ) -> Result<Response<Self::UsageStream>, Status> {
        let result = self.run_usage(request.into_inner()).await;
        self.metrics.request("usage", &result);
        result.map(|frames| Response::new(Box::pin(ReceiverStream::new(frames)) as _))
    }

    async fn series(
        &self,
        request: Request<v1::SeriesRequest>,
    ) -> Result<Response<Self::SeriesStream>, Status> {
        let result = self.run_series(request.into_inner()).await;
        self.metrics.request("series", &result);
        result.map(|frames| Response::new(ReceiverStream::new(frames)))
    }

    async fn label_names(
        &self,
        request: Request<v1::LabelNamesRequest>,
    ) -> Result<Response<v1::LabelsResponse>, Status> {
        let result = self.run_label_names(request.into_inner()).await;
        self.metrics.request("label_names", &result);
        result.map(Response::new)
    }

    async fn label_values(
        &self,
        request: Request<v1::LabelValuesRequest>,
    ) -> Result<Response<v1::LabelsResponse>, Status> {
        let result = self.run_label_values(request.into_inner()).await;
        self.metrics.request("label_values", &result);
        result.map(Response::new)
    }

    async fn exemplars(
        &self,
        request: Request<v1::ExemplarsRequest>,
    ) -> Result<Response<v1::ExemplarsResponse>, Status> {
        let result = self.run_exemplars(request.into_inner()).await;
        self.metrics.request("exemplars", &result);
        result.map(Response::new)
    }

    async fn metadata(
        &self,
        request: Request<v1::MetadataRequest>,
    ) -> Result<Response<v1::MetadataResponse>, Status> {
        let result = self.run_metadata(request.into_inner()).await;
        self.metrics.request("metadata", &result);
        result.map(Response::new)
    }

    async fn replicas(
        &self,
        _: Request<v1::ReplicasRequest>,
    ) -> Result<Response<v1::ReplicasResponse>, Status> {
        Err(Status::unimplemented("store-gateways do not host partition replicas"))
    }

    async fn cardinality(
        &self,
        _: Request<v1::CardinalityRequest>,
    ) -> Result<Response<v1::CardinalityResponse>, Status> {
        Err(Status::unimplemented(
            "store-gateways do not serve cardinality statistics of recent series",
        ))
    }
}
