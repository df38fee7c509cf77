//! Tests a three-node cluster over real TCP connections.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use varve_disk::{Disk, SimDisk};
use varve_model::ErrorKind;
use varve_runtime::{Connections, Shutdown, SystemClock};
use varve_wire::status::kind;
use varve_wire::v1;
use varve_wire::v1::cluster_client::ClusterClient;
use varve_wire::v1::cluster_server::ClusterServer;

use super::world::{ALL, MemoryStore};
use crate::grpc::Service;
use crate::{
    Address, Cluster, ClusterConfig, Deps, LateRoutes, LocalNetwork, NodeConfig, Pool,
    ReplicaReport, RpcConfig, serve_local, serve_tcp,
};

struct Process {
    cluster: Cluster,
    pool: Arc<Pool>,
    routes: LateRoutes,
    address: Address,
}

async fn start(store: &Arc<MemoryStore>, shutdown: &Shutdown) -> Process {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::Remote(listener.local_addr().unwrap().to_string());
    let network = Arc::new(LocalNetwork::new());
    let pool = Arc::new(Pool::new(RpcConfig::default(), Arc::clone(&network)));
    let disk = SimDisk::new(1);
    disk.create_dir_all("/data".as_ref()).unwrap();
    let deps = Deps {
        store: store.clone(),
        pool: Arc::clone(&pool),
        disk: Arc::new(disk),
        clock: Arc::new(SystemClock),
    };
    let config = NodeConfig {
        data_dir: "/data".into(),
        address: address.clone(),
        roles: ALL.iter().map(|role| (*role).to_owned()).collect(),
        cluster: ClusterConfig { partitions: 9, ..ClusterConfig::default() },
        host_name: address.to_string(),
        ingester_dir: "/data/ingester".into(),
    };
    let cluster = Cluster::open(config, deps).await.unwrap();
    cluster.set_replica_report_fn(ReplicaReport::default);
    let (routes, connections) = (cluster.routes(), Connections::new("test", 100));
    tokio::spawn(serve_tcp(
        listener,
        routes.clone(),
        (connections, None),
        shutdown.register(0, "tcp"),
    ));
    tokio::spawn(serve_local(network, routes.clone(), shutdown.register(0, "local")));
    let (running, token) = (cluster.clone(), shutdown.register(1, "cluster"));
    tokio::spawn(async move { running.run(token).await });
    Process { cluster, pool, routes, address }
}

#[tokio::test]
async fn three_processes_with_one_bucket_form_a_cluster() {
    let (store, shutdown) = (Arc::new(MemoryStore::default()), Shutdown::new());
    let mut processes = Vec::new();
    for _ in 0..3 {
        processes.push(start(&store, &shutdown).await);
    }
    for process in &processes {
        let joined = timeout(Duration::from_secs(30), process.cluster.joined()).await;
        let mut topology = joined.expect("the node joins before the timeout").unwrap();
        let even = topology.wait_for(|topology| {
            topology.ingesters().len() == 3
                && topology.groups().count() == 9
                && topology.groups().all(|group| group.members.len() == 3)
        });
        timeout(Duration::from_secs(30), even)
            .await
            .expect("partitions are placed before the timeout")
            .unwrap();
    }
    let status = processes[2].cluster.status().await;
    assert!(status.problems.is_empty(), "{status:?}");
    assert_eq!(status.nodes.iter().filter(|node| node.up).count(), 3);

    // Calls without the secret are rejected, even by the `Cluster` service.
    let [first, second, _] = &processes[..] else { unreachable!() };
    let stranger = Endpoint::from_shared(format!("http://{}", first.address)).unwrap();
    let refused = ClusterClient::new(stranger.connect_lazy()).hello(v1::HelloRequest {}).await;
    assert_eq!(kind(&refused.unwrap_err()), ErrorKind::Unauthenticated);

    // Routes fail with UNAVAILABLE until `complete` adds them, for both remote and in-process
    // callers.
    for process in [first, second] {
        let call = || async {
            let channel = process.pool.channel(&first.address).unwrap();
            let store = v1::store_client::StoreClient::new(channel);
            { store }.select(v1::SelectRequest::default()).await.err().map(|e| kind(&e))
        };
        assert_eq!(call().await, Some(ErrorKind::Unavailable));
    }
    first.routes.complete(tonic::service::Routes::new(ClusterServer::new(Service(Arc::clone(
        &second.cluster.0,
    )))));
    let channel = second.pool.channel(&first.address).unwrap();
    let store = v1::store_client::StoreClient::new(channel);
    let unknown = { store }.select(v1::SelectRequest::default()).await.err().unwrap();
    assert_eq!(unknown.code(), tonic::Code::Unimplemented);
    assert!(first.pool.is_own(&first.address) && !first.pool.is_own(&second.address));
    while !shutdown.run(Duration::from_secs(10)).await.is_empty() {
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn calls_that_time_out_during_a_pause_do_not_close_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap()));
    let client = ClusterClient::new(endpoint.unwrap().connect().await.unwrap());
    let call = || async { client.clone().hello(v1::HelloRequest {}).await };
    let canceled = (0..50).map(|_| timeout(Duration::from_millis(200), call()));
    futures::future::join_all(canceled).await;

    let (shutdown, connections) = (Shutdown::new(), Connections::new("test", 1));
    let serve = async {
        sleep(Duration::from_millis(100)).await;
        let token = shutdown.register(0, "tcp");
        serve_tcp(listener, tonic::service::Routes::default(), (connections, None), token).await
    };
    tokio::select! {
        result = serve => panic!("the server has stopped: {result:?}"),
        result = call() => assert_eq!(result.unwrap_err().code(), tonic::Code::Unimplemented),
    }
}
