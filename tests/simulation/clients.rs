//! The clients of a simulated cluster: writers, a reader and an administrator.

use std::cell::RefCell;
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
use varve_cluster::{Cluster, Group, Topology};
use varve_distributor::{GrpcPartitions, Partitions};
use varve_model::{Error, ErrorKind, Labels, Matcher, TenantId, TimeRange};
use varve_query::{QueryConfig, Reader, Session};
use varve_runtime::Clock;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1::AppendRequest;
use varve_wire::v1::store_server::StoreServer;

use crate::ledger::{Ledger, Sample};
use crate::process::{PARTITIONS, Process, SimClock};

/// The time between two requests of a client.
const PAUSE: Duration = Duration::from_millis(200);
/// Selects of one query. What it has found out for the first may have changed by the last.
const SELECTS: usize = 3;
/// How long a write may take.
const DEADLINE: Duration = Duration::from_secs(2);

/// What an administrator types, with the number of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    Drain(u64),
    Forget(u64),
}

/// The state of all clients.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) ledger: RefCell<Ledger>,
    /// The former groups that the distributor knows of.
    pub(crate) former: RefCell<Vec<Arc<Group>>>,
    /// Each is repeated until it is done.
    pub(crate) commands: RefCell<VecDeque<Command>>,
}

fn tenant() -> TenantId {
    TenantId::new("tenant").unwrap()
}

impl Clients {
    /// The role of a distributor, which also takes the commands.
    pub(crate) async fn distribute(&self, process: Process) -> turmoil::Result {
        let partitions = GrpcPartitions::new(process.topology.clone(), process.pool, DEADLINE);
        let writers = join_all((0..PARTITIONS).map(|number| self.write(&partitions, number)));
        join(writers, self.administer(&process.cluster, &process.topology)).await;
        Ok(())
    }

    async fn write(&self, partitions: &GrpcPartitions, partition: u32) {
        let number = partition.to_string();
        let labels = Labels::from_pairs([("__name__", "x"), ("partition", &number)]).unwrap();
        loop {
            sleep(PAUSE).await;
            let time = SimClock.now_ms();
            let mut series = BatchSeries::new(SeriesId::New(labels.clone()));
            series.floats.push(time, f64::from(partition), 0);
            let mut batch = WriteBatch::new(tenant());
            batch.series.push(series);
            let (tenant, batch) = (tenant().to_string(), batch.encode());
            let request = AppendRequest { tenant, partition, batch, ..Default::default() };
            self.ledger.borrow_mut().sent.insert((partition, time));
            let answer = timeout(DEADLINE, partitions.append(partition, request)).await;
            let mut ledger = self.ledger.borrow_mut();
            match answer {
                Ok(Ok(answer)) if answer.refusals.is_empty() => {
                    ledger.acknowledged.push((partition, time));
                }
                refused => ledger.refuse(&format!("writer {number}"), &format!("{refused:?}")),
            }
        }
    }

    async fn administer(&self, cluster: &Cluster, topology: &watch::Receiver<Arc<Topology>>) {
        loop {
            sleep(PAUSE).await;
            let topology = Arc::clone(&topology.borrow());
            let former = topology.groups().filter(|g| topology.group(g.partition) != Some(g));
            self.former.replace(former.cloned().collect());
            let Some(command) = self.commands.borrow().front().copied() else { continue };
            let done = match command {
                Command::Drain(node) => cluster.drain(node, false).await,
                Command::Forget(node) => cluster.forget(node).await,
            };
            match done {
                Err(error) if error.kind != ErrorKind::NotFound => {
                    self.ledger.borrow_mut().refuse("administrator", &error);
                }
                _ => drop(self.commands.borrow_mut().pop_front()),
            }
        }
    }

    /// The roles of a querier and a store-gateway. Ends with the first wrong answer.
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
            for _ in 0..SELECTS {
                let (found, coverage) = (read_all(&session).await, session.coverage());
                match found {
                    Ok(found) => self.ledger.borrow_mut().check(writes, &found, &coverage)?,
                    Err(error) => self.ledger.borrow_mut().refuse("reader", &error),
                }
                sleep(PAUSE).await;
            }
        }
    }
}

async fn read_all(session: &Arc<Session>) -> Result<BTreeSet<Sample>, Error> {
    let selector = vec![Matcher::equal("__name__", "x")];
    let mut batches = session.sorted(&[selector], TimeRange::ALL, None).await?;
    let mut found = BTreeSet::new();
    while let Some(batch) = batches.next().await {
        for series in batch.decode()?.series {
            let partitions = series.floats.values.iter().map(|value| *value as u32);
            found.extend(partitions.zip(series.floats.times.iter().copied()));
        }
    }
    Ok(found)
}
