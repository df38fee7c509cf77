//! What all services share: whose series are asked for, and which.

use std::collections::BTreeMap;
use std::sync::Arc;

use tonic::service::Routes;
use tonic::{Request, Status};
use varve_api::{Querier, Rules};
use varve_federation::{Config, ConfigError, SourceLabel};
use varve_model::{Error, Matcher, TenantId, TimeRange};
use varve_wire::status::status;
use varve_wire::thanos::exemplars_server::ExemplarsServer;
use varve_wire::thanos::info::info_server::InfoServer;
use varve_wire::thanos::metadata_server::MetadataServer;
use varve_wire::thanos::rules_server::RulesServer;
use varve_wire::thanos::store_server::StoreServer;
use varve_wire::thanos::{CLUSTER, LabelMatcher, TENANT};

/// What Thanos calls a tenant that nobody has named.
const DEFAULT_TENANT: &str = "default-tenant";

/// This cluster as an endpoint of Thanos' querier.
#[derive(Clone)]
pub struct Endpoint {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) rules: Arc<dyn Rules>,
    /// What all series have there, as those of other clusters have theirs.
    pub(crate) label: SourceLabel,
    /// By Thanos' names.
    pub(crate) tenants: Arc<BTreeMap<String, TenantId>>,
}

impl Endpoint {
    /// An endpoint that answers from a querier's own series.
    ///
    /// # Errors
    /// When a tenant of the table has no valid name.
    pub fn new(
        querier: Arc<dyn Querier>,
        rules: Arc<dyn Rules>,
        config: &Config,
    ) -> Result<Self, ConfigError> {
        let querier = querier.own_data().unwrap_or(querier);
        let label = SourceLabel::replacing(&config.label, &config.value);
        let tenants = config.store_api.tenant_table()?;
        Ok(Self { querier, rules, label, tenants: Arc::new(tenants) })
    }

    /// Its services.
    pub fn routes(self) -> Routes {
        let mut routes = Routes::builder();
        routes.add_service(InfoServer::new(self.clone()));
        routes.add_service(StoreServer::new(self.clone()).max_encoding_message_size(usize::MAX));
        routes.add_service(ExemplarsServer::new(self.clone()));
        routes.add_service(RulesServer::new(self.clone()));
        routes.add_service(MetadataServer::new(self));
        routes.routes()
    }

    /// The tenant whose series a call is about.
    pub(crate) fn tenant<T>(&self, request: &Request<T>) -> Result<TenantId, Status> {
        let named =
            request.metadata().get(TENANT).map_or(DEFAULT_TENANT.as_bytes(), |v| v.as_bytes());
        let named = String::from_utf8_lossy(named);
        self.tenants.get(&*named).cloned().ok_or_else(|| {
            let text = format!(
                "no tenant is read for {TENANT} {named:?} (setting federation.store_api.tenants)"
            );
            Status::permission_denied(text)
        })
    }

    /// What a selector asks of the own series; `None` when none can match.
    pub(crate) fn own(&self, matchers: &[LabelMatcher]) -> Result<Option<Vec<Matcher>>, Status> {
        let matchers = matchers.iter().map(Matcher::try_from).collect::<Result<Vec<_>, _>>();
        Ok(self.own_matchers(matchers.map_err(refused)?))
    }

    /// The same for matchers that are ours already.
    pub(crate) fn own_matchers(&self, mut matchers: Vec<Matcher>) -> Option<Vec<Matcher>> {
        let mut about_cluster = matchers.extract_if(.., |matcher| matcher.name() == CLUSTER);
        if about_cluster.any(|matcher| !matcher.matches(self.label.value())) {
            // Who asks by way of Thanos reads this cluster directly.
            return None;
        }
        drop(about_cluster);
        self.label.ask(&matchers).map(|asked| asked.matchers)
    }

    /// The time of which a tenant has all raw samples, of what is asked for. Before it
    /// there may be rollups, which Thanos would take for samples.
    pub(crate) async fn raw(
        &self,
        tenant: &TenantId,
        (first, last): (i64, i64),
    ) -> Result<TimeRange, Status> {
        let horizon = self.querier.raw_horizon(tenant.clone()).await.map_err(refused)?;
        Ok(TimeRange::new(first.saturating_sub(1).max(horizon), last))
    }
}

pub(crate) fn refused(error: Error) -> Status {
    status(error.kind, error.message)
}
