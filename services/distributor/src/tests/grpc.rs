//! Tests for the gRPC partition client.

use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use futures::future::join_all;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use tokio::net::TcpListener;
use tonic::{Request, Response, Status};
use varve_cluster::{Address, LocalNetwork, Pool, RpcConfig, Topology, serve_local, serve_tcp};
use varve_model::ErrorKind;
use varve_runtime::{Connections, Shutdown};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1::append_result::Outcome;
use varve_wire::v1::ingest_server::{Ingest, IngestServer};
use varve_wire::v1::{
    AppendManyRequest, AppendRequest, AppendResponse, AppendResult, HandOverFrame, HandOverRequest,
    LookupRequest, NotLeader, ReleaseRequest, ReleaseResponse, SelectFrame, ShipRequest,
    ShipResponse,
};

use super::fake::{FakePartitions, Fault};
use super::*;
use crate::{GrpcPartitions, Partitions};

type Results = BoxStream<'static, Result<AppendResult, Status>>;
type Frames = BoxStream<'static, Result<HandOverFrame, Status>>;

/// An ingester that leads all partitions, and the number of calls that it has received.
struct Server(Arc<FakePartitions>, Arc<AtomicU32>);

#[async_trait]
impl Ingest for Server {
    type AppendManyStream = Results;
    type HandOverStream = Frames;

    async fn append_many(
        &self,
        r: Request<AppendManyRequest>,
    ) -> Result<Response<Results>, Status> {
        self.1.fetch_add(1, Ordering::SeqCst);
        let results = FuturesUnordered::new();
        for (index, request) in (0..).zip(r.into_inner().appends) {
            let fake = Arc::clone(&self.0);
            results.push(async move {
                let outcome = match fake.append(request.partition, request).await {
                    Ok(response) => Outcome::Response(response),
                    Err(error) => Outcome::Failure(varve_wire::status::to_failure(&error)),
                };
                Ok(AppendResult { index, outcome: Some(outcome) })
            });
        }
        Ok(Response::new(results.boxed()))
    }

