//! The `Tenants` gRPC service, which every node serves.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status};
use varve_model::{Error, ErrorKind};
use varve_wire::status::status;
use varve_wire::v1;
use varve_wire::v1::tenants_server::{Tenants, TenantsServer};

use crate::{TenantManager, copies};

impl TenantManager {
    /// Adds the `Tenants` gRPC service to `routes`.
    pub fn add_routes(self: &Arc<Self>, routes: &mut RoutesBuilder) {
        routes.add_service(TenantsServer::from_arc(Arc::clone(self)));
    }
}

#[async_trait]
impl Tenants for TenantManager {
    async fn usage(
        &self,
        request: Request<v1::TenantUsageRequest>,
    ) -> Result<Response<v1::TenantUsageResponse>, Status> {
        Ok(Response::new(self.local_usage(&request.into_inner().tenant)))
    }

    async fn names(
        &self,
        _: Request<v1::TenantNamesRequest>,
    ) -> Result<Response<v1::TenantNamesResponse>, Status> {
        self.discover_in_heads();
        let tenants = self.deps.tenants.known.all().iter().map(ToString::to_string).collect();
        Ok(Response::new(v1::TenantNamesResponse {
            tenants,
            deletion_records: self.deletion_records.load(Ordering::Relaxed),
            lists_bucket: self.is_owner() && self.bucket().problem().is_none(),
        }))
    }

    async fn announce(
        &self,
        request: Request<v1::AnnounceTenantRequest>,
    ) -> Result<Response<v1::AnnounceTenantResponse>, Status> {
        self.add_names(std::iter::once(request.get_ref().tenant.as_str()));
        Ok(Response::new(v1::AnnounceTenantResponse {}))
    }

    async fn deletion_records(
        &self,
        _: Request<v1::DeletionRecordsRequest>,
    ) -> Result<Response<v1::DeletionRecordsResponse>, Status> {
        let json = copies::encode(&self.records.lock());
        let json = json.map_err(|error| status(error.kind, error.message))?;
        Ok(Response::new(v1::DeletionRecordsResponse { json: json.into() }))
    }

    async fn reload_deletions(
        &self,
        _: Request<v1::ReloadDeletionsRequest>,
    ) -> Result<Response<v1::ReloadDeletionsResponse>, Status> {
        match Self::reload_deletions(self).await {
            // One tenant's damaged record must not block the others. The periodic reload reports it.
            Ok(()) | Err(Error { kind: ErrorKind::Corrupt, .. }) => {
                Ok(Response::new(v1::ReloadDeletionsResponse {}))
            }
            Err(error) => Err(status(error.kind, error.message)),
        }
    }
}
