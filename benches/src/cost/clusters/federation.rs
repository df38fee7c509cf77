//! Runs federated single-node clusters, with proxies that delay and count their traffic.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use varve_testkit::{Proxy, free_port};

use super::Params;
use super::dataset::Dataset;
use crate::cost::bench::Bench;
use crate::cost::client::{Client, concurrently};
use crate::cost::process::{Process, wait_until_ready};
use crate::cost::server::{Server, loopback};
use crate::cost::setup::{Kind, Setup};

/// The clusters of one build. The first cluster federates the others.
pub(super) struct Federation {
    pub(super) kind: Kind,
    pub(super) clusters: Vec<Server>,
    /// The proxies for the HTTP API and the StoreAPI of all clusters but the first.
    proxies: Vec<Proxy>,
    /// The StoreAPI addresses, as seen from the first cluster.
    stores: Vec<SocketAddr>,
}

/// Returns the setup of a cluster without federation, which ships and compacts only on request.
pub(super) fn cluster_setup(bench: &Bench, kind: Kind, name: &str) -> Setup {
    bench.setup(kind, &format!("clusters-{name}")).with_seal_interval(600).with(json!({
        "ingester": {"shipped_retention": "0s"},
        "compactor": {"interval": "100h"},
    }))
}

impl Federation {
    /// Starts empty clusters, whose values of the label `cluster` are `c0`, `c1` and so on.
    pub(super) fn start(bench: &Bench, kind: Kind, params: Params) -> io::Result<Self> {
        let mut this = Self { kind, clusters: Vec::new(), proxies: Vec::new(), stores: Vec::new() };
        let mut remotes = Vec::new();
        // The first cluster starts last, because its configuration lists the others.
        for number in (0..params.clusters).rev() {
            let (name, mut store) = (format!("c{number}"), loopback(free_port()));
            let setup = cluster_setup(bench, kind, &name).with(json!({"federation": {
                "label": "cluster", "label_value": name, "store_api": {"listen": store},
            }}));
            let setup = if number == 0 {
                setup.with(json!({"federation": {"clusters": remotes}}))
            } else {
                let url = format!("http://{}", this.add_proxy(loopback(setup.http_port))?);
                remotes.push(json!({"label_value": name, "url": url, "timeout": "2m"}));
                store = this.add_proxy(store)?;
                setup
            };
            this.stores.push(store);
            this.clusters.insert(0, Server::start(setup)?);
        }
        this.set_round_trip(params.round_trip());
        Ok(this)
    }

    fn add_proxy(&mut self, target: SocketAddr) -> io::Result<SocketAddr> {
        let proxy = Proxy::start(target)?;
        let address = proxy.address();
        self.proxies.push(proxy);
        Ok(address)
    }

    /// Starts a Thanos querier that reads all clusters, and returns it with its HTTP address.
    pub(super) fn start_thanos(&self, program: &Path) -> io::Result<(Process, String)> {
        let http = loopback(free_port());
        let mut command = Command::new(program);
        command.args(["query", "--no-query.partial-response"]);
        command.arg(format!("--http-address={http}"));
        command.arg(format!("--grpc-address={}", loopback(free_port())));
        command.args(self.stores.iter().map(|store| format!("--endpoint={store}")));
        let mut process = Process::try_start("thanos", &self.clusters[0].setup.dir, &mut command)?;
        wait_until_ready(&mut process, http.port(), "/-/ready")?;
        // The querier is ready before it has connected to its stores.
        std::thread::sleep(Duration::from_secs(10));
        Ok((process, http.to_string()))
    }

    /// Sets the round-trip time between the first cluster and the others.
    pub(super) fn set_round_trip(&self, time: Duration) {
        self.proxies.iter().for_each(|proxy| proxy.set_delay(time / 2));
    }

    /// Returns a client of the global endpoint.
    pub(super) fn client(&self) -> Client {
        self.clusters[0].client()
    }

    /// Returns the traffic between the clusters so far, in bytes.
    pub(super) fn bytes(&self) -> f64 {
        self.proxies.iter().map(Proxy::bytes).sum::<u64>() as f64
    }

    /// Returns the CPU time of all clusters so far, in seconds.
    pub(super) fn cpu(&self) -> f64 {
        self.clusters.iter().map(|cluster| cluster.process.cpu().as_secs_f64()).sum()
    }

    /// Writes the samples in `range` to all clusters.
    pub(super) fn write(&self, dataset: Dataset, range: &Range<i64>) -> io::Result<()> {
        self.on_each_cluster(|number, cluster| {
            dataset.write(&mut cluster.client(), number, range.clone())
        })
    }

    /// Calls `work` concurrently with the number and the server of each cluster.
    pub(super) fn on_each_cluster(
        &self,
        work: impl Fn(usize, &Server) -> io::Result<()> + Sync,
    ) -> io::Result<()> {
        concurrently(self.clusters.len(), |number| work(number, &self.clusters[number])).map(drop)
    }

    /// Kills the clusters and deletes their data.
    pub(super) fn discard(self) -> io::Result<()> {
        self.clusters.into_iter().try_for_each(Server::discard)
    }
}
