//! The services of the ruler role: the ruler, the Pushgateway and the sender monitor.
//!
//! Each runs in its own task, so a slow bucket or write in one does not delay the others. The
//! ruler and the sender monitor share the `Ruler` gRPC service, which is dispatched here.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use varve_bucket::Catalog;
use varve_cluster::{RoleMembers, RoleMembersFn, Topology};
use varve_config::Role;
use varve_distributor::Overrides;
use varve_model::{Deletion, Error, ErrorKind, Labels, TenantId, TimeRange};
use varve_pushgateway::Pushgateway;
use varve_ruler::{BuiltinGroup, RuleLimits, RuleLimitsFn, Ruler, SourceGrantsFn};
use varve_ruler_state::StateStore;
use varve_sender_monitor::{SenderMonitor, TenantSettings};
use varve_service::{Querier, Writer};
use varve_wire::status::status;
use varve_wire::v1;

use super::{STAGE_LISTENERS, SharedDeps, alertmanagers};
use crate::cli::Failure;

/// The services of the ruler role.
///
/// A querier without the ruler role also creates these services in order to serve their HTTP APIs,
/// but does not start their background tasks.
#[derive(Clone)]
pub(crate) struct RulerServices {
    pub(super) ruler: Arc<Ruler>,
    pub(super) pushgateway: Arc<Pushgateway>,
    pub(super) sender_monitor: Arc<SenderMonitor>,
    store: Arc<StateStore>,
}

impl RulerServices {
    pub(super) fn new(
        shared: &SharedDeps,
        writer: Arc<dyn Writer>,
        querier: Arc<dyn Querier>,
    ) -> Result<Self, Failure> {
        let config = &shared.config.ruler;
        let rulers = members(shared, Role::Ruler);
        let notifier = config.notifier(&shared.url, &shared.registry)?;
        let notifier = Arc::new(notifier.with_observer(shared.alert_observer.clone()));
        alertmanagers::follow_limits(Arc::clone(&notifier), shared.overrides.clone());

        let (cluster, directory) = (shared.cluster.clone(), shared.config.data_dir.join("ruler"));
        let store = StateStore::new(varve_ruler_state::Deps {
            bucket: shared.bucket.clone(),
            directory: shared
                .config
                .has(Role::Ruler)
                .then(|| (Arc::clone(&shared.disk), directory)),
            rulers: Arc::new(move || cluster.majority_view(Role::Ruler.name())),
            peers: Arc::clone(&shared.pool) as _,
            clock: Arc::clone(&shared.clock),
        });

        let options = varve_pushgateway::Options {
            ttl_ms: config.push_ttl.as_ms(),
            max_group_bytes: config.max_push_group_size.0,
        };
        let deps = varve_pushgateway::Deps {
            writer: Arc::clone(&writer),
            tenants: Arc::clone(&shared.tenants),
            bucket: shared.bucket.clone(),
            rulers: Arc::clone(&rulers),
            clock: Arc::clone(&shared.clock),
            registry: shared.registry.clone(),
        };
        let pushgateway = Arc::new(Pushgateway::new(options, deps)?);

        let options = varve_sender_monitor::Options {
            down_after: config.sender_down_after,
            max_wait: config.max_sender_wait,
            query_offset: config.query_offset,
            series_growth_threshold: config.series_growth_threshold,
            resend_delay: config.resend_delay,
        };
        let tenant_settings = SenderTenants(
            shared.overrides.clone(),
            Arc::clone(&shared.catalog),
            shared.topology.clone(),
        );
        let deps = varve_sender_monitor::Deps {
            tenant_settings: Box::new(tenant_settings),
            querier: varve_service::builtin_querier(&querier),
            notifier: Arc::clone(&notifier),
            store: Arc::clone(&store),
            distributors: members(shared, Role::Distributor),
            tenants: Arc::clone(&shared.tenants),
            pool: Arc::clone(&shared.pool),
            clock: Arc::clone(&shared.clock),
            registry: shared.registry.clone(),
        };
        let sender_monitor = Arc::new(SenderMonitor::new(options, deps)?);

        let (features, federation) = (&shared.config.querier.features, &shared.config.federation);
        let (access, sources) = (shared.access.clone(), federation.clone());
        let hidden_times =
            move |tenant: &TenantId| sources.hidden_times(tenant, access.users().is_some());
        let cluster = shared.cluster.clone();
        let deps = varve_ruler::Deps {
            has_rulers: Box::new(move || cluster.has_node_with(Role::Ruler.name())),
            querier: (shared.rule_querier)(querier),
            writer,
            notifier,
            bucket: shared.bucket.clone(),
            store: Arc::clone(&store),
            rulers,
            pool: Arc::clone(&shared.pool),
            clock: Arc::clone(&shared.clock),
            progress: sender_monitor.subscribe(),
            tenants: Arc::clone(&shared.tenants),
            limits: rule_limits(shared),
            source_grants: source_grants(shared),
            builtin_group: Box::new(SenderAlerts(Arc::clone(&sender_monitor))),
            backfiller: super::backfill::backfiller(shared),
            federation: (!federation.clusters.is_empty()).then(|| varve_ruler::Federation {
                label: federation.local_label(),
                hidden_times: Box::new(hidden_times),
            }),
            metadata_features: varve_ruler::MetadataFeatures {
                inference: features.is_enabled("auto-recording-metadata"),
                labels: features.is_enabled("type-and-unit-labels"),
            },
            has_role: shared.config.has(Role::Ruler),
            registry: shared.registry.clone(),
        };
        let ruler = Arc::new(varve_ruler::start(config.clone(), deps)?);
        Ok(Self { ruler, pushgateway, sender_monitor, store })
    }