    async fn append(&self, r: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        self.1.fetch_add(1, Ordering::SeqCst);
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

    async fn lookup(&self, _: Request<LookupRequest>) -> Result<Response<SelectFrame>, Status> {
        Ok(Response::new(SelectFrame::default()))
    }

    async fn hand_over(&self, _: Request<HandOverRequest>) -> Result<Response<Frames>, Status> {
        Err(Status::unimplemented("distributors do not use this call"))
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
    let routes =
        tonic::service::Routes::new(IngestServer::new(Server(fake.clone(), Arc::default())));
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
    type AppendManyStream = Results;
    type HandOverStream = Frames;

    async fn append_many(
        &self,
        _: Request<AppendManyRequest>,
    ) -> Result<Response<Results>, Status> {
        Err(Status::unimplemented("the test sends single appends"))
    }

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

    async fn lookup(&self, _: Request<LookupRequest>) -> Result<Response<SelectFrame>, Status> {
        Ok(Response::new(SelectFrame::default()))
    }

    async fn hand_over(&self, _: Request<HandOverRequest>) -> Result<Response<Frames>, Status> {
        Err(Status::unimplemented("distributors do not use this call"))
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
    let routes =
        tonic::service::Routes::new(IngestServer::new(Server(fake.clone(), Arc::default())));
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

/// An ingester on a TCP port.
struct Node {
    address: Address,
    fake: Arc<FakePartitions>,
    calls: Arc<AtomicU32>,
}

impl Node {
    async fn start(partitions: u32, shutdown: &Shutdown) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let (fake, calls) = (Arc::new(FakePartitions::new(partitions)), Arc::default());
        let server = IngestServer::new(Server(Arc::clone(&fake), Arc::clone(&calls)));
        let (routes, limit) = (tonic::service::Routes::new(server), Connections::new("test", 10));
        tokio::spawn(serve_tcp(listener, routes, (limit, None), shutdown.register(0, "node")));
        Self { address, fake, calls }
    }
}

/// Returns a client for ingesters with the given partitions. The first host of a partition leads.
fn client<const N: usize>(hosts: [(&Address, &[u32]); N], deadline: Duration) -> GrpcPartitions {
    let hosts = hosts.map(|(address, partitions)| (address.clone(), partitions.to_vec()));
    let topology = watch::channel(Arc::new(Topology::fixed(hosts, []))).1;
    let pool = Pool::new(RpcConfig::default(), Arc::new(LocalNetwork::new()));
    GrpcPartitions::new(topology, Arc::new(pool), deadline)
}

#[tokio::test]
async fn write_request_makes_one_call_per_node() {
    let shutdown = Shutdown::new();
    let (a, b) = (Node::start(8, &shutdown).await, Node::start(8, &shutdown).await);
    let hosts = [(&a.address, &[0, 2, 4, 6][..]), (&b.address, &[1, 3, 5, 7][..])];
    let limits = LimitsPatch { partitions: Some(8), ..LimitsPatch::default() };
    let deps = Deps {
        partitions: Arc::new(client(hosts, Duration::from_secs(10))),
        limits: watch::channel(overrides(limits)).1,
        clock: Arc::new(ManualClock::new(NOW)),
        tenants: Arc::default(),
        fingerprint_key: [3; 16],
        registry: Registry::new(),
    };
    let write = (0..200).fold(super::Request::default(), |write, i| {
        write.float(&[("__name__", "m"), ("i", &i.to_string())], NOW, 1.0)
    });
    let write = RawRequest::new(Protocol::V1, write.message(Protocol::V1), usize::MAX);
    let written = start(config(), deps).unwrap().write(TenantId::anonymous(), write).await;
    assert_eq!((written.samples, a.fake.series() + b.fake.series()), (200, 200));
    assert_eq!([a, b].map(|node| node.calls.load(Ordering::SeqCst)), [1, 1]);
}

#[tokio::test]
async fn batches_of_a_shared_call_have_independent_results() {
    let shutdown = Shutdown::new();
    let node = Node::start(3, &shutdown).await;
    let partitions = client([(&node.address, &[0, 1, 2][..])], Duration::from_secs(1));
    node.fake.fail(0, Fault::Hang);
    let too_large = varve_wire::status::status(ErrorKind::TooLarge, "entry is too large");
    node.fake.fail(1, Fault::Status(too_large));
    let mut results = partitions.append_all((0..4).map(request).collect());
    let mut next = || results.pop().unwrap();
    let kind = |status: &Status| varve_wire::status::kind(status);
    assert_eq!(kind(&next().await.unwrap_err()), ErrorKind::Unavailable, "has no ingester");
    assert_eq!(next().await.unwrap().samples, 1);
    let failed = next().await.unwrap_err();
    assert_eq!((kind(&failed), failed.message()), (ErrorKind::TooLarge, "entry is too large"));
    let mut stalled = next();
    assert!(futures::poll!(&mut stalled).is_pending());
    assert!(kind(&stalled.await.unwrap_err()).is_retryable());
    assert_eq!(node.calls.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn batches_of_a_shared_call_reach_other_replicas_if_the_node_is_down_or_stalled() {
    let shutdown = Shutdown::new();
    let (stalled, healthy) = (Node::start(4, &shutdown).await, Node::start(4, &shutdown).await);
    let down = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let down: Address = down.to_string().parse().unwrap();
    let hosts =
        [(&down, &[0, 1][..]), (&stalled.address, &[2, 3]), (&healthy.address, &[0, 1, 2, 3])];
    let partitions = client(hosts, Duration::from_secs(2));
    (2..4).for_each(|partition| stalled.fake.fail(partition, Fault::Hang));
    let append_all = || join_all(partitions.append_all((0..4).map(request).collect()));
    assert!(append_all().await.iter().all(Result::is_ok));
    assert_eq!(healthy.fake.series(), 4);
    // The next request goes directly to the new leader.
    healthy.calls.store(0, Ordering::SeqCst);
    assert!(append_all().await.iter().all(Result::is_ok));
    assert_eq!([stalled, healthy].map(|node| node.calls.load(Ordering::SeqCst)), [1, 1]);
}
