//! Serving the routes on a listener.
//!
//! Senders keep their connections for ever, so a process that is new behind a load balancer
//! would get no load. Therefore the first request after some time is a connection's last.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{ServiceExt, service_fn};
use varve_runtime::{Connections, random_share};
use varve_tls::Acceptor;

use crate::caller::name_peer;
use crate::connection::{Clients, Connection};

/// Serves until `shutdown`, then takes no more connections and lets requests under way finish.
/// A connection without a place is answered 503; one that is older than `max_age` (0 = never),
/// or up to a quarter less, is closed after its next answer. Without `tls` nothing is encrypted.
pub fn serve(
    listener: TcpListener,
    router: Router,
    (connections, tls): (Arc<Connections>, Option<Acceptor>),
    max_age: Duration,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // Builds the routes once, and not for each request.
        let router = router.with_state(());
        let (mut clients, served) = (Clients { listener, connections, tls }, TaskTracker::new());
        while let Some(client) = shutdown.run_until_cancelled(clients.accept()).await {
            let age = max_age - (max_age / 4).mul_f64(random_share());
            let old_at = Instant::now().checked_add(age).filter(|_| !age.is_zero());
            served.spawn(serve_one(client, router.clone(), old_at, shutdown.child_token()));
        }
        drop(clients);
        served.close();
        served.wait().await;
    })
}

async fn serve_one(
    (connection, peer): (Connection, SocketAddr),
    router: Router,
    old_at: Option<Instant>,
    closing: CancellationToken,
) {
    let go_away = closing.clone();
    let service = service_fn(move |mut request: Request<_>| {
        name_peer(request.headers_mut(), peer);
        let is_last = old_at.is_some_and(|at| at <= Instant::now());
        // HTTP/1 says it in the answer, HTTP/2 in a frame of its own.
        let says_close = is_last && request.version() < Version::HTTP_2;
        if is_last && !says_close {
            go_away.cancel();
        }
        router.clone().oneshot(request).map_ok(move |mut response: Response| {
            if says_close {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            response
        })
    });
    let (builder, service) =
        (Builder::new(TokioExecutor::new()), TowerToHyperService::new(service));
    let mut served = pin!(builder.serve_connection(TokioIo::new(connection), service));
    // How a connection ends concerns its client alone.
    if closing.run_until_cancelled(served.as_mut()).await.is_none() {
        served.as_mut().graceful_shutdown();
        let _ = served.await;
    }
}
