//! The route table: method, path, permission and handler of every public HTTP route.
//!
//! The router, the permission check, the OpenAPI tests and the HTTP API reference are all derived
//! from [`routes`]. To add a route, add a row here and an operation to `openapi.yaml`, then run
//! `make reference`.

use std::sync::Arc;

use axum::handler::Handler;
use axum::routing::{MethodFilter, MethodRouter};
use http::Method;
use varve_auth::Right::{Admin, Read, Write};

use crate::handlers::query::{cost, execute};
use crate::handlers::rules::{backfill, list, upload};
use crate::handlers::{
    active_queries, cardinality, cluster, deletions, federate, openapi, ops, otlp, profiling,
    pushgateway, query, read, senders, series, status, tenants, ui, write,
};
use crate::permission::Permission::{
    self, AllSeries, AllTenants, Authenticated, Public, RuleConfig, Tenant,
};
use crate::state::{ProcessState, QueryRole, WriteState};

type Methods = &'static [Method];

const GET: Methods = &[Method::GET];
const POST: Methods = &[Method::POST];
const DELETE: Methods = &[Method::DELETE];
const GET_POST: Methods = &[Method::GET, Method::POST];
const POST_PUT: Methods = &[Method::POST, Method::PUT];
const PUT_POST_DELETE: Methods = &[Method::PUT, Method::POST, Method::DELETE];