    /// Starts the background tasks. They stop in the same shutdown stage as the listeners, so that
    /// ingesters still accept their final writes.
    pub(super) fn spawn(&self, shared: &SharedDeps) {
        let Self { ruler, pushgateway, sender_monitor, store } = self.clone();
        // The ruler and the sender monitor flush the store when they have stopped.
        let token = shared.shutdown.register(STAGE_LISTENERS, "ruler-state");
        varve_runtime::spawn(async move {
            token.token().run_until_cancelled(store.run()).await;
        });
        let token = shared.shutdown.register(STAGE_LISTENERS, "sender-monitor");
        varve_runtime::spawn(async move { sender_monitor.run(token).await });
        let token = shared.shutdown.register(STAGE_LISTENERS, "pushgateway");
        varve_runtime::spawn(async move { pushgateway.run(token).await });
        let token = shared.shutdown.register(STAGE_LISTENERS, "ruler");
        varve_runtime::spawn(async move { ruler.run(token).await });
    }

    /// Returns the current problems with rules, Alertmanagers, pushed metrics and senders.
    pub(super) fn problems(&self) -> Vec<v1::ClusterProblem> {
        [self.ruler.problems(), self.pushgateway.problems(), self.sender_monitor.problems()]
            .concat()
    }
}

/// Presents the alerts of the sender monitor to the ruler.
struct SenderAlerts(Arc<SenderMonitor>);

impl BuiltinGroup for SenderAlerts {
    fn local(&self, tenant: &TenantId) -> Option<v1::RuleGroup> {
        self.0.rule_group(tenant)
    }

    fn saved(&self, tenant: &TenantId) -> v1::RuleGroup {
        self.0.saved_rule_group(tenant)
    }
}

/// Provides the limits, deletions and losses of tenants to the sender monitor.
struct SenderTenants(watch::Receiver<Arc<Overrides>>, Arc<Catalog>, watch::Receiver<Arc<Topology>>);

#[async_trait]
impl TenantSettings for SenderTenants {
    fn max_senders(&self, tenant: &TenantId) -> u16 {
        self.0.borrow().tenant(tenant).max_senders
    }

    fn out_of_order_window_ms(&self, tenant: &TenantId) -> i64 {
        self.0.borrow().tenant(tenant).out_of_order_window.as_ms()
    }

    fn relabel(&self, tenant: &TenantId, labels: &Labels) -> Option<Labels> {
        self.0.borrow().tenant(tenant).relabel(labels)
    }

    fn lost_periods(&self, tenant: &TenantId) -> Vec<TimeRange> {
        self.2.borrow().lost_periods(tenant.as_str())
    }

