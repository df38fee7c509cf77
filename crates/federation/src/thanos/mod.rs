//! Client for a Thanos component that serves the StoreAPI: a sidecar, store gateway, receiver,
//! ruler or querier.

mod lists;
mod query;
mod read;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use reqwest::header::{HeaderMap, HeaderValue};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Extensions, Request, Status};
use tower::service_fn;
use varve_model::rollup::RollupNeeds;
use varve_model::{Error, Exemplar, Labels, MatchOp, Matcher, Metadata, TimeRange};
use varve_promql::source::{MemoryBudget, ReadStats};
use varve_runtime::trace::{self, Span};
use varve_tls::Connector;
use varve_wire::thanos::info::InfoRequest;
use varve_wire::thanos::info::info_client::InfoClient;
use varve_wire::thanos::store_client;
use varve_wire::thanos::{CLUSTER_LABEL, LabelMatcher, TENANT_HEADER, TIME_BOUNDS};

use crate::client::{
    CONNECT_TIMEOUT, ClusterClient, Failure, ListResponse, ReadResult, root_cause, unavailable,
};
use crate::lists::{ListQuery, ListResult};
use crate::{ClusterConfig, Config, ConfigError, Kind, Origin};

/// Maximum accepted message size in bytes, large enough for a long series.
const MAX_MESSAGE: usize = 256 << 20;

/// A client for one Thanos component.
pub(crate) struct StoreClient {
    /// Replaced when a health check fails, because its connection may be dead without an error.
    channel: Mutex<Channel>,
    connect: Box<dyn Fn() -> Channel + Send + Sync>,
    name: String,
    /// The configured headers, which every call sends as gRPC metadata.
    headers: HeaderMap,
    /// Matchers that make a Thanos querier skip the Varve clusters that are already read directly.
    exclusions: Vec<Matcher>,
}

impl StoreClient {
    /// Creates the client for the cluster at index `at` in the configuration. Does not connect yet.
    pub(crate) fn new(config: &Config, at: usize) -> Result<Self, ConfigError> {
        let cluster = &config.clusters[at];
        let mut headers = cluster.header_map()?;
        if let Some(tenant) = cluster.tenant()? {
            let tenant = tenant.as_str().parse().map_err(|e| cluster.error("tenant", &e))?;
            headers.insert(TENANT_HEADER, tenant);
        }
        let others = config.clusters.iter().filter(|other| other.kind == Kind::Varve);
        let values = others.map(|other| &other.label_value).chain([&config.label_value]);
        let values = values.filter(|value| !value.is_empty());
        let exclusions = values.map(|value| Matcher::new(MatchOp::NotEqual, CLUSTER_LABEL, value));
        let exclusions =
            exclusions.collect::<Result<_, _>>().map_err(|e| cluster.error("label_value", &e))?;
        let connect = connector(cluster)?;
        Ok(Self {
            channel: Mutex::new(connect()),
            connect,
            name: cluster.label_value.clone(),
            headers,
            exclusions,
        })
    }

    fn request<T>(&self, origin: &Origin, message: T) -> Request<T> {
        let mut headers = origin.headers(&self.headers);
        // gRPC allows only ASCII in text metadata, but a Grafana user name can be any UTF-8.
        for value in headers.values_mut().filter(|value| value.to_str().is_err()) {
            let escaped = value.as_bytes().escape_ascii().to_string();
            *value = escaped.parse().unwrap_or(HeaderValue::from_static(""));
        }
        let mut metadata = MetadataMap::from_headers(headers);
        trace::inject(|name, value| {
            if let Ok(value) = MetadataValue::<Ascii>::try_from(value) {
                metadata.insert(name, value);
            }
        });
        Request::from_parts(metadata, Extensions::default(), message)
    }

    /// Runs a call in its own span.
    async fn traced<T>(
        &self,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let span = Span::start_call("federated request");
        span.set_text("varve.cluster", &self.name);
        let result = span.clone().instrument(call).await;
        if let Err(Failure::Unavailable(cause)) = &result {
            span.fail(cause);
        }
        result
    }

    fn channel(&self) -> Channel {
        self.channel.lock().clone()
    }

    fn store(&self) -> store_client::StoreClient<Channel> {
        store_client::StoreClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// Converts a selector to StoreAPI matchers, and adds the matchers that exclude directly
    /// queried clusters.
    fn matchers(&self, matchers: &[Matcher]) -> Vec<LabelMatcher> {
        matchers.iter().chain(&self.exclusions).map(LabelMatcher::from).collect()
    }
}

/// Returns a function that creates a channel, which connects on first use.
fn connector(
    cluster: &ClusterConfig,
) -> Result<Box<dyn Fn() -> Channel + Send + Sync>, ConfigError> {
    let address = cluster.address()?;
    let endpoint = Endpoint::from_shared(address.to_string())
        .map_err(|e| cluster.error("URL", &e))?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20);
    if address.scheme() != "https" {
        return Ok(Box::new(move || endpoint.connect_lazy()));
    }
    let settings = cluster.clone();
    let connector = Connector::new(None, move |files| settings.read_tls(files));
    let connector = connector.map_err(|e| cluster.error("TLS settings", &e))?;
    let connector = service_fn(move |uri: Uri| {
        let address =
            format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(443));
        let connector = connector.clone();
        async move { connector.connect(&address, CONNECT_TIMEOUT).await.map(TokioIo::new) }
    });
    Ok(Box::new(move || endpoint.connect_with_connector_lazy(connector.clone())))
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
    async fn check_health(&self, timeout: Duration) -> Result<(), String> {
        let mut client = InfoClient::new(self.channel());
        let metadata = MetadataMap::from_headers(self.headers.clone());
        let request = Request::from_parts(metadata, Extensions::default(), InfoRequest {});
        let cause = match tokio::time::timeout(timeout, client.info(request)).await {
            Ok(Ok(response)) if response.get_ref().store.is_some() => return Ok(()),
            Ok(Ok(_)) => return Err("the component does not serve the StoreAPI yet".to_owned()),
            Ok(Err(status)) if status.source().is_some() => root_cause(&status),
            Ok(Err(status)) => match status.code() {
                // The server is running, but does not offer the Info API to this client.
                Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied => {
                    return Ok(());
                }
                _ => return Err(status.message().to_owned()),
            },
            Err(_) => "operation timed out".to_owned(),
        };
        *self.channel.lock() = (self.connect)();
        Err(cause)
    }

    async fn read(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        (range, _): (TimeRange, RollupNeeds),
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        self.traced(self.read_chunks(origin, matchers, range, accounting)).await
    }

    async fn series(
        &self,
        origin: &Origin,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<Labels>>, Failure> {
        self.traced(self.list_series(origin, query, budget)).await
    }

    async fn strings(
        &self,
        origin: &Origin,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<String>>, Failure> {
        self.traced(self.list_strings(origin, of, query, budget)).await
    }

    async fn exemplars(
        &self,
        origin: &Origin,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<ListResponse<Vec<(Labels, Vec<Exemplar>)>>, Failure> {
        self.traced(self.list_exemplars(origin, selectors, range)).await
    }

    async fn metadata(
        &self,
        origin: &Origin,
        metric: Option<&str>,
    ) -> Result<ListResponse<BTreeMap<String, BTreeSet<Metadata>>>, Failure> {
        self.traced(self.list_metadata(origin, metric)).await
    }
}
