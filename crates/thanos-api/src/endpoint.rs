//! Logic shared by all services: tenant mapping and matcher translation.

use std::collections::BTreeMap;
use std::sync::Arc;

use tonic::service::Routes;
use tonic::{Request, Response, Status};
use varve_federation::{Config, ConfigError, SourceLabel};
use varve_model::{Error, Matcher, RequestMemory, TenantId};
use varve_service::{Querier, RequestPool, ResponseMemory, Rules, TenantRegistry, parse_request};
use varve_wire::status::status;
use varve_wire::thanos::exemplars_server::ExemplarsServer;
use varve_wire::thanos::info::info_server::InfoServer;
use varve_wire::thanos::metadata_server::MetadataServer;
use varve_wire::thanos::rules_server::RulesServer;
use varve_wire::thanos::store_server::StoreServer;
use varve_wire::thanos::{CLUSTER_LABEL, LabelMatcher, TENANT_HEADER};

/// The tenant name that Thanos uses when none is specified.
const DEFAULT_TENANT: &str = "default-tenant";
/// Maximum size of a request message in bytes, which is the default of gRPC.
const MAX_MESSAGE: usize = 4 << 20;
/// Maximum ratio of a decoded message to its encoded size. An empty matcher has two bytes.
const MAX_EXPANSION: usize = 32;
/// Memory charged for each matcher and replica label in addition to its text, in bytes.
const ITEM_BYTES: usize = 1 << 10;
/// Number of copies of a matcher's text that a read holds.
const TEXT_COPIES: usize = 4;

/// The gRPC endpoint that Thanos Query connects to.
#[derive(Clone)]
pub struct Endpoint {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) rules: Arc<dyn Rules>,
    /// The external label that identifies this cluster. It is added to every series.
    pub(crate) label: SourceLabel,
    /// Varve tenants by Thanos tenant name.
    pub(crate) tenants: Arc<BTreeMap<String, TenantId>>,
    registry: Arc<TenantRegistry>,
    pub(crate) requests: RequestPool,
}

impl Endpoint {
    /// Creates an endpoint that serves the local series of `querier`.
    ///
    /// # Errors
    /// Fails if the tenant mapping contains an invalid tenant ID.
    pub fn new(
        querier: Arc<dyn Querier>,
        rules: Arc<dyn Rules>,
        registry: Arc<TenantRegistry>,
        requests: RequestPool,
        config: &Config,
    ) -> Result<Self, ConfigError> {
        let querier = querier.local_querier().unwrap_or(querier);
        let label = SourceLabel::replacing(&config.label, &config.label_value);
        let tenants = config.store_api.tenant_table()?;
        Ok(Self { querier, rules, label, tenants: Arc::new(tenants), registry, requests })
    }

    /// Returns the routes of the gRPC services.
    ///
    /// Responses with data have a [`TenantId`] extension, and a [`ResponseMemory`] extension if they
    /// hold query memory. The server uses both to encode the responses and to abort slow clients.
    pub fn routes(self) -> Routes {
        let limit = (self.requests.request_limit() / MAX_EXPANSION).min(MAX_MESSAGE);
        let mut routes = Routes::builder();
        routes.add_service(InfoServer::new(self.clone()));
        routes.add_service(
            StoreServer::new(self.clone())
                .max_decoding_message_size(limit)
                .max_encoding_message_size(usize::MAX),
        );
        routes.add_service(ExemplarsServer::new(self.clone()).max_decoding_message_size(limit));
        routes.add_service(RulesServer::new(self.clone()));
        routes.add_service(MetadataServer::new(self));
        routes.routes()
    }

    /// Returns the Varve tenant that the request's Thanos tenant maps to.
    pub(crate) fn tenant<T>(&self, request: &Request<T>) -> Result<TenantId, Status> {
        let name = request
            .metadata()
            .get(TENANT_HEADER)
            .map_or(DEFAULT_TENANT.as_bytes(), |v| v.as_bytes());
        let name = String::from_utf8_lossy(name);
        let tenant = self.tenants.get(&*name).cloned().ok_or_else(|| {
            let text = format!(
                "{TENANT_HEADER} {name:?} is not mapped to a tenant in \
                 federation.store_api.tenants"
            );
            Status::permission_denied(text)
        })?;
        self.registry.deleted.check_read(&tenant).map_err(to_status)?;
        Ok(tenant)
    }

    /// Converts Thanos matchers to matchers for local series, or `None` if no series can match. Also
    /// returns the memory that covers them and the `replica_labels` of the request.
    pub(crate) async fn convert_matchers(
        &self,
        tenant: &TenantId,
        matchers: &[LabelMatcher],
        replica_labels: &[String],
    ) -> Result<(Option<Vec<Matcher>>, RequestMemory), Status> {
        let texts = matchers.iter().map(|matcher| matcher.name.len() + matcher.value.len());
        let texts = texts.chain(replica_labels.iter().map(String::len));
        let bytes = texts.map(|length| ITEM_BYTES + TEXT_COPIES * length).sum();
        let compile = |memory: &RequestMemory| {
            memory.charge(bytes)?;
            matchers.iter().map(|matcher| matcher.compile(memory)).collect::<Result<Vec<_>, _>>()
        };
        let memory = self.requests.admit(tenant.as_str());
        let compiled = parse_request(tenant.as_str(), &memory, compile).await;
        Ok((self.local_matchers(compiled.flatten().map_err(to_status)?), memory))
    }

    /// Removes the matchers on this cluster's external labels. Returns `None` if those matchers
    /// exclude this cluster.
    pub(crate) fn local_matchers(&self, mut matchers: Vec<Matcher>) -> Option<Vec<Matcher>> {
        if !SourceLabel::replacing(CLUSTER_LABEL, self.label.value()).can_match(&matchers) {
            // Another Varve cluster that queries through Thanos uses such a matcher to exclude the
            // clusters that it reads directly.
            return None;
        }
        matchers.retain(|matcher| matcher.name() != CLUSTER_LABEL);
        self.label.rewrite(&matchers).map(|local| local.matchers)
    }
}

/// Returns a response with the extensions that [`Endpoint::routes`] describes.
pub(crate) fn respond<T>(
    tenant: TenantId,
    message: T,
    memory: Option<ResponseMemory>,
) -> Response<T> {
    let mut response = Response::new(message);
    response.extensions_mut().insert(tenant);
    if let Some(memory) = memory {
        response.extensions_mut().insert(memory);
    }
    response
}

pub(crate) fn to_status(error: Error) -> Status {
    status(error.kind, error.message)
}
