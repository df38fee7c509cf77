//! Client for a Thanos component that serves the StoreAPI: a sidecar, store gateway, receiver,
//! ruler or querier.

mod lists;
mod read;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::sync::Arc;

use async_trait::async_trait;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Extensions, Request, Status};
use tower::service_fn;
use varve_model::{Error, Exemplar, Labels, MatchOp, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::source::{MemoryBudget, ReadStats};
use varve_runtime::trace;
use varve_tls::Connector;
use varve_wire::thanos::info::InfoRequest;
use varve_wire::thanos::info::info_client::InfoClient;
use varve_wire::thanos::store_client;
use varve_wire::thanos::{CLUSTER_LABEL, LabelMatcher, TENANT_HEADER, TIME_BOUNDS};

use crate::client::{CONNECT_TIMEOUT, ClusterClient, Failure, ReadResult, unavailable};
use crate::lists::{ListQuery, ListResult};
use crate::{ClusterConfig, Config, ConfigError, Kind};

/// Maximum accepted message size in bytes, large enough for a long series.
const MAX_MESSAGE: usize = 256 << 20;

/// A client for one Thanos component.
pub(crate) struct StoreClient {
    channel: Channel,
    /// gRPC metadata sent with every call.
    metadata: MetadataMap,
    /// Matchers that make a Thanos querier skip the Varve clusters that are already read directly.
    exclusions: Vec<Matcher>,
}

impl StoreClient {
    /// Creates the client for the cluster at index `at` in the configuration. Does not connect yet.
    pub(crate) fn new(config: &Config, at: usize) -> Result<Self, ConfigError> {
        let cluster = &config.clusters[at];
        let mut metadata = MetadataMap::from_headers(cluster.header_map()?);
        if let Some(tenant) = cluster.tenant()? {
            let tenant = tenant.as_str().parse().map_err(|e| cluster.error("tenant", &e))?;
            metadata.insert(TENANT_HEADER, tenant);
        }
        let others = config.clusters.iter().filter(|other| other.kind == Kind::Varve);
        let values = others.map(|other| &other.label_value).chain([&config.label_value]);
        let exclusions = values.map(|value| Matcher::new(MatchOp::NotEqual, CLUSTER_LABEL, value));
        let exclusions =
            exclusions.collect::<Result<_, _>>().map_err(|e| cluster.error("label_value", &e))?;
        Ok(Self { channel: channel(cluster)?, metadata, exclusions })
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut metadata = self.metadata.clone();
        trace::inject(|name, value| {
            if let Ok(value) = MetadataValue::<Ascii>::try_from(value) {
                metadata.insert(name, value);
            }
        });
        Request::from_parts(metadata, Extensions::default(), message)
    }

    fn store(&self) -> store_client::StoreClient<Channel> {
        store_client::StoreClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// Converts a selector to StoreAPI matchers, and adds the matchers that exclude directly
    /// queried clusters.
    fn matchers(&self, matchers: &[Matcher]) -> Vec<LabelMatcher> {
        matchers.iter().chain(&self.exclusions).map(LabelMatcher::from).collect()
    }
}

/// Returns a channel that connects on first use.
fn channel(cluster: &ClusterConfig) -> Result<Channel, ConfigError> {
    let address = cluster.address()?;
    let endpoint = Endpoint::from_shared(address.to_string())
        .map_err(|e| cluster.error("URL", &e))?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20);
    if address.scheme() != "https" {
        return Ok(endpoint.connect_lazy());
    }
    let settings = cluster.clone();
    let connector = Connector::new(None, move |files| settings.read_tls(files));
    let connector = connector.map_err(|e| cluster.error("TLS settings", &e))?;
    Ok(endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
        let address =
            format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(443));
        let connector = connector.clone();
        async move { connector.connect(&address, CONNECT_TIMEOUT).await.map(TokioIo::new) }
    })))
}

/// Converts a range to the inclusive bounds that the StoreAPI uses.
fn times(range: TimeRange) -> (i64, i64) {
    let (first, last) = TIME_BOUNDS;
    (range.start.saturating_add(1).max(first), range.end.min(last))
}

fn failure(status: Status) -> Failure {
    if status.source().is_some() {
        return unavailable(status);
    }
    let text = status.message().to_owned();
    match status.code() {
        Code::InvalidArgument => Failure::Refused(Error::invalid(text)),
        Code::Unimplemented => Failure::Unsupported(text),
        _ => Failure::Unavailable(text),
    }
}

#[async_trait]
impl ClusterClient for StoreClient {
    async fn is_reachable(&self) -> bool {
        let mut client = InfoClient::new(self.channel.clone());
        let response = client.info(self.request(InfoRequest {}));
        timeout(CONNECT_TIMEOUT, response).await.is_ok_and(|response| response.is_ok())
    }

    async fn read(
        &self,
        _: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        self.read_chunks(matchers, range, accounting).await
    }

    async fn series(
        &self,
        _: &TenantId,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<Labels>, Failure> {
        self.list_series(query, budget).await
    }

    async fn strings(
        &self,
        _: &TenantId,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<String>, Failure> {
        self.list_strings(of, query, budget).await
    }

    async fn exemplars(
        &self,
        _: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Failure> {
        self.list_exemplars(selectors, range).await
    }

    async fn metadata(
        &self,
        _: &TenantId,
        metric: Option<&str>,
    ) -> Result<BTreeMap<String, BTreeSet<Metadata>>, Failure> {
        self.list_metadata(metric).await
    }
}
