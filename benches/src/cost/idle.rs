//! Measures the price of the bucket requests of three idle nodes.
//!
//! Each build runs its own cluster and bucket. The clusters run concurrently, and their requests
//! are counted over the same period.

use std::io;
use std::sync::mpsc;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use varve_testkit::{BucketProxy, BucketRequest, Fault};

use super::bench::{Bench, log_progress};
use super::bucket_server::BucketServer;
use super::client::concurrently;
use super::figures::{self, Figures};
use super::nodes::Nodes;
use super::server::loopback;
use super::setup::Setup;
use crate::clock::now_ms;
use crate::load::series_set::SeriesSet;

const NODES: usize = 3;
/// Time between shipping the block and the start of the measurement.
const SETTLE_TIME: Duration = Duration::from_secs(30);
/// The price of a write or a listing in S3 Standard, as a multiple of the price of a read.
const WRITE_PRICE: f64 = 12.5;

/// Parameters of the idle benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Duration of the measurement, in minutes. The result omits or overstates the periodic tasks
    /// that have a longer interval.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=1440))]
    pub minutes: u64,
}

/// The class of a bucket request, which determines its price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Read,
    List,
    Write,
    Delete,
}

/// The nodes of one build, with their own bucket.
struct Cluster {
    nodes: Nodes,
    requests: mpsc::Receiver<Operation>,
    _proxy: BucketProxy,
}

/// Measures all builds concurrently and writes the report.
///
/// # Errors
/// Fails if a request fails, a cluster does not converge, or a node exits.
pub fn run(bench: &Bench, Params { minutes }: Params) -> io::Result<()> {
    let start = |n: usize| Cluster::start(&bench.default_setup(bench.servers[n], "idle"));
    let mut clusters = concurrently(bench.servers.len(), start)?;
    sleep(SETTLE_TIME);
    for cluster in &clusters {
        cluster.requests.try_iter().for_each(drop);
    }
    log_progress(&format!("counting bucket requests for {minutes} minutes"));
    sleep(Duration::from_secs(minutes * 60));

    let mut columns = Vec::new();
    for (kind, cluster) in bench.servers.iter().zip(&mut clusters) {
        columns.push((kind.name(), cluster.take_figures()?));
    }
    let mut report = bench.report("idle", "Bucket requests of three idle nodes");
    report.notes.push(format!(
        "Each cluster has default settings and one tenant with one shipped block. The requests of \
         all clusters are counted during the same {minutes} minutes. As in S3, a write or a \
         listing costs as much as {WRITE_PRICE} reads, and deletions are free."
    ));
    figures::write(bench, report, &columns)
}

impl Operation {
    fn of(request: &BucketRequest) -> Self {
        match request.method.as_str() {
            "GET" if request.path.contains("list-type=") => Self::List,
            "GET" | "HEAD" => Self::Read,
            "DELETE" => Self::Delete,
            "POST" if request.path.contains("?delete") => Self::Delete,
            _ => Self::Write,
        }
    }
}

impl Cluster {
    /// Starts the nodes, waits until they have converged, and ships one block.
    fn start(setup: &Setup) -> io::Result<Self> {
        let mut nodes = Nodes::new(setup)?;
        let bucket = BucketServer::start(&setup.dir, "")?;
        let proxy = BucketProxy::start(&format!("http://{}", loopback(bucket.port())))?;
        let (operations, requests) = mpsc::channel();
        proxy.set_rule(move |request| {
            let _ = operations.send(Operation::of(request));
            Fault::None
        });
        let endpoint = json!({"bucket": {"client": {"options": {"aws_endpoint": proxy.url()}}}});
        for _ in 0..NODES {
            nodes.add(|node| Ok(node.with(bucket.varve_config()).with(endpoint.clone())))?;
        }
        nodes.wait_for_convergence(NODES)?;
        nodes.all[0].client().write(&SeriesSet::pods(1, "pod").scrape(now_ms()))?;
        nodes.all[0].flush()?;
        Ok(Self { nodes, requests, _proxy: proxy })
    }

    /// Returns the number and the price of the recorded requests. Fails if a node has exited,
    /// because the price would be too low.
    fn take_figures(&mut self) -> io::Result<Figures> {
        self.nodes.all.iter_mut().try_for_each(|node| node.process.check_running())?;
        let requests: Vec<Operation> = self.requests.try_iter().collect();
        let (mut figures, mut total) = (Figures::default(), 0.0);
        for (operation, name, price) in [
            (Operation::Read, "Reads", 1.0),
            (Operation::List, "Listings", WRITE_PRICE),
            (Operation::Write, "Writes", WRITE_PRICE),
            (Operation::Delete, "Deletions", 0.0),
        ] {
            let count = requests.iter().filter(|request| **request == operation).count() as f64;
            figures.add(name, count);
            total += count * price;
        }
        figures.add("Price of all requests (reads)", total);
        Ok(figures)
    }
}
