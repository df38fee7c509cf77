//! The listener for the Thanos StoreAPI.

use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpListener;
use tonic::Status;
use tonic::service::{InterceptorLayer, Routes};
use varve_api::Delivery;
use varve_cluster::serve_external;
use varve_config::Config;
use varve_runtime::Connections;
use varve_service::{Querier, RequestPool, Rules};
use varve_thanos_api::Endpoint;
use varve_tls::Acceptor;

use super::{STAGE_LISTENERS, SharedDeps};
use crate::cli::Failure;

/// Returns the TLS acceptor of the StoreAPI, or `None` if TLS is disabled.
///
/// # Errors
/// Fails if the certificates cannot be loaded.
pub(super) fn acceptor(config: &Config) -> Result<Option<Acceptor>, String> {
    let tls = config.federation.store_api.tls_server_config.clone();
    let tls =
        tls.is_enabled().then(|| Acceptor::new(Path::new(""), &["h2"], move |_| Ok(tls.clone())));
    tls.transpose()
}

/// Serves the StoreAPI in a background task until shutdown.
pub(super) fn start(
    listener: TcpListener,
    (querier, rules): (Arc<dyn Querier>, Arc<dyn Rules>),
    connections: Arc<Connections>,
    (requests, delivery): (RequestPool, Delivery),
    shared: &SharedDeps,
) -> Result<(), Failure> {
    let tenants = Arc::clone(&shared.tenants);
    let federation = &shared.config.federation;
    let endpoint = Endpoint::new(querier, rules, tenants, requests.clone(), federation)?;
    // Authentication can be enabled while the process runs, so each call is checked.
    let (access, settings) =
        (shared.access.clone(), federation.store_api.tls_server_config.clone());
    let authorize = move |request: tonic::Request<()>| match access.check_listener(&settings) {
        Ok(()) => Ok(request),
        Err(error) => Err(Status::unauthenticated(error.message)),
    };
    let router = delivery.wrap_grpc(endpoint.routes().into_axum_router(), requests);
    let routes = Routes::from(router.layer(InterceptorLayer::new(authorize)));
    let tls = acceptor(&shared.config);
    let tls = tls.map_err(|e| format!("federation.store_api.tls_server_config: {e}"))?;
    let token = shared.shutdown.register(STAGE_LISTENERS, "store-api");
    let shutdown = shared.shutdown.clone();
    tracing::info!(address = %listener.local_addr()?, "Thanos StoreAPI is listening");
    let served = serve_external(listener, routes, (connections, tls), token);
    varve_runtime::spawn(async move {
        if let Err(error) = served.await {
            tracing::error!(%error, "Thanos StoreAPI server failed");
            shutdown.fail(format!("Thanos StoreAPI server failed: {error}"));
        }
    });
    Ok(())
}
