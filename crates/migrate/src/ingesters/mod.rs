//! Reads the samples that ingesters have not shipped yet.
//!
//! A tool is not a member of the cluster, and finds the ingesters in the cluster table. An import
//! reads all reachable replicas. An export must be complete, so it reads the leaders (`leaders.rs`).

mod exports;
mod leaders;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use tonic::{Status, Streaming};
use varve_block::EncodedSeries;
use varve_cluster::{Address, Channel, MAX_MESSAGE, Pool, TableStore};
use varve_model::{Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange, literal_pattern};
use varve_store_rpc::frames::read_frame;
use varve_wire::v1::store_client::StoreClient;
use varve_wire::{convert, v1};

use crate::MigrateError;
use crate::error::Result;

/// Timeout for the request that tests whether an ingester is reachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for each response or frame of a read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of metric names in one request to an ingester. The ingester holds a snapshot of
/// all matching series during the request.
const NAMES_PER_SELECT: usize = 16;

/// The ingesters of the cluster that uses Varve's bucket.
pub struct Ingesters {
    pub(crate) reachable: Vec<Ingester>,
    /// A message for each ingester that is not reachable, or for an unreadable cluster table.
    pub(crate) failures: Vec<String>,
    pool: Arc<Pool>,
    tables: Box<dyn TableStore>,
}

/// A client for one ingester.
pub(crate) struct Ingester {
    address: Address,
    client: StoreClient<Channel>,
}

impl Ingesters {
    /// Connects to the ingesters in the newest cluster table. Varve does not have to be running, so
    /// failures are only recorded.
    pub fn connect(pool: Pool, tables: Box<dyn TableStore>) -> LocalBoxFuture<'static, Self> {
        Box::pin(async move {
            let (mut reachable, mut failures) = (Vec::new(), Vec::new());
            let topology = pool.attach(&*tables).await.unwrap_or_else(|error| {
                failures.push(format!("failed to read the cluster table: {error}"));
                None
            });
            let addresses = topology.iter().flat_map(|topology| topology.ingesters());
            for result in join_all(addresses.map(|address| Ingester::connect(&pool, address))).await
            {
                match result {
                    Ok(ingester) => reachable.push(ingester),
                    Err(error) => failures.push(error.to_string()),
                }
            }
            Self { reachable, failures, pool: Arc::new(pool), tables }
        })
    }

    /// Passes the series of the metrics `names` in `range` to `visit`, from all reachable replicas.
    pub(crate) async fn read(
        &self,
        (tenant, range): (&TenantId, TimeRange),
        names: &[String],
        mut visit: impl FnMut(EncodedSeries) -> Result<()>,
    ) -> Result<()> {
        let any_name = Matcher::new(MatchOp::Regex, METRIC_NAME, ".*")?;
        for ingester in &self.reachable {
            let mut has_samples = false;
            ingester.series((tenant, range), &any_name, 1, |_| has_samples = true).await?;
            for names in names.chunks(NAMES_PER_SELECT).filter(|_| has_samples) {
                ingester
                    .select(convert::scope(tenant, range), &[name_matcher(names)?], &mut visit)
                    .await?;
            }
        }
        Ok(())
    }
}

impl Ingester {
    fn new(pool: &Pool, address: &Address) -> Result<Self> {
        let channel = pool.channel(address).map_err(|error| failed(address, error))?;
        let client = StoreClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        Ok(Self { address: address.clone(), client })
    }

    /// Returns a client, or fails if the ingester does not respond.
    async fn connect(pool: &Pool, address: &Address) -> Result<Self> {
        let mut ingester = Self::new(pool, address)?;
        let request = v1::ReplicasRequest { only_version: true, ..Default::default() };
        wait(address, PROBE_TIMEOUT, ingester.client.replicas(request)).await?;
        Ok(ingester)
    }

    /// Passes the label sets of the matching series with samples in `range` to `visit`. A `limit`
    /// of 0 is unlimited.
    pub(crate) async fn series(
        &self,
        (tenant, range): (&TenantId, TimeRange),
        matcher: &Matcher,
        limit: u64,
        mut visit: impl FnMut(&Labels),
    ) -> Result<()> {
        let (scope, matchers) =
            (Some(convert::scope(tenant, range)), vec![convert::matcher(matcher)]);
        let (request, mut client) =
            (v1::SeriesRequest { scope, matchers, limit }, self.client.clone());
        let mut frames =
            wait(&self.address, READ_TIMEOUT, client.series(request)).await?.into_inner();
        while let Some(frame) = self.next(&mut frames).await? {
            for labels in frame.labels {
                visit(&convert::read_labels(&labels).map_err(|e| failed(&self.address, e))?);
            }
        }
        Ok(())
    }

    /// Passes the matching series and their chunks within `scope` to `visit`.
    pub(crate) async fn select(
        &self,
        scope: v1::Scope,
        matchers: &[Matcher],
        mut visit: impl FnMut(EncodedSeries) -> Result<()>,
    ) -> Result<()> {
        let (scope, matchers) = (Some(scope), matchers.iter().map(convert::matcher).collect());
        let request =
            v1::SelectRequest { scope, matchers, accepts_batches: true, ..Default::default() };
        let mut client = self.client.clone();
        let mut frames =
            wait(&self.address, READ_TIMEOUT, client.select(request)).await?.into_inner();
        while let Some(frame) = self.next(&mut frames).await? {
            let part = read_frame(frame).map_err(|error| failed(&self.address, error))?;
            part.batch.to_series().into_iter().try_for_each(&mut visit)?;
        }
        Ok(())
    }

    async fn next<T>(&self, frames: &mut Streaming<T>) -> Result<Option<T>> {
        wait(&self.address, READ_TIMEOUT, frames.message()).await
    }
}

async fn wait<T>(
    address: &Address,
    timeout: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T> {
    match tokio::time::timeout(timeout, response).await {
        Ok(response) => response.map_err(|status| failed(address, status.message())),
        Err(_) => Err(failed(address, format!("no response within {timeout:?}"))),
    }
}

fn failed(address: &Address, cause: impl ToString) -> MigrateError {
    MigrateError::Ingester { address: address.to_string(), cause: cause.to_string() }
}

/// Returns a matcher that selects the given metric names.
pub(crate) fn name_matcher<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<Matcher> {
    let pattern = literal_pattern(names.into_iter().map(String::as_str));
    Ok(Matcher::new(MatchOp::Regex, METRIC_NAME, &pattern)?)
}
