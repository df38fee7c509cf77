//! Serves gRPC routes on a TCP listener or on the in-process network.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use varve_runtime::{Connections, ShutdownToken};
use varve_tls::{Acceptor, Stream};

use crate::connection::CountedStream;
use crate::{LateRoutes, LocalNetwork};

/// Maximum size of a gRPC message in bytes, in both directions. Streams use far smaller frames, so
/// only a single huge series can approach this limit.
pub const MAX_MESSAGE: usize = 256 << 20;

/// Maximum number of concurrent calls on one connection. It is high because all tenants share the
/// connection, so calls must not queue here. Each handler bounds its own memory instead.
const MAX_STREAMS: u32 = 1 << 16;
/// Maximum number of concurrent calls on one connection of an external client. Further calls wait in
/// the client.
const MAX_EXTERNAL_STREAMS: u32 = 256;
/// Maximum size of the headers of an external call in bytes, as recommended by gRPC.
const MAX_EXTERNAL_HEADER_BYTES: u32 = 8 << 10;
/// Maximum size of the unread request bodies on one connection of an external client, in bytes.
const EXTERNAL_WINDOW_BYTES: u32 = 1 << 20;

fn server() -> Server {
    Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        // After a pause, many calls have timed out before they are read. By default, more than 20 of
        // them close the connection, which fails all other calls.
        .http2_max_pending_accept_reset_streams(Some(MAX_STREAMS as usize))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
        .http2_keepalive_interval(Some(std::time::Duration::from_secs(10)))
}

/// Serves `routes` until `token` is canceled, then waits for in-flight calls to finish. Connections
/// beyond the connection limit are closed. Without `tls`, traffic is not encrypted.
///
/// # Errors
/// Fails if the listener fails.
pub fn serve_tcp(
    listener: TcpListener,
    routes: impl Into<LateRoutes>,
    (connections, tls): (Arc<Connections>, Option<Acceptor>),
    token: ShutdownToken,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    listen(server(), listener, routes.into(), (connections, tls), token)
}

/// Like [`serve_tcp`], for clients that are not Varve processes. The request headers of one
/// connection use at most 2 MiB, and its unread bodies at most 1 MiB.
///
/// # Errors
/// Fails if the listener fails.
pub fn serve_external(
    listener: TcpListener,
    routes: Routes,
    (connections, tls): (Arc<Connections>, Option<Acceptor>),
    token: ShutdownToken,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    let server = server()
        .max_concurrent_streams(MAX_EXTERNAL_STREAMS)
        .initial_connection_window_size(EXTERNAL_WINDOW_BYTES)
        .http2_max_header_list_size(MAX_EXTERNAL_HEADER_BYTES);
    listen(server, listener, routes.into(), (connections, tls), token)
}

fn listen(
    server: Server,
    listener: TcpListener,
    routes: LateRoutes,
    (connections, tls): (Arc<Connections>, Option<Acceptor>),
    token: ShutdownToken,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    Box::pin(async move {
        // The server's `tcp_nodelay` setting applies only to sockets that it opens itself. Without
        // TCP_NODELAY, a response of two segments waits 40 ms for the peer's delayed ACK.
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let incoming = incoming.filter_map(move |accepted| match accepted {
            Ok(stream) => connections.acquire().ok().map(|permit| {
                let stream = match &tls {
                    Some(tls) => tls.accept(stream),
                    None => Stream::from(stream),
                };
                Ok(CountedStream::new(stream, permit))
            }),
            Err(error) => Some(Err(error)),
        });
        server
            .serve_with_incoming_shutdown(routes, incoming, async { token.cancelled().await })
            .await
    })
}

/// Serves `routes` on the in-process network until `token` is canceled. Calls need no credentials.
/// Returns immediately if the network already has a listener.
///
/// # Errors
/// Fails if the gRPC server fails.
pub fn serve_local(
    network: Arc<LocalNetwork>,
    routes: impl Into<LateRoutes>,
    token: ShutdownToken,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    listen_locally(network, routes.into().without_credentials(), token)
}

/// Implements [`serve_local`] without being generic, so that the server is compiled only once.
fn listen_locally(
    network: Arc<LocalNetwork>,
    routes: LateRoutes,
    token: ShutdownToken,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    Box::pin(async move {
        let Some(accept) = network.listen() else { return Ok(()) };
        let incoming = ReceiverStream::new(accept).map(Ok::<_, std::io::Error>);
        server()
            .serve_with_incoming_shutdown(routes, incoming, async { token.cancelled().await })
            .await
    })
}
