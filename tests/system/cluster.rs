//! Processes with one bucket, which are one cluster.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use varve_tests::network::Network;
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::varve::{Varve, status};
use varve_wire::v1::NodeStatus;

use crate::BINARY;
use crate::fleet::Urls;

/// The first places in a cluster whose roles are apart.
pub(crate) const A: usize = 0;
pub(crate) const B: usize = 1;

pub(crate) struct Cluster {
    dir: PathBuf,
    /// The configuration of all.
    config: String,
    /// Where the bucket is.
    bucket: String,
    pub(crate) all: Vec<Varve>,
    /// Where roles are apart: the place of the distributor; the querier is the next.
    distributor: usize,
}

impl Cluster {
    /// Nobody yet; the bucket is a folder in `dir`.
    pub(crate) fn new(dir: &Path, config: &str) -> Self {
        let bucket = dir.join("bucket").display().to_string();
        let (dir, config) = (dir.to_owned(), config.to_owned());
        Self { dir, config, bucket, all: Vec::new(), distributor: 0 }
    }

    /// The same with another bucket.
    pub(crate) fn bucket(mut self, url: &str) -> Self {
        url.clone_into(&mut self.bucket);
        self
    }

    /// Another process, which has not been started.
    pub(crate) fn with(mut self, name: &str, roles: &str) -> Self {
        let varve = Varve::new(BINARY, name, &self.dir).roles(roles);
        self.all.push(varve.config(&self.config).bucket(&self.bucket));
        self
    }

    /// Some ingesters, [`A`] and [`B`] the first of them, and a process for what else
    /// there is.
    pub(crate) fn of_roles(dir: &Path, config: &str, ingesters: usize) -> Self {
        let ingester =
            |cluster: Self, number| cluster.with(&format!("ingester-{number}"), "ingester");
        let new = Self { distributor: ingesters + 1, ..Self::new(dir, config) };
        (0..ingesters)
            .fold(new, ingester)
            .with("gateway", "store-gateway,compactor")
            .with("distributor", "distributor")
            .with("querier", "querier")
    }

    /// The same, each process on a machine of its own.
    pub(crate) fn on(mut self, network: &Network) -> Self {
        let all = self.all.into_iter().zip(network.machines());
        self.all = all.map(|(varve, machine)| varve.on(machine)).collect();
        self
    }

    /// Starts them all at once, and waits until they are one cluster.
    pub(crate) fn started(mut self) -> Self {
        self.start();
        self.settle();
        self
    }

    /// Starts them all at once, and waits until they are ready.
    pub(crate) fn start(&mut self) {
        self.all.iter_mut().for_each(Varve::launch);
        self.all.iter_mut().for_each(Varve::wait_until_ready);
    }

    /// Waits until all are nodes that know the same, nothing is wrong, and
    /// partitions are where they are to be, with all that has come in.
    pub(crate) fn settle(&self) {
        let begun = Instant::now();
        let mut is_told = false;
        wait_for("they are one cluster", Duration::from_secs(180), || {
            let status = status(&self.all[0])?;
            if begun.elapsed() > Duration::from_secs(60) && !std::mem::replace(&mut is_told, true) {
                report(format!("not at rest after a minute: {status:?}"));
            }
            let is_done = |node: &NodeStatus| {
                let hosts = node.roles.iter().any(|role| role == "ingester") && !node.leaving;
                let knows = node.answers && node.version == status.version;
                knows && node.partitions.is_empty() != hosts
            };
            let is_whole = status.nodes.len() == self.all.len()
                && status.problems.is_empty()
                && status.moving == 0;
            (is_whole && status.nodes.iter().all(is_done)).then_some(())
        });
    }

    /// Has a process leave; returns the number of its node.
    pub(crate) fn drain(&self, process: usize) -> u64 {
        let number = status(&self.all[process]).expect("it answers").node;
        let drained = self.distributor().cluster(&["drain", &number.to_string()]);
        drained.unwrap_or_else(|error| panic!("drain {number}: {error}"));
        number
    }

    /// Ships everything; returns the ids of the blocks.
    pub(crate) fn ship(&self) -> Vec<String> {
        self.distributor().ship()
    }

    fn distributor(&self) -> &Varve {
        &self.all[self.distributor]
    }

    /// Where to write, read and ship when roles are apart.
    pub(crate) fn urls(&self) -> Urls {
        let (distributor, querier) = (self.distributor(), &self.all[self.distributor + 1]);
        Urls {
            write: distributor.write_url(),
            read: querier.url(""),
            ship: distributor.url("/api/v1/admin/ship"),
        }
    }
}
