//! The listener of Thanos' queriers.

use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpListener;
use varve_api::{Querier, Rules};
use varve_cluster::serve_tcp;
use varve_runtime::Connections;
use varve_thanos_api::Endpoint;
use varve_tls::Acceptor;

use super::{Base, STAGE_LISTENERS};
use crate::cli::Failure;
use crate::config::Config;

/// How it is encrypted; `None` = it is not.
///
/// # Errors
/// When there are no certificates.
pub(super) fn acceptor(config: &Config) -> Result<Option<Acceptor>, String> {
    let tls = config.federation.store_api.tls_server_config.clone();
    let tls = tls.is_on().then(|| Acceptor::new(Path::new(""), &["h2"], move |_| Ok(tls.clone())));
    tls.transpose()
}

/// Answers them from a querier until the process stops.
pub(super) fn start(
    listener: TcpListener,
    (querier, rules): (Arc<dyn Querier>, Arc<dyn Rules>),
    connections: Arc<Connections>,
    base: &Base,
) -> Result<(), Failure> {
    let endpoint = Endpoint::new(querier, rules, &base.config.federation)?;
    let tls = acceptor(&base.config);
    let tls = tls.map_err(|e| format!("federation.store_api.tls_server_config: {e}"))?;
    let token = base.shutdown.register(STAGE_LISTENERS, "store-api");
    let shutdown = base.shutdown.clone();
    tracing::info!(address = %listener.local_addr()?, "the store API listens");
    tokio::spawn(async move {
        if let Err(error) = serve_tcp(listener, endpoint.routes(), (connections, tls), token).await
        {
            tracing::error!(%error, "the store API ends");
            shutdown.fail(format!("the store API ends: {error}"));
        }
    });
    Ok(())
}
