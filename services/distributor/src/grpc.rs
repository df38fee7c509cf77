//! The gRPC service through which a distributor reports its per-sender statistics.

use std::sync::Arc;

use async_trait::async_trait;
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status};
use varve_wire::v1::writers_server::{Writers, WritersServer};
use varve_wire::v1::{SendersRequest, SendersResponse};

use crate::Distributor;

struct Service(Arc<Distributor>);

impl Distributor {
    /// Adds the `Writers` gRPC service to `routes`.
    pub fn add_routes(self: &Arc<Self>, routes: &mut RoutesBuilder) {
        routes.add_service(WritersServer::new(Service(Arc::clone(self))));
    }
}

#[async_trait]
impl Writers for Service {
    async fn senders(
        &self,
        request: Request<SendersRequest>,
    ) -> Result<Response<SendersResponse>, Status> {
        Ok(Response::new(self.0.senders.report(request.get_ref().with_progress, &*self.0.clock)))
    }
}
