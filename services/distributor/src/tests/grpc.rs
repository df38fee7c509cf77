//! Tests for the gRPC partition client.

use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use tokio::net::TcpListener;
use tonic::{Request, Response, Status};
use varve_cluster::{Address, LocalNetwork, Pool, RpcConfig, Topology, serve_local, serve_tcp};
use varve_model::ErrorKind;
use varve_runtime::{Connections, Shutdown};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1::ingest_server::{Ingest, IngestServer};
use varve_wire::v1::{
    AppendRequest, AppendResponse, NotLeader, ReleaseRequest, ReleaseResponse, ShipRequest,
    ShipResponse,
};

use super::fake::{FakePartitions, Fault};
use super::*;
use crate::{GrpcPartitions, Partitions};

struct Server(Arc<FakePartitions>);

#[async_trait]
impl Ingest for Server {
    async fn append(&self, r: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let request = r.into_inner();
        self.0.append(request.partition, request).await.map(Response::new)
    }

    async fn ship(&self, _: Request<ShipRequest>) -> Result<Response<ShipResponse>, Status> {
        Ok(Response::new(ShipResponse::default()))
    }

    async fn release(
        &self,
        _: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseResponse>, Status> {
        Ok(Response::new(ReleaseResponse::default()))
    }
}

/// Returns an append with one sample.
fn request(partition: u32) -> AppendRequest {
    let mut batch = WriteBatch::new(TenantId::anonymous());
    let mut series = BatchSeries::new(SeriesId::New(labels(&[("__name__", "up")])));
    series.floats.push(NOW, 1.0, 0);
    batch.series.push(series);
    AppendRequest { partition, batch: batch.encode(), ..Default::default() }
}

#[tokio::test]
async fn responses_errors_and_deadlines_propagate_over_grpc() {
    let fake = Arc::new(FakePartitions::new(2));
    let network = Arc::new(LocalNetwork::new());
    let shutdown = Shutdown::new();
    let routes = tonic::service::Routes::new(IngestServer::new(Server(fake.clone())));
    let server = tokio::spawn(serve_local(network.clone(), routes, shutdown.register(0, "grpc")));
    let pool = Arc::new(Pool::new(RpcConfig::default(), network));
    let topology = watch::channel(Arc::new(Topology::local(2))).1;
    let partitions = GrpcPartitions::new(topology, pool, Duration::from_millis(200));
    assert_eq!(partitions.count(), 2);

    let append = |partition| partitions.append(partition, request(partition));
    let response = append(1).await.unwrap();
    assert_eq!((response.samples, response.references.len()), (1, 1));
    assert_eq!(fake.stored("anonymous", &labels(&[("__name__", "up")]))[0].0, 1);

    let kind = |r: Result<AppendResponse, Status>| varve_wire::status::kind(&r.unwrap_err());
    let corrupt = varve_wire::status::status(ErrorKind::Corrupt, "bad checksum");
    fake.fail(0, Fault::Status(corrupt));
    assert_eq!(kind(append(0).await), ErrorKind::Corrupt);
    assert_eq!(kind(append(2).await), ErrorKind::Unavailable);
    fake.fail(0, Fault::Hang);
    assert!(kind(append(0).await).is_retryable());
    server.abort();
}

/// An ingester that no longer leads the partition. It publishes the new topology to `next` during
/// the second append.
struct FormerLeader {
    next: watch::Sender<Arc<Topology>>,
    topology: Arc<Topology>,
    appends: AtomicU32,
}

#[async_trait]
impl Ingest for FormerLeader {
    async fn append(&self, _: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        if self.appends.fetch_add(1, Ordering::SeqCst) > 0 {
            self.next.send_replace(Arc::clone(&self.topology));
        }
        let not_leader = NotLeader { version: self.topology.version(), ..Default::default() };
        let not_leader = Some(not_leader);
        Ok(Response::new(AppendResponse { not_leader, ..Default::default() }))
    }

    async fn ship(&self, _: Request<ShipRequest>) -> Result<Response<ShipResponse>, Status> {
        Ok(Response::new(ShipResponse::default()))
    }

    async fn release(
        &self,
        _: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseResponse>, Status> {
        Ok(Response::new(ReleaseResponse::default()))
    }
}

#[tokio::test]
async fn append_follows_a_leader_change() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let former = listener.local_addr().unwrap().to_string();
    let topology = |of_former: &[u32], of_local: &[u32]| {
        let former = (former.parse().unwrap(), of_former.to_vec());
        Topology::fixed([former, (Address::Local, of_local.to_vec())], [])
    };
    let (next, current) = watch::channel(Arc::new(topology(&[0], &[])));
    let moved = Arc::new(topology(&[], &[0]).with_version(2));
    let former = FormerLeader { next, topology: moved, appends: AtomicU32::new(0) };

    let (network, shutdown) = (Arc::new(LocalNetwork::new()), Shutdown::new());
    let routes = tonic::service::Routes::new(IngestServer::new(former));
    let connections = Connections::new("test", 10);
    tokio::spawn(serve_tcp(listener, routes, (connections, None), shutdown.register(0, "former")));
    let fake = Arc::new(FakePartitions::new(1));
    let routes = tonic::service::Routes::new(IngestServer::new(Server(Arc::clone(&fake))));
    tokio::spawn(serve_local(network.clone(), routes, shutdown.register(0, "leader")));

    let pool = Arc::new(Pool::new(RpcConfig::default(), network));
    let partitions = GrpcPartitions::new(current, pool, Duration::from_secs(10));
    let refused = partitions.append(0, request(0)).await.unwrap_err();
    assert_eq!(varve_wire::status::kind(&refused), ErrorKind::Unavailable);
    assert!(refused.message().contains("is not the leader"), "{refused}");
    assert_eq!(fake.series(), 0);
    assert_eq!(partitions.append(0, request(0)).await.unwrap().samples, 1);
    assert_eq!(fake.series(), 1);
}