/// Returns the route table.
///
/// Each row starts with the role that serves the route. Rows that start with `process` are served
/// by every process.
///
/// Rows with the same path must have the same permission, because the permission also applies to
/// methods that the path does not support.
///
/// Routes with the `AllTenants` permission concern the whole cluster, so they are not served under
/// the tenant and `/prometheus` prefixes.
#[rustfmt::skip]
pub(crate) fn routes() -> Vec<Route> {
    vec![
        // Queries
        querier(GET_POST, "/api/v1/query", Tenant(Read), query::instant),
        querier(GET_POST, "/api/v1/query_range", Tenant(Read), query::range),
        querier(GET_POST, "/api/v1/query_exemplars", Tenant(Read), query::exemplars),
        querier(GET_POST, "/api/v1/query_cost", Tenant(Read), cost::instant),
        querier(GET_POST, "/api/v1/query_range_cost", Tenant(Read), cost::range),
        querier(GET_POST, "/api/v1/format_query", Authenticated, query::format),
        querier(GET_POST, "/api/v1/parse_query", Authenticated, query::parse),
        querier(POST, "/api/v1/execute", Tenant(Read), execute::execute),
        querier(POST, "/api/v1/read", Tenant(Read), read::read),
        querier(GET, "/federate", Tenant(Read), federate::federate),

        // Series and metadata
        querier(GET_POST, "/api/v1/series", Tenant(Read), series::series),
        querier(GET_POST, "/api/v1/labels", Tenant(Read), series::labels),
        querier(GET, "/api/v1/label/{name}/values", Tenant(Read), series::label_values),
        querier(GET, "/api/v1/metadata", Tenant(Read), series::metadata),
        querier(GET_POST, "/api/v1/cardinality/label_names", Tenant(Read), cardinality::label_names),
        querier(GET_POST, "/api/v1/cardinality/label_values", Tenant(Read),
            cardinality::label_values),
        querier(GET_POST, "/api/v1/cardinality/active_series", Tenant(Read),
            cardinality::active_series),

        // Ingestion
        distributor(POST, "/api/v1/write", Tenant(Write), write::write),
        distributor(POST, "/api/v1/push", Tenant(Write), write::write),
        distributor(POST, "/api/v1/receive", Tenant(Write), write::write),
        distributor(GET, "/api/v1/write/gaps", Tenant(Write), write::gaps),
        distributor(POST, "/api/v1/write/repair", Tenant(Write), write::repair),
        distributor(POST, "/api/v1/otlp/v1/metrics", Tenant(Write), otlp::http),
        distributor(POST, "/otlp/v1/metrics", Tenant(Write), otlp::http),
        distributor(POST, "/v1/metrics", Tenant(Write), otlp::http),
        distributor(POST, otlp::GRPC_PATH, Tenant(Write), otlp::grpc),
        process(PUT_POST_DELETE, "/metrics/{*group}", Tenant(Write), pushgateway::push),
        process(GET, "/api/v1/senders", Tenant(Read), senders::list),
        process(GET, "/api/v1/senders/progress", Tenant(Read), senders::progress),

        // Rules and alerts
        process(GET, "/api/v1/rules", Tenant(Read), list::rules),
        process(GET, "/api/v1/alerts", Tenant(Read), list::alerts),
        process(GET, "/api/v1/alertmanagers", Tenant(Read), list::alertmanagers),
        process(GET, "/config/v1/rules", RuleConfig, upload::list),
        process(GET, "/config/v1/rules/{namespace}", RuleConfig, upload::list),
        process(POST, "/config/v1/rules/{namespace}", RuleConfig, upload::upload),
        process(DELETE, "/config/v1/rules/{namespace}", RuleConfig, upload::remove),
        process(GET, "/config/v1/rules/{namespace}/{group}", RuleConfig, upload::list),
        process(DELETE, "/config/v1/rules/{namespace}/{group}", RuleConfig, upload::remove),

        // Status
        process(GET, "/-/healthy", Public, ops::healthy),
        process(GET, "/-/ready", Public, ops::ready),
        process(GET, "/metrics", AllTenants(Read), ops::metrics),
        process(GET, "/version", Authenticated, status::version),
        process(GET, "/config", AllTenants(Admin), ops::config),
        process(GET, "/api/v1/openapi.yaml", Authenticated, openapi::document),
        process(GET, "/api/v1/status/buildinfo", Authenticated, status::build_info),
        process(GET, "/api/v1/status/runtimeinfo", Authenticated, status::runtime_info),
        process(GET, "/api/v1/status/flags", Authenticated, status::flags),
        process(GET, "/api/v1/status/config", AllTenants(Admin), status::config),
        process(GET, "/api/v1/status/self_metrics", AllTenants(Read), status::self_metrics),
        process(GET, "/api/v1/status/memory", AllTenants(Read), profiling::memory),
        process(GET, "/debug/pprof/profile", AllTenants(Admin), profiling::cpu_profile),
        querier(GET, "/api/v1/features", Authenticated, status::features),
        querier(GET, "/api/v1/status/tsdb", AllSeries(Read), status::tsdb),
        querier(GET, "/api/v1/status/tsdb/blocks", AllSeries(Read), status::blocks),
        querier(GET, "/api/v1/status/usage", Tenant(Read), status::usage),
        querier(GET, "/api/v1/status/unused_metrics", AllSeries(Read), status::unused_metrics),
        process(GET, "/api/v1/status/tenant", AllSeries(Read), tenants::own),

        // Administration
        process(GET, "/api/v1/admin/cluster", AllTenants(Admin), cluster::status),
        process(GET, "/api/v1/admin/cluster/nodes", AllTenants(Admin), cluster::nodes),
        process(POST, "/api/v1/admin/cluster/drain", AllTenants(Admin), cluster::drain),
        process(POST, "/api/v1/admin/cluster/forget", AllTenants(Admin), cluster::forget),
        process(POST, "/api/v1/admin/cluster/acknowledge_loss", AllTenants(Admin),
            cluster::acknowledge_loss),
        process(POST, "/api/v1/admin/cluster/replication", AllTenants(Admin),
            cluster::set_replication),
        process(GET, "/api/v1/admin/tenants", AllTenants(Admin), tenants::list),
        process(GET, "/api/v1/admin/tenants/{name}", AllTenants(Admin), tenants::show),
        process(POST, "/api/v1/admin/tenants/{name}/delete", AllTenants(Admin), tenants::delete),
        process(POST, "/api/v1/admin/tenants/{name}/restore", AllTenants(Admin), tenants::restore),
        process(POST, "/api/v1/admin/ship", AllTenants(Admin), ops::ship),
        process(POST, "/api/v1/admin/compact", AllSeries(Admin), ops::compact),
        process(POST, "/api/v1/admin/rules/backfill", AllSeries(Admin), backfill::backfill),
        process(POST, "/api/v1/admin/senders/forget", AllSeries(Admin), senders::forget),
        process(POST, "/api/v1/admin/senders/dismiss_gaps", AllSeries(Admin), senders::dismiss_gaps),
        process(GET, "/api/v1/admin/queries", AllSeries(Admin), active_queries::list),
        process(POST, "/api/v1/admin/queries/cancel", AllSeries(Admin), active_queries::cancel),
        process(POST_PUT, "/api/v1/admin/tsdb/delete_series", AllSeries(Admin),
            deletions::delete_series),
        process(POST_PUT, "/api/v1/admin/tsdb/clean_tombstones", AllSeries(Admin),
            deletions::clean_tombstones),
        process(POST_PUT, "/api/v1/admin/tsdb/snapshot", AllSeries(Admin), deletions::snapshot),
        process(GET, "/api/v1/admin/tsdb/deletions", AllSeries(Admin), deletions::receipts),

        // Stubs for Prometheus features that Varve does not have
        process(GET, "/api/v1/targets", Authenticated, status::targets),
        process(GET, "/api/v1/targets/metadata", Authenticated, status::target_metadata),
        process(GET, "/api/v1/targets/relabel_steps", Authenticated, status::relabel_steps),
        process(GET, "/api/v1/scrape_pools", Authenticated, status::scrape_pools),
        process(GET, "/api/v1/scrape_pools/config", Authenticated, status::scrape_pool_config),
        process(GET, "/api/v1/notifications", Authenticated, status::notifications),
        process(GET, "/api/v1/notifications/live", Authenticated, status::live_notifications),
        process(GET, "/api/v1/status/walreplay", Authenticated, status::wal_replay),

        // Web UI. Links in alerts point to `/graph`, as in Prometheus.
        page("/"),
        page("/query"),
        page("/graph"),
        page("/alerts"),
        page("/health"),
        page("/series"),
        page("/activity"),
        page("/blocks"),
        page("/tenants"),
        asset("/ui/app.js", &ui::SCRIPT),
        asset("/ui/app.css", &ui::STYLE),
        asset("/ui/licenses.txt", &ui::LICENSES),
        asset("/ui/runbooks.md", &ui::RUNBOOKS),
        asset("/ui/icon.svg", &ui::ICON),
    ]
}

