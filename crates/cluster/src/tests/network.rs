//! Tests relays and isolation with real gRPC calls, over in-memory connections and in simulated time.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use varve_runtime::Shutdown;

use super::world::{ALL, World, simulate};
use crate::peers::Peers;
use crate::{
    Address, Cluster, ClusterConfig, Deps, LocalNetwork, NodeConfig, Pool, ReplicaReport,
    RpcConfig, serve_local,
};

/// The fault of the connections that one node opens to another.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    /// New connections hang, and existing connections hang forever.
    Drop,
    /// New connections are refused, and existing connections are closed.
    Refuse,
}

/// The network between the nodes, which are identified by their index.
#[derive(Default)]
struct Network {
    listeners: Mutex<Vec<Arc<LocalNetwork>>>,
    faults: watch::Sender<BTreeMap<(usize, usize), Fault>>,
}

impl Network {
    /// Waits until `is_expected` returns true for the fault of a link, and returns that fault.
    async fn wait_for_fault(
        &self,
        link: (usize, usize),
        is_expected: fn(Option<Fault>) -> bool,
    ) -> Option<Fault> {
        let mut faults = self.faults.subscribe();
        let current = faults.wait_for(|all| is_expected(all.get(&link).copied())).await.unwrap();
        current.get(&link).copied()
    }

    async fn dial(self: Arc<Self>, from: usize, host: String) -> io::Result<DuplexStream> {
        let to: usize = host.strip_prefix("node:").unwrap().parse().unwrap();
        if self.wait_for_fault((from, to), |fault| fault != Some(Fault::Drop)).await.is_some() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let listener = self.listeners.lock()[to].connector();
        let mut server = LocalNetwork::connect(listener).await?;
        let (client, mut near) = duplex(1 << 16);
        tokio::spawn(async move {
            let fault = tokio::select! {
                biased;
                fault = self.wait_for_fault((from, to), |fault| fault.is_some()) => fault,
                _ = copy_bidirectional(&mut near, &mut server) => None,
            };
            if fault == Some(Fault::Drop) {
                std::future::pending::<()>().await;
            }
        });
        Ok(client)
    }
}

/// A cluster whose first node is the controller.
struct Fixture {
    world: World,
    network: Arc<Network>,
    nodes: Vec<Cluster>,
}

impl Fixture {
    /// Starts three nodes, and waits until each of them hosts all partitions.
    async fn start(world: World) -> Self {
        let mut fixture = Self { world, network: Arc::default(), nodes: Vec::new() };
        for _ in 0..3 {
            fixture.add_node().await;
        }
        wait_until("the partitions are replicated", || {
            fixture.nodes.iter().all(|node| {
                let topology = node.0.topology.borrow();
                topology.groups().all(|group| group.members.len() == 3)
            })
        })
        .await;
        sleep(Duration::from_secs(10)).await;
        fixture
    }

    /// Starts a node, and waits until it has joined.
    async fn add_node(&mut self) {
        let node = self.launch_node().await;
        wait_until("the node has joined", || node.not_joined_reason().is_none()).await;
    }

    /// Starts a process with an empty disk.
    async fn launch_node(&mut self) -> Cluster {
        let (index, network) = (self.nodes.len(), Arc::clone(&self.network));
        let pool = Pool::new(RpcConfig::default(), Arc::default())
            .with_dialer(move |host| Arc::clone(&network).dial(index, host));
        let deps = Deps {
            store: self.world.store.clone(),
            pool: Arc::new(pool),
            disk: Arc::new(self.world.new_disk()),
            clock: self.world.clock.clone(),
        };
        let config = NodeConfig {
            data_dir: "/data".into(),
            address: Address::Remote(format!("node:{index}")),
            roles: ALL.iter().map(|role| (*role).to_owned()).collect(),
            cluster: ClusterConfig { partitions: 6, ..ClusterConfig::default() },
            host_name: format!("node-{index}"),
            ingester_dir: "/data/ingester".into(),
        };
        let node = Cluster::open(config, deps).await.unwrap();
        node.set_replica_report_fn(ReplicaReport::default);
        let listener = Arc::new(LocalNetwork::new());
        self.network.listeners.lock().push(Arc::clone(&listener));
        tokio::spawn(serve_local(listener, node.routes(), Shutdown::new().register(0, "grpc")));
        tokio::spawn(node.clone().monitor_network());
        let running = node.clone();
        tokio::spawn(async move { running.run(Shutdown::new().register(0, "cluster")).await });
        self.nodes.push(node.clone());
        node
    }

    /// Applies `fault` to the connections from each of `sources` to each of `targets`.
    fn break_links(&self, sources: &[usize], targets: &[usize], fault: Fault) {
        self.network.faults.send_modify(|faults| {
            for source in sources {
                faults.extend(targets.iter().map(|target| ((*source, *target), fault)));
            }
        });
    }

    /// Returns the indexes of the nodes that are ready.
    fn ready(&self) -> Vec<usize> {
        let is_ready = |index: &usize| self.nodes[*index].not_ready_reason().is_none();
        (0..self.nodes.len()).filter(is_ready).collect()
    }

