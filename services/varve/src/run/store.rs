//! Dispatch of the gRPC `Store` service. Requests that list blocks go to the store-gateway, and all
//! others go to the ingester.

use futures::stream::BoxStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, async_trait};
use varve_ingester::Ingester;
use varve_store_gateway::Gateway;
use varve_store_rpc::in_process::{InProcessSource, PartStream};
use varve_wire::v1;
use varve_wire::v1::store_server::Store;

/// The series sources in this process.
#[derive(Clone, Default)]
pub(super) struct Stores {
    pub(super) heads: Option<Ingester>,
    pub(super) blocks: Option<Gateway>,
}

/// Dispatches a trait method call to the role that serves the request's scope.
macro_rules! dispatch {
    ($self:ident, $call:path, $request:ident, $scope:expr) => {{
        let reads_blocks = $scope.as_ref().is_some_and(|s| !s.blocks.is_empty());
        match (reads_blocks, &$self.blocks, &$self.heads) {
            (true, Some(gateway), _) => $call(gateway, $request).await,
            (false, _, Some(ingester)) => $call(ingester, $request).await,
            (true, None, _) => {
                Err(Status::unimplemented("this process does not have the store-gateway role"))
            }
            (false, _, None) => {
                Err(Status::unimplemented("this process does not have the ingester role"))
            }
        }
    }};
}

#[async_trait]
impl InProcessSource for Stores {
    async fn select(&self, request: v1::SelectRequest) -> Result<PartStream, Status> {
        dispatch!(self, InProcessSource::select, request, request.scope)
    }
}

#[async_trait]
impl Store for Stores {
    type SelectStream = BoxStream<'static, Result<v1::SelectFrame, Status>>;
    type SeriesStream = ReceiverStream<Result<v1::SeriesFrame, Status>>;
    type UsageStream = BoxStream<'static, Result<v1::UsageFrame, Status>>;

    async fn select(
        &self,
        request: Request<v1::SelectRequest>,
    ) -> Result<Response<Self::SelectStream>, Status> {
        dispatch!(self, Store::select, request, request.get_ref().scope)
    }

    async fn replicas(
        &self,
        request: Request<v1::ReplicasRequest>,
    ) -> Result<Response<v1::ReplicasResponse>, Status> {
        match &self.heads {
            Some(ingester) => Store::replicas(ingester, request).await,
            None => Err(Status::unimplemented("this process does not have the ingester role")),
        }
    }

    async fn estimate(
        &self,
        request: Request<v1::EstimateRequest>,
    ) -> Result<Response<v1::EstimateResponse>, Status> {
        dispatch!(self, Store::estimate, request, request.get_ref().scope)
    }

    async fn usage(
        &self,
        request: Request<v1::UsageRequest>,
    ) -> Result<Response<Self::UsageStream>, Status> {
        dispatch!(self, Store::usage, request, request.get_ref().scope)
    }

    async fn series(
        &self,
        request: Request<v1::SeriesRequest>,
    ) -> Result<Response<Self::SeriesStream>, Status> {
        dispatch!(self, Store::series, request, request.get_ref().scope)
    }

    async fn label_names(
        &self,
        request: Request<v1::LabelNamesRequest>,
    ) -> Result<Response<v1::LabelsResponse>, Status> {
        dispatch!(self, Store::label_names, request, request.get_ref().scope)
    }

    async fn label_values(
        &self,
        request: Request<v1::LabelValuesRequest>,
    ) -> Result<Response<v1::LabelsResponse>, Status> {
        dispatch!(self, Store::label_values, request, request.get_ref().scope)
    }

    async fn exemplars(
        &self,
        request: Request<v1::ExemplarsRequest>,
    ) -> Result<Response<v1::ExemplarsResponse>, Status> {
        dispatch!(self, Store::exemplars, request, request.get_ref().scope)
    }

    async fn metadata(
        &self,
        request: Request<v1::MetadataRequest>,
    ) -> Result<Response<v1::MetadataResponse>, Status> {
        dispatch!(self, Store::metadata, request, request.get_ref().scope)
    }

    async fn cardinality(
        &self,
        request: Request<v1::CardinalityRequest>,
    ) -> Result<Response<v1::CardinalityResponse>, Status> {
        dispatch!(self, Store::cardinality, request, request.get_ref().scope)
    }
}