/// One row of the route table.
pub(crate) struct Route {
    /// The methods that `endpoint` handles.
    #[cfg_attr(not(test), expect(dead_code, reason = "read by the OpenAPI and reference tests"))]
    pub(crate) methods: Methods,
    /// Path pattern, without the optional tenant and `/prometheus` prefixes.
    pub(crate) path: &'static str,
    pub(crate) permission: Permission,
    pub(crate) endpoint: Endpoint,
}

/// The handler of a route, tagged with the processes that serve it.
pub(crate) enum Endpoint {
    /// A page or static file of the web UI, served by every process.
    Ui(MethodRouter),
    /// An API route that every process serves.
    Process(MethodRouter<Arc<ProcessState>>),
    /// An API route of the querier role.
    Querier(MethodRouter<QueryRole>),
    /// An API route of the distributor role.
    Distributor(MethodRouter<Arc<WriteState>>),
}

fn process<T: 'static>(
    methods: Methods,
    path: &'static str,
    permission: Permission,
    handler: impl Handler<T, Arc<ProcessState>>,
) -> Route {
    Route { methods, path, permission, endpoint: Endpoint::Process(on(methods, handler)) }
}

fn querier<T: 'static>(
    methods: Methods,
    path: &'static str,
    permission: Permission,
    handler: impl Handler<T, QueryRole>,
) -> Route {
    Route { methods, path, permission, endpoint: Endpoint::Querier(on(methods, handler)) }
}

fn distributor<T: 'static>(
    methods: Methods,
    path: &'static str,
    permission: Permission,
    handler: impl Handler<T, Arc<WriteState>>,
) -> Route {
    Route { methods, path, permission, endpoint: Endpoint::Distributor(on(methods, handler)) }
}

fn page(path: &'static str) -> Route {
    Route { methods: GET, path, permission: Public, endpoint: Endpoint::Ui(ui::page(path)) }
}

fn asset(path: &'static str, asset: &'static ui::Asset) -> Route {
    Route { methods: GET, path, permission: Public, endpoint: Endpoint::Ui(asset.handler()) }
}

/// Routes each of `methods` to `handler`.
fn on<T: 'static, S>(methods: Methods, handler: impl Handler<T, S>) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    methods.iter().fold(MethodRouter::new(), |router, method| {
        let filter = MethodFilter::try_from(method.clone()).expect("a standard HTTP method");
        router.on(filter, handler.clone())
    })
}
