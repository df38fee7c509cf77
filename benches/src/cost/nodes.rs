//! Runs a cluster of Varve processes that share a local bucket.

use std::io;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_testkit::free_port;

use super::client::join;
use super::process::empty_dir;
use super::server::Server;
use super::setup::Setup;

/// Period for which the cluster table of a converged cluster stays unchanged.
const STABLE_PERIOD: Duration = Duration::from_secs(3);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(300);
const QUERY_MEMORY_POLL_INTERVAL: Duration = Duration::from_micros(500);

/// The processes of a cluster. Dropping the value kills them and deletes their data.
#[derive(Debug)]
pub struct Nodes {
    /// The processes, in the order of their start.
    pub all: Vec<Server>,
    /// The settings of all nodes. Its directory contains their directories and the bucket.
    pub template: Setup,
}

impl Nodes {
    /// Creates a cluster with an empty bucket and no nodes.
    ///
    /// # Errors
    /// Fails if the directory cannot be emptied.
    pub fn new(template: &Setup) -> io::Result<Self> {
        empty_dir(&template.dir)?;
        let url = format!("file://{}", template.bucket_dir().display());
        Ok(Self {
            all: Vec::new(),
            template: template.clone().with(json!({"bucket": {"url": url}})),
        })
    }

    /// Starts a cluster of `count` identical nodes, and waits until it has converged.
    ///
    /// # Errors
    /// Fails if a node cannot be started or the cluster does not converge.
    pub fn start(template: &Setup, count: usize) -> io::Result<Self> {
        let mut nodes = Self::new(template)?;
        (0..count).try_for_each(|_| nodes.add(Ok))?;
        nodes.wait_for_convergence(0).map(|()| nodes)
    }

    /// Starts another node. `adjust` can change its setup.
    ///
    /// # Errors
    /// Fails if `adjust` fails or the node cannot be started.
    pub fn add(&mut self, adjust: impl FnOnce(Setup) -> io::Result<Setup>) -> io::Result<()> {
        let dir = self.template.dir.join(format!("node-{}", self.all.len()));
        let (http_port, grpc_port) = (free_port(), free_port());
        let setup = adjust(Setup { dir, http_port, grpc_port, ..self.template.clone() })?;
        self.all.push(Server::start(setup)?);
        Ok(())
    }

    /// Waits until at least `hosts` running nodes host partitions, no partition is moving, and the
    /// cluster table has stopped changing.
    ///
    /// # Errors
    /// Fails if the first node does not respond, or after five minutes.
    pub fn wait_for_convergence(&self, hosts: usize) -> io::Result<()> {
        let (started, mut version) = (Instant::now(), None);
        while started.elapsed() < CONVERGENCE_TIMEOUT {
            let response = self.all[0].client().get("/api/v1/admin/cluster")?;
            let status = serde_json::from_str::<Value>(&response)?["data"].take();
            let is_host = |node: &&Value| node["up"] == true && !node["partitions"][0].is_null();
            let current_hosts = status["nodes"].as_array().into_iter().flatten().filter(is_host);
            let is_unchanged =
                version.replace(status["version"].clone()).is_some_and(|v| v == status["version"]);
            if is_unchanged
                && status["moving"].as_u64().unwrap_or(0) == 0
                && current_hosts.count() >= hosts
            {
                return Ok(());
            }
            std::thread::sleep(STABLE_PERIOD);
        }
        Err(io::Error::other(format!(
            "the cluster did not converge within {CONVERGENCE_TIMEOUT:?}"
        )))
    }

    /// Returns the CPU seconds that each node has used so far.
    pub fn cpu(&self) -> Vec<f64> {
        self.all.iter().map(|node| node.process.cpu().as_secs_f64()).collect()
    }

    /// Returns the CPU seconds that each node uses during `work`, and the elapsed seconds.
    ///
    /// # Errors
    /// Fails if `work` fails.
    pub fn cpu_during<T>(
        &self,
        work: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<(Vec<f64>, f64)> {
        let (before, started) = (self.cpu(), Instant::now());
        work()?;
        let used = self.cpu().into_iter().zip(before).map(|(after, before)| after - before);
        Ok((used.collect(), started.elapsed().as_secs_f64()))
    }

    /// Returns the peak query memory of all nodes during `work`, in megabytes.
    ///
    /// The value is polled, so `work` must repeat a short query.
    ///
    /// # Errors
    /// Fails if `work` fails or a node does not respond.
    pub fn query_megabytes_during(
        &self,
        work: impl FnOnce() -> io::Result<()> + Send,
    ) -> io::Result<f64> {
        std::thread::scope(|scope| {
            let (running, mut peak) = (scope.spawn(work), 0.0_f64);
            while !running.is_finished() {
                peak = peak.max(self.metric("varve_query_memory_bytes")?);
                std::thread::sleep(QUERY_MEMORY_POLL_INTERVAL);
            }
            join(running).map(|()| peak / 1e6)
        })
    }

    /// Returns the sum of [`Server::metric`] over all nodes.
    ///
    /// # Errors
    /// Fails if a node does not respond.
    pub fn metric(&self, selector: &str) -> io::Result<f64> {
        self.all.iter().map(|node| node.metric(selector)).sum()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.all.clear();
        let _ = std::fs::remove_dir_all(&self.template.dir);
    }
}
