//! The HTTP server.
//!
//! Senders keep connections open indefinitely, so a new process behind a load balancer would
//! receive no traffic. The server therefore limits the age of connections. Once a connection is too
//! old, it is closed after its next response.

mod connection;
mod head_memory;
mod http2_buffers;
mod idle_timeout;
mod reject;
pub(crate) mod request_line;
mod response_body;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::TryFutureExt;
use futures::future::{self, BoxFuture, Either};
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
use varve_model::RequestMemory;
use varve_runtime::{Connections, random_fraction};
use varve_service::RequestPool;
use varve_tls::Acceptor;

use self::connection::{Connection, ConnectionAcceptor};
use self::head_memory::HeadCharge;
use self::http2_buffers::Http2Buffers;
use self::response_body::ResponseBody;
use crate::middleware::deliver::{CloseConnection, Multiplexed};
use crate::request::form::REST_OF_QUERY;
use crate::request::peer::Peer;
use crate::response::envelope::ApiError;

/// Serves `router` on `listener` until `shutdown`, then stops accepting connections and waits for
/// in-flight requests.
///
/// Connections beyond the limit of `connections` receive a 503. A connection that is older than
/// `max_age` is closed after its next response. The age limit of each connection is reduced at
/// random by up to 25%, and a `max_age` of zero disables it. Without `tls`, the server uses plain
/// HTTP. Long request heads are charged to `requests`.
pub fn serve(
    listener: TcpListener,
    router: Router,
    (connections, tls): (Arc<Connections>, Option<Acceptor>),
    requests: RequestPool,
    max_age: Duration,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // Build the routes once instead of for each request.
        let router = router.with_state(());
        let local = listener.local_addr();
        let is_loopback_listener = local.is_ok_and(|address| address.ip().is_loopback());
        let mut acceptor = ConnectionAcceptor { listener, connections, tls, requests };
        let served = TaskTracker::new();
        while let Some((connection, address)) =
            shutdown.run_until_cancelled(acceptor.accept()).await
        {
            let age = max_age - (max_age / 4).mul_f64(random_fraction());
            let expires_at = Instant::now().checked_add(age).filter(|_| !age.is_zero());
            let buffers = Http2Buffers::new(Arc::clone(&acceptor.connections));
            served.spawn(serve_connection(
                (connection, Peer { address: address.ip(), is_loopback_listener }),
                router.clone(),
                acceptor.requests.admit(&address.ip().to_string()),
                Arc::new(buffers),
                expires_at,
                shutdown.child_token(),
            ));
        }
        drop(acceptor);
        served.close();
        served.wait().await;
    })
}

async fn serve_connection(
    (connection, peer): (Connection, Peer),
    router: Router,
    http2_heads: RequestMemory,
    http2_buffers: Arc<Http2Buffers>,
    expires_at: Option<Instant>,
    closing: CancellationToken,
) {
    let (go_away, aborted) = (closing.clone(), CancellationToken::new());
    let close = CloseConnection(aborted.clone());
    let (idle_timer, timer) = (connection.idle_timer.clone(), connection.idle_timer.clone());
    let service = service_fn(move |mut request: Request<_>| {
        let (pause, timer) = (timer.pause(), timer.clone());
        request.extensions_mut().insert(peer);
        // An HTTP/2 connection stays open after an aborted response, because other requests use it.
        let (charge, slot) = if request.version() < Version::HTTP_2 {
            request.extensions_mut().insert(close.clone());
            (None, None)
        } else {
            let charge = HeadCharge::new(&http2_heads, &request);
            match charge.and_then(|charge| Ok((charge, Some(http2_buffers.admit(&request)?)))) {
                Ok(admitted) => admitted,
                Err(error) => {
                    go_away.cancel();
                    return Either::Left(future::ok(ApiError::from(error).into_response()));
                }
            }
        };
        if slot.as_ref().is_some_and(|slot| slot.get().is_some()) {
            request.extensions_mut().insert(Multiplexed);
        }
        // Closing the connection frees the buffer that a very long query string has grown.
        let is_last = expires_at.is_some_and(|at| at <= Instant::now())
            || request.headers().contains_key(&*REST_OF_QUERY);
        // HTTP/1 signals the close in a response header, HTTP/2 with a GOAWAY frame.
        let send_close_header = is_last && request.version() < Version::HTTP_2;
        if is_last && !send_close_header {
            go_away.cancel();
        }
        Either::Right(router.clone().oneshot(request).map_ok(move |mut response: Response| {
            drop((charge, pause));
            if send_close_header {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            response.map(|body| Body::new(ResponseBody::new(body, timer, slot)))
        }))
    });
    let (builder, service) =
        (Builder::new(TokioExecutor::new()), TowerToHyperService::new(service));
    let mut served = pin!(builder.serve_connection(TokioIo::new(connection), service));
    // Connection errors affect only the client, so they are ignored.
    let until_closed = async {
        if closing.run_until_cancelled(served.as_mut()).await.is_none() {
            served.as_mut().graceful_shutdown();
            let _ = served.await;
        }
    };
    tokio::select! {
        biased;
        () = aborted.cancelled() => {}
        () = until_closed => {}
        () = idle_timer.expired() => {}
    }
}