    async fn past_deletions(&self, tenant: &TenantId) -> Result<Vec<Deletion>, Error> {
        Ok(self.1.past_deletions(tenant).await?)
    }
}

pub(super) fn members(shared: &SharedDeps, role: Role) -> RoleMembersFn {
    let cluster = shared.cluster.clone();
    Arc::new(move || RoleMembers {
        local_node: cluster.node().unwrap_or(0),
        nodes: cluster.live_nodes(role.name()),
    })
}

fn rule_limits(shared: &SharedDeps) -> RuleLimitsFn {
    let overrides = shared.overrides.clone();
    Arc::new(move |tenant| {
        let overrides = overrides.borrow();
        let limits = overrides.tenant(tenant);
        RuleLimits {
            max_groups: limits.max_rule_groups,
            max_rules_per_group: limits.max_rules_per_group,
            min_interval: limits.min_rule_interval,
            max_rules: limits.max_rules,
            max_alerts: limits.max_alerts,
        }
    })
}

fn source_grants(shared: &SharedDeps) -> SourceGrantsFn {
    let overrides = shared.overrides.clone();
    Arc::new(move |owner, source| overrides.borrow().tenant(owner).allows_rule_source(source))
}

fn to_status(error: Error) -> Status {
    status(error.kind, error.message)
}

fn tenant(request: Request<v1::GroupsRequest>) -> Result<TenantId, Status> {
    TenantId::new(&request.into_inner().tenant)
        .map_err(|e| status(ErrorKind::Invalid, e.to_string()))
}

#[async_trait]
impl v1::ruler_server::Ruler for RulerServices {
    async fn groups(
        &self,
        request: Request<v1::GroupsRequest>,
    ) -> Result<Response<v1::GroupsResponse>, Status> {
        Ok(Response::new(self.ruler.local_groups(&tenant(request)?).await))
    }

    async fn all_groups(
        &self,
        request: Request<v1::GroupsRequest>,
    ) -> Result<Response<v1::GroupsResponse>, Status> {
        let groups = self.ruler.all_groups(&tenant(request)?).await.map_err(to_status)?;
        Ok(Response::new(v1::GroupsResponse { groups, builtin: None }))
    }

    async fn reload(
        &self,
        request: Request<v1::ReloadRequest>,
    ) -> Result<Response<v1::ReloadResponse>, Status> {
        self.ruler.reload(request.get_ref()).await;
        Ok(Response::new(v1::ReloadResponse {}))
    }

    async fn watched(
        &self,
        _: Request<v1::SendersRequest>,
    ) -> Result<Response<v1::SendersResponse>, Status> {
        Ok(Response::new(self.sender_monitor.local_senders().await))
    }

    async fn progress(
        &self,
        request: Request<v1::GroupsRequest>,
    ) -> Result<Response<v1::ProgressResponse>, Status> {
        let progress = self.sender_monitor.local_progress(&tenant(request)?).await;
        let json = serde_json::to_string(&progress).unwrap_or_default();
        Ok(Response::new(v1::ProgressResponse { json }))
    }

    async fn state(
        &self,
        request: Request<v1::StateRequest>,
    ) -> Result<Response<v1::StateResponse>, Status> {
        Ok(Response::new(self.store.changes(request.into_inner())))
    }

    async fn gaps(&self, request: Request<v1::Sender>) -> Result<Response<v1::SenderGaps>, Status> {
        Ok(Response::new(self.sender_monitor.local_gaps(request.get_ref())))
    }

    async fn dismiss_gaps(
        &self,
        request: Request<v1::Sender>,
    ) -> Result<Response<v1::ReloadResponse>, Status> {
        self.sender_monitor.dismiss_local_gaps(request.get_ref()).await.map_err(to_status)?;
        Ok(Response::new(v1::ReloadResponse {}))
    }

    async fn forget(
        &self,
        request: Request<v1::Sender>,
    ) -> Result<Response<v1::ReloadResponse>, Status> {
        self.sender_monitor.forget_local(&request.into_inner()).await.map_err(to_status)?;
        Ok(Response::new(v1::ReloadResponse {}))
    }
}