    /// Asserts that the `expected` nodes stay ready for a minute, and that all other nodes are not
    /// ready during the last 20 seconds.
    async fn assert_ready(&self, expected: &[usize]) {
        for second in 0..60 {
            let ready = self.ready();
            assert!(expected.iter().all(|node| ready.contains(node)), "{ready:?} at {second} s");
            assert!(second < 40 || ready == expected, "{ready:?} at {second} s");
            sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Waits up to 40 seconds until `condition` returns true.
async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    for _ in 0..400 {
        if condition() {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("timed out waiting until {description}");
}

#[test]
fn idle_link_is_relayed_within_two_seconds_of_a_call() {
    simulate(1, |world| async move {
        let fixture = Fixture::start(world).await;
        fixture.break_links(&[2], &[1], Fault::Drop);
        let (source, target) = (&fixture.nodes[2], fixture.nodes[1].address());
        let call = async {
            while source.0.pool.hello(target).await.is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(2), call).await.unwrap();
        wait_until("the link is reported", || source.health().broken_links == 1).await;
    });
}

#[test]
fn requests_fail_early_only_after_an_outage_of_ten_seconds() {
    simulate(1, |world| async move {
        let fixture = Fixture::start(world).await;
        fixture.break_links(&[0, 1, 2], &[0, 1], Fault::Refuse);
        let member = &fixture.nodes[2].0;
        let groups = || member.topology.borrow().groups().cloned().collect::<Vec<_>>();
        let request = |seconds| {
            timeout(Duration::from_secs(seconds), member.pool.wait_until_unreachable(groups))
        };
        assert!(request(9).await.is_err());
        assert!(request(9).await.is_ok());
        assert!(request(2).await.is_ok());
    });
}

#[test]
fn process_joins_while_its_link_with_the_controller_is_broken() {
    for fault in [Fault::Drop, Fault::Refuse] {
        for (source, target) in [(0, 3), (3, 0)] {
            simulate(1, |world| async move {
                let mut fixture = Fixture::start(world).await;
                fixture.break_links(&[source], &[target], fault);
                fixture.add_node().await;
                assert_eq!(fixture.nodes[3].node(), Some(4));
            });
        }
    }
}

#[test]
fn process_that_finds_no_running_node_does_not_blame_the_network() {
    for fault in [Fault::Drop, Fault::Refuse] {
        simulate(1, |world| async move {
            let mut fixture = Fixture::start(world).await;
            fixture.break_links(&[0, 1, 2, 3], &[0, 1, 2], fault);
            fixture.break_links(&[0, 1, 2], &[3], fault);
            let process = fixture.launch_node().await;
            sleep(Duration::from_secs(60)).await;
            let problems = process.status().await.problems;
            assert!(problems[0].remedy.contains("varve cluster recover"), "{problems:?}");
            assert!(problems.iter().all(|p| !p.remedy.contains("network")), "{problems:?}");
        });
    }
}

#[test]
fn node_without_outgoing_connections_is_not_ready_and_not_the_controller() {
    for (isolated, others) in [(0, [1, 2]), (2, [0, 1])] {
        simulate(1, |world| async move {
            let fixture = Fixture::start(world).await;
            fixture.break_links(&[isolated], &others, Fault::Drop);
            fixture.assert_ready(&others).await;
            let controller = fixture.nodes[others[1]].status().await.controller;
            assert_eq!(Some(controller), fixture.nodes[others[0]].node());

            fixture.network.faults.send_modify(BTreeMap::clear);
            wait_until("all nodes are ready", || fixture.ready().len() == 3).await;
        });
    }
}

#[test]
fn isolated_node_without_the_bucket_is_not_ready() {
    for (isolated, others) in [(1, [0, 2]), (2, [0, 1])] {
        simulate(1, |world| async move {
            let fixture = Fixture::start(world).await;
            fixture.world.store.unavailable.store(true, Ordering::Relaxed);
            fixture.break_links(&[isolated], &others, Fault::Drop);
            fixture.break_links(&others, &[isolated], Fault::Drop);
            fixture.assert_ready(&others).await;
        });
    }
}

#[test]
fn nodes_with_stalled_disks_do_not_replace_an_isolated_node() {
    for (stalled, ready) in [(vec![0_usize, 1], 2), (vec![0], 1)] {
        simulate(1, |world| async move {
            let fixture = Fixture::start(world).await;
            for node in stalled {
                fixture.nodes[node].set_not_ready_fn(|| Some("the disk is stalled".to_owned()));
            }
            fixture.break_links(&[2], &[0, 1], Fault::Drop);
            fixture.break_links(&[0, 1], &[2], Fault::Drop);
            fixture.assert_ready(&[ready]).await;
        });
    }
}

#[test]
fn total_partition_leaves_nodes_ready() {
    simulate(1, |world| async move {
        let fixture = Fixture::start(world).await;
        fixture.break_links(&[0, 1, 2], &[0, 1, 2], Fault::Drop);
        fixture.assert_ready(&[0, 1, 2]).await;
        fixture.world.store.unavailable.store(true, Ordering::Relaxed);
        fixture.assert_ready(&[0]).await;
    });
}

#[test]
fn last_running_node_stays_ready_without_the_bucket() {
    simulate(1, |world| async move {
        let fixture = Fixture::start(world).await;
        fixture.world.store.unavailable.store(true, Ordering::Relaxed);
        fixture.break_links(&[0, 1, 2], &[0, 1, 2], Fault::Refuse);
        fixture.assert_ready(&[0, 1, 2]).await;
    });
}
