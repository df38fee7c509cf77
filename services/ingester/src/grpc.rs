//! The ingester's gRPC and in-process service implementations. Each method calls its handler and
//! counts the outcome.

use futures::stream::BoxStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, async_trait};
use varve_store_rpc::frames;
use varve_store_rpc::in_process::{InProcessSource, PartStream};
use varve_wire::v1;
use varve_wire::v1::ingest_server::Ingest;
use varve_wire::v1::store_server::Store;

use crate::error::Result as IngesterResult;
use crate::series_handover::HandoverFrames;
use crate::ship::ShipOutcome;
use crate::{Ingester, append_many};

impl Ingester {
    /// Counts the outcome of a call and converts it to a gRPC response.
    fn respond<T>(&self, call: &str, result: IngesterResult<T>) -> Result<Response<T>, Status> {
        self.counted(call, result).map(Response::new)
    }

    /// Runs one append of an `AppendMany` call and counts its outcome.
    async fn counted_append(self, append: v1::AppendRequest) -> Result<v1::AppendResponse, Status> {
        self.counted("append", self.run_append(append).await)
    }

    /// Counts the outcome of a call.
    fn counted<T>(&self, call: &str, result: IngesterResult<T>) -> Result<T, Status> {
        let result = result.map_err(Status::from);
        self.metrics.request(call, &result);
        result
    }
}

#[async_trait]
impl Ingest for Ingester {
    type AppendManyStream = BoxStream<'static, Result<v1::AppendResult, Status>>;
    type HandOverStream = HandoverFrames;

    async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        self.respond("append", self.run_append(request.into_inner()).await)
    }

    async fn append_many(
        &self,
        request: Request<v1::AppendManyRequest>,
    ) -> Result<Response<Self::AppendManyStream>, Status> {
        let append = |request| self.clone().counted_append(request);
        Ok(Response::new(append_many::run(request.into_inner().appends, append).await))
    }

    async fn ship(
        &self,
        request: Request<v1::ShipRequest>,
    ) -> Result<Response<v1::ShipResponse>, Status> {
        let shipped = self.with_leadership(Box::pin(self.run_ship(request.into_inner()))).await;
        let response = |(outcome, mut led): (ShipOutcome, v1::ReplicasResponse)| {
            // The sender repeats the request for these groups, which it does not do after an error.
            for status in &mut led.replicas {
                status.up_to_date &= !outcome.interrupted.contains(&status.replica);
            }
            v1::ShipResponse { blocks: outcome.blocks, leadership: Some(led) }
        };
        self.respond("ship", shipped.map(response))
    }

    async fn release(
        &self,
        request: Request<v1::ReleaseRequest>,
    ) -> Result<Response<v1::ReleaseResponse>, Status> {
        let released = self.with_leadership(Box::pin(self.run_release(request.into_inner()))).await;
        let response = |((), led)| v1::ReleaseResponse { leadership: Some(led) };
        self.respond("release", released.map(response))
    }

    async fn lookup(
        &self,
        request: Request<v1::LookupRequest>,
    ) -> Result<Response<v1::SelectFrame>, Status> {
        self.respond("lookup", self.run_lookup(request.into_inner()).await)
    }

    async fn hand_over(
        &self,
        request: Request<v1::HandOverRequest>,
    ) -> Result<Response<Self::HandOverStream>, Status> {
        match self.counted("hand_over", self.run_hand_over(request.into_inner()).await)? {
            Some(frames) => Ok(Response::new(frames)),
            None => Err(Status::not_found("this ingester has no data of the replica")),
        }
    }
}

#[async_trait]
impl InProcessSource for Ingester {
    async fn select(&self, request: v1::SelectRequest) -> Result<PartStream, Status> {
        self.counted("select", self.run_select(request).await)
    }
}

#[async_trait]
impl Store for Ingester {
    type SelectStream = BoxStream<'static, Result<v1::SelectFrame, Status>>;
    type SeriesStream = ReceiverStream<Result<v1::SeriesFrame, Status>>;
    type UsageStream = BoxStream<'static, Result<v1::UsageFrame, Status>>;

    async fn select(
        &self,
        request: Request<v1::SelectRequest>,
    ) -> Result<Response<Self::SelectStream>, Status> {
        frames::serve_select(self, request.into_inner()).await.map(Response::new)
    }

    async fn replicas(
        &self,
        request: Request<v1::ReplicasRequest>,
    ) -> Result<Response<v1::ReplicasResponse>, Status> {
        self.respond("replicas", Ok(self.run_replicas(request.into_inner()).await))
    }

    async fn estimate(
        &self,
        request: Request<v1::EstimateRequest>,
    ) -> Result<Response<v1::EstimateResponse>, Status> {
        self.respond("estimate", self.run_estimate(request.into_inner()).await)
    }

    async fn usage(
        &self,
        request: Request<v1::UsageRequest>,
    ) -> Result<Response<Self::UsageStream>, Status> {
        self.respond("usage", self.run_usage(request.into_inner()).await)
    }

    async fn series(
        &self,
        request: Request<v1::SeriesRequest>,
    ) -> Result<Response<Self::SeriesStream>, Status> {
        let frames = self.run_series(request.into_inner()).await;
        self.respond("series", frames.map(ReceiverStream::new))
    }

    async fn label_names(
        &self,
        request: Request<v1::LabelNamesRequest>,
    ) -> Result<Response<v1::LabelsResponse>, Status> {
        self.respond("label_names", self.run_label_names(request.into_inner()).await)
    }

    async fn label_values(
        &self,
        request: Request<v1::LabelValuesRequest>,
    ) -> Result<Response<v1::LabelsResponse>, Status> {
        self.respond("label_values", self.run_label_values(request.into_inner()).await)
    }

    async fn exemplars(
        &self,
        request: Request<v1::ExemplarsRequest>,
    ) -> Result<Response<v1::ExemplarsResponse>, Status> {
        self.respond("exemplars", self.run_exemplars(request.into_inner()).await)
    }

    async fn metadata(
        &self,
        request: Request<v1::MetadataRequest>,
    ) -> Result<Response<v1::MetadataResponse>, Status> {
        self.respond("metadata", self.run_metadata(request.into_inner()).await)
    }

    async fn cardinality(
        &self,
        request: Request<v1::CardinalityRequest>,
    ) -> Result<Response<v1::CardinalityResponse>, Status> {
        self.respond("cardinality", self.run_cardinality(request.into_inner()).await)
    }
}
