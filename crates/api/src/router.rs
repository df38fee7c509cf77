//! Builds the router from the route table and wraps it in middleware.
//!
//! Routes are also served under `/prometheus`, which users of Mimir expect, and under
//! `/tenant/{tenant}`. Routes that concern the whole cluster are the exception, because a proxy
//! typically forwards everything under those prefixes on behalf of a tenant.

use std::sync::Arc;
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use axum::{Extension, Router};
use tower::util::{MapRequest, MapResponseLayer};
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{DefaultPredicate, NotForContentType, Predicate};
use varve_runtime::RateLimitedLog;

use crate::handlers::rules::backfill::PROGRESS_CONTENT_TYPE;
use crate::metrics::Metrics;
use crate::middleware::audit::{Auditor, audit};
use crate::middleware::authorize::{Authorizer, authorize};
use crate::middleware::browser::{BrowserGuard, guard};
use crate::middleware::deliver::{deliver, mark_large};
use crate::middleware::external_periods::report_external_periods;
use crate::middleware::instrument::{Instrumentation, instrument};
use crate::middleware::normalize_path::{Prefix, normalize_path};
use crate::middleware::panic::panic_response;
use crate::permission::{Permission, Permissions};
use crate::request::tenant::{DeletionCheck, SingleTenant, TenantSources};
use crate::response::envelope::ApiError;
use crate::routes::{Endpoint, routes};
use crate::services::Services;
use crate::state::{ProcessState, QueryRole, WriteState};

/// Minimum interval between log lines about failed writes.
const WRITE_FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Builds the router for the whole HTTP API.
///
/// # Errors
/// Fails if the HTTP metrics are already registered in `services.registry`.
pub fn router(services: Services) -> Result<Router, prometheus::Error> {
    let clock = services.clock;
    let metrics = Metrics::new(&services.registry)?;
    let delivery = (Arc::new(services.delivery), services.requests);
    let instrumentation = Arc::new(Instrumentation { metrics, clock: Arc::clone(&clock) });
    let query_state = services.querier.clone().map(|querier| QueryRole {
        querier,
        clock: Arc::clone(&clock),
        admin: Arc::clone(&services.admin),
    });
    let write_state = services.writer.map(|writer| {
        Arc::new(WriteState {
            writer,
            admin: Arc::clone(&services.admin),
            max_body: services.max_write_body,
            clock: Arc::clone(&clock),
            failures: RateLimitedLog::new(WRITE_FAILURE_LOG_INTERVAL),
        })
    });
    let process_state = Arc::new(ProcessState {
        admin: services.admin,
        registry: services.registry,
        build: services.build,
        process: services.process,
        federation_label: services.federation_label,
        started_ms: clock.now_ms(),
        clock: Arc::clone(&clock),
        cors_origins: services.cors_origins.clone(),
        accepts_writes: write_state.is_some(),
        querier: services.querier,
        rules: services.rules,
        pushes: services.pushes,
        senders: services.senders,
        tenants: services.tenants,
    });

    let (mut base, mut cluster_wide, mut permissions) =
        (Router::new(), Router::new(), Permissions::default());
    for route in routes() {
        let check = match route.endpoint {
            // The distributor performs the check after it has received the body.
            Endpoint::Distributor(_) => None,
            _ => DeletionCheck::new(route.permission, &services.tenant_registry),
        };
        let handler = match route.endpoint {
            Endpoint::Ui(handler) => Some(handler),
            Endpoint::Process(handler) => Some(handler.with_state(Arc::clone(&process_state))),
            Endpoint::Querier(handler) => query_state.clone().map(|s| handler.with_state(s)),
            Endpoint::Distributor(handler) => write_state.clone().map(|s| handler.with_state(s)),
        };
        if let Some(mut handler) = handler {
            if let Some(check) = check {
                handler = handler.layer(Extension(check));
            }
            match route.permission {
                Permission::AllTenants(_) => cluster_wide = cluster_wide.route(route.path, handler),
                _ => base = base.route(route.path, handler),
            }
            permissions.0.insert(route.path, route.permission);
        }
    }

    let mut app = cluster_wide
        .merge(base.clone())
        .nest("/prometheus", base.clone().layer(Extension(SingleTenant)))
        .nest("/tenant/{tenant}", base.clone())
        .nest("/tenant/{tenant}/prometheus", base)
        .fallback(|| async { ApiError::unknown_route() });
    if let Some(periods) = services.external_periods {
        app = app.layer(from_fn_with_state(periods, report_external_periods));
    }
    let permissions = Arc::new(permissions);
    let authorizer = Authorizer {
        access: services.access.clone(),
        permissions: Arc::clone(&permissions),
        tenants: Arc::clone(&services.tenant_registry),
    };
    let tenant_sources =
        TenantSources::new(services.tenant_header, services.tenant_from_basic_auth);
    let browser_guard = BrowserGuard {
        permissions: Arc::clone(&permissions),
        access: services.access.clone(),
        tenant_sources: tenant_sources.clone(),
        origins: services.cors_origins,
        hosts: services.allowed_hosts,
    };
    let auditor = Auditor {
        permissions,
        access: services.access,
        trusted_proxies: services.trusted_proxies,
        clock,
        denials: Default::default(),
    };
    // Each call of `Router::layer` adds a box that every request clones, so the layers are combined.
    // The first layer is the outermost.
    let app = app.layer((
        from_fn_with_state(instrumentation, instrument),
        Extension(tenant_sources),
        from_fn_with_state(Arc::new(auditor), audit),
        from_fn_with_state(Arc::new(browser_guard), guard),
        from_fn_with_state(delivery, deliver),
        CompressionLayer::new().compress_when(should_compress()),
        MapResponseLayer::new(mark_large),
        CatchPanicLayer::custom(panic_response),
        from_fn_with_state(Arc::new(authorizer), authorize),
    ));
    // A router's layers run after routing, so rewriting the path requires an outer router.
    let prefix = Prefix::new(&services.path_prefix);
    let normalize = move |request| normalize_path(&prefix, request);
    Ok(Router::new().fallback_service(MapRequest::new(app.with_state(()), normalize)))
}

/// Selects the responses to compress. Streamed remote read is excluded, as in Prometheus, because
/// its chunks are already compact. Progress reports must not wait in the compressor.
fn should_compress() -> impl Predicate {
    DefaultPredicate::new()
        .and(NotForContentType::const_new("application/x-streamed-protobuf"))
        .and(NotForContentType::const_new(PROGRESS_CONTENT_TYPE))
}
