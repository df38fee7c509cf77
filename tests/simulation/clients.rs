//! The clients of a simulated cluster: writers, a reader and an administrator.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{join, join_all};
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use varve_bucket::{CacheConfig, FileCache};
use varve_cluster::{Cluster, Group, TenantRanges, Topology};
use varve_distributor::{GrpcPartitions, Partitions};
use varve_model::{Error, ErrorKind, Labels, Matcher, TenantId, TimeRange};
use varve_query::{QueryConfig, Reader, Session};
use varve_runtime::Clock;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1::AppendRequest;
use varve_wire::v1::store_server::StoreServer;

use crate::clock::SimClock;
use crate::ledger::{Ledger, Sample};
use crate::process::{PARTITIONS, Process};

/// The interval between two requests of a client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// The number of selects per query. State that the session cached for the first select may be stale
/// by the last.
const SELECTS_PER_QUERY: usize = 3;
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// An administrative command and the number of the node that it applies to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    Drain(u64),
    Forget(u64),
}

/// The shared state of all clients.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) ledger: RefCell<Ledger>,
    /// The distributor's topology.
    pub(crate) topology: RefCell<Arc<Topology>>,
    /// The tenant's `partitions` limit, or 0 if the cluster table determines the number.
    pub(crate) partitions_limit: Cell<u32>,
    /// Pending commands. Each is retried until it succeeds.
    pub(crate) commands: RefCell<VecDeque<Command>>,
}

pub(crate) fn tenant() -> TenantId {
    TenantId::new("tenant").unwrap()
}

/// Returns a series that belongs to the partition `writer` once the tenant uses all partitions.
fn series_of(writer: u32) -> Labels {
    let ranges = TenantRanges::new(tenant().as_str(), PARTITIONS, PARTITIONS);
    let labels =
        |id: u32| Labels::from_pairs([("__name__", "x"), ("id", &id.to_string())]).unwrap();
    (0..u32::MAX).map(labels).find(|one| ranges.partition_of(one.hash64()) == writer).unwrap()
}

impl Clients {
    /// Returns the former replica groups in the distributor's topology.
    pub(crate) fn former_groups(&self) -> Vec<Arc<Group>> {
        let topology = self.topology.borrow();
        topology.groups().filter(|g| topology.group(g.partition) != Some(g)).cloned().collect()
    }

    /// Runs the distributor role, with one writer per final partition, and executes administrative
    /// commands.
    pub(crate) async fn distribute(&self, process: Process) -> turmoil::Result {
        let partitions = GrpcPartitions::new(process.topology.clone(), process.pool, WRITE_TIMEOUT);
        let writers = join_all((0..PARTITIONS).map(|number| self.write(&partitions, number)));
        join(writers, self.administer(&process.cluster, &process.topology)).await;
        Ok(())
    }

    async fn write(&self, partitions: &GrpcPartitions, writer: u32) {
        let labels = series_of(writer);
        loop {
            sleep(REQUEST_INTERVAL).await;
            let count = match self.partitions_limit.get() {
                0 => partitions.spread(&tenant()),
                limit => limit,
            };
            let ranges = TenantRanges::new(tenant().as_str(), PARTITIONS, count);
            let partition = ranges.partition_of(labels.hash64());
            let time = SimClock.now_ms();
            let mut series = BatchSeries::new(SeriesId::New(labels.clone()));
            series.floats.push(time, f64::from(writer), 0);
            let mut batch = WriteBatch::new(tenant());
            batch.series.push(series);
            let (tenant, batch) = (tenant().to_string(), batch.encode());
            let request = AppendRequest { tenant, partition, batch, ..Default::default() };
            self.ledger.borrow_mut().sent.insert((writer, time));
            // Every other writer sends its batch twice, so that the copies share a call and often a
            // log entry. The acknowledgment of either copy must make the sample durable.
            let appends = partitions.append_all(vec![request; 1 + writer as usize % 2]);
            let responses = join_all(appends.into_iter().map(|a| timeout(WRITE_TIMEOUT, a))).await;
            let mut ledger = self.ledger.borrow_mut();
            if responses.iter().any(|r| matches!(r, Ok(Ok(r)) if r.refusals.is_empty())) {
                ledger.acknowledged.push((writer, time));
            } else {
                ledger.record_error(&format!("writer {writer}"), &format!("{:?}", responses[0]));
            }
        }
    }

    async fn administer(&self, cluster: &Cluster, topology: &watch::Receiver<Arc<Topology>>) {
        loop {
            sleep(REQUEST_INTERVAL).await;
            self.topology.replace(Arc::clone(&topology.borrow()));
            let Some(command) = self.commands.borrow().front().copied() else { continue };
            let result = match command {
                Command::Drain(node) => cluster.drain(node, false).await,
                Command::Forget(node) => cluster.forget(node).await,
            };
            match result {
                Err(error) if error.kind != ErrorKind::NotFound => {
                    self.ledger.borrow_mut().record_error("administrator", &error);
                }
                _ => drop(self.commands.borrow_mut().pop_front()),
            }
        }
    }

    /// Runs the querier and store-gateway roles. Returns an error at the first incorrect query
    /// result.
    pub(crate) async fn query(&self, process: Process) -> turmoil::Result {
        let Process { topology, routes, pool, catalog, .. } = process;
        let registry = Registry::new();
        let cache = FileCache::open(catalog.bucket().clone(), CacheConfig::default()).await?;
        let gateway = varve_store_gateway::start(&Default::default(), cache, &registry)?;
        routes.complete(Routes::new(StoreServer::new(gateway)));
        let metrics = varve_query::Metrics::new(&registry)?;
        let reader = Reader::new(QueryConfig::default(), topology, pool, catalog, metrics);
        loop {
            let writes = self.ledger.borrow().acknowledged.len();
            let session = reader.session(tenant());
            for _ in 0..SELECTS_PER_QUERY {
                let (samples, coverage) = (read_all(&session).await, session.coverage());
                match samples {
                    Ok(samples) => self.ledger.borrow_mut().check(writes, &samples, &coverage)?,
                    Err(error) => self.ledger.borrow_mut().record_error("reader", &error),
                }
                sleep(REQUEST_INTERVAL).await;
            }
        }
    }
}

async fn read_all(session: &Arc<Session>) -> Result<BTreeSet<Sample>, Error> {
    let selector = vec![Matcher::equal("__name__", "x")];
    let (_, mut batches) = session.sorted(&[selector], (TimeRange::ALL, None), None).await?;
    let mut samples = BTreeSet::new();
    while let Some(batch) = batches.next().await {
        for series in batch.decode()?.series {
            let writers = series.floats.values.iter().map(|value| *value as u32);
            samples.extend(writers.zip(series.floats.times.iter().copied()));
        }
    }
    Ok(samples)
}
