//! A test fixture for several processes that share a bucket and form one cluster.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use varve_tests::network::Network;

use varve_tests::varve::{Varve, status};
use varve_wire::v1::NodeStatus;

use crate::BINARY;
use crate::workload::Urls;

/// The index of the first ingester in a cluster from [`Cluster::with_split_roles`]. `B` is the second.
pub(crate) const A: usize = 0;
pub(crate) const B: usize = 1;
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) struct Cluster {
    dir: PathBuf,
    /// The configuration of every process.
    config: String,
    /// The bucket URL.
    bucket: String,
    pub(crate) all: Vec<Varve>,
    /// The index of the distributor, if roles are split. The querier has the next index.
    distributor: usize,
}

impl Cluster {
    /// Creates a cluster without processes. The bucket is a subdirectory of `dir`.
    pub(crate) fn new(dir: &Path, config: &str) -> Self {
        let bucket = dir.join("bucket").display().to_string();
        let (dir, config) = (dir.to_owned(), config.to_owned());
        Self { dir, config, bucket, all: Vec::new(), distributor: 0 }
    }

    /// Sets the bucket URL for processes that are added later.
    pub(crate) fn bucket(mut self, url: &str) -> Self {
        url.clone_into(&mut self.bucket);
        self
    }

    /// Adds a process with the given roles, without starting it.
    pub(crate) fn with(mut self, name: &str, roles: &str) -> Self {
        let varve = Varve::new(BINARY, name, &self.dir).roles(roles);
        self.all.push(varve.config(&self.config).bucket(&self.bucket));
        self
    }

    /// Adds three processes that run all roles and discover each other only through the bucket.
    pub(crate) fn with_three_nodes(self) -> Self {
        self.with("a", "all").with("b", "all").with("c", "all")
    }

    /// Creates a cluster of three processes that run all roles.
    pub(crate) fn of_three(dir: &Path, config: &str) -> Self {
        Self::new(dir, config).with_three_nodes()
    }

    /// Enables [`Varve::set_failpoints`] for all processes.
    pub(crate) fn with_failpoint_files(mut self) -> Self {
        self.all = self.all.into_iter().map(Varve::with_failpoint_file).collect();
        self
    }

    /// Creates a cluster with split roles: `ingesters` ingesters (starting with [`A`] and [`B`]), a
    /// store-gateway with a compactor, a distributor and a querier.
    pub(crate) fn with_split_roles(dir: &Path, config: &str, ingesters: usize) -> Self {
        let ingester =
            |cluster: Self, number| cluster.with(&format!("ingester-{number}"), "ingester");
        let new = Self { distributor: ingesters + 1, ..Self::new(dir, config) };
        (0..ingesters)
            .fold(new, ingester)
            .with("gateway", "store-gateway,compactor")
            .with("distributor", "distributor")
            .with("querier", "querier")
    }

    /// Places each process on its own machine of `network`.
    pub(crate) fn on(mut self, network: &Network) -> Self {
        let all = self.all.into_iter().zip(network.machines());
        self.all = all.map(|(varve, machine)| varve.on_machine(machine)).collect();
        self
    }

    /// Starts all processes concurrently and waits until the cluster has converged.
    pub(crate) fn started(mut self) -> Self {
        self.start();
        self.settle();
        self
    }

    /// Starts all processes concurrently and waits until they are ready.
    pub(crate) fn start(&mut self) {
        self.all.iter_mut().for_each(Varve::launch);
        self.all.iter_mut().for_each(Varve::wait_until_ready);
    }

    /// Waits until the cluster has converged: every process is a node with the latest cluster
    /// table, no problems are reported, no partitions are moving, and exactly the ingesters that
    /// are not leaving have partitions.
    pub(crate) fn settle(&self) {
        self.settle_while(|| ());
    }

    /// Like [`Self::settle`], but calls `repair` before each check.
    pub(crate) fn settle_while(&self, repair: impl Fn()) {
        let started = Instant::now();
        loop {
            repair();
            let Some(obstacle) = self.obstacle_to_convergence() else { return };
            assert!(
                started.elapsed() < CONVERGENCE_TIMEOUT,
                "the cluster has not converged within {CONVERGENCE_TIMEOUT:?}:\n{obstacle}"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Describes why the cluster has not converged, or returns `None` if it has.
    fn obstacle_to_convergence(&self) -> Option<String> {
        let Some(status) = status(&self.all[0]) else { return Some("no status".to_owned()) };
        let has_converged = |node: &&NodeStatus| {
            let should_host = node.roles.iter().any(|role| role == "ingester") && !node.leaving;
            let is_current = node.up && node.version == status.version;
            is_current && node.partitions.is_empty() != should_host
        };
        let behind: Vec<_> = status.nodes.iter().filter(|node| !has_converged(node)).collect();
        let problems: Vec<_> = status
            .problems
            .iter()
            .filter(|problem| !problem.is_notice)
            .map(|problem| &problem.summary)
            .collect();
        let (nodes, moving, version) = (status.nodes.len(), status.moving, status.version);
        let is_healthy = nodes == self.all.len() && problems.is_empty() && moving == 0;
        (!is_healthy || !behind.is_empty()).then(|| {
            format!(
                "{nodes} nodes, {moving} moving, {problems:?}\nbehind version {version}: {behind:?}"
            )
        })
    }

    /// Starts draining the process with the given index. Returns its node number.
    pub(crate) fn drain(&self, process: usize) -> u64 {
        let number = status(&self.all[process]).expect("get the cluster status").node;
        let drained = self.distributor().cluster(&["drain", &number.to_string()]);
        drained.unwrap_or_else(|error| panic!("failed to drain node {number}: {error}"));
        number
    }

    /// Ships all samples and returns the IDs of the new blocks.
    pub(crate) fn ship(&self) -> Vec<String> {
        self.distributor().ship()
    }

    fn distributor(&self) -> &Varve {
        &self.all[self.distributor]
    }

    /// Returns the write, query and ship URLs of a cluster with split roles.
    pub(crate) fn urls(&self) -> Urls {
        let (distributor, querier) = (self.distributor(), &self.all[self.distributor + 1]);
        Urls {
            write: distributor.write_url(),
            read: querier.url(""),
            ship: distributor.url("/api/v1/admin/ship"),
        }
    }
}
