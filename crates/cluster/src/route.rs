//! A route to another process: a direct connection, or a connection to a node that relays calls.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use http_body::Frame;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel as Connection;
use tower::ServiceExt;
use varve_model::ErrorKind;
use varve_wire::status::status;

use crate::Address;

/// The service name that precedes the path of a relayed call. A node that cannot relay calls thus
/// refuses them, instead of handling them itself.
pub(crate) const RELAY_SERVICE: &str = "varve.v1.Relay";
/// The gRPC metadata key that carries the address for which a relayed call is meant.
pub(crate) const RELAY_TARGET_KEY: &str = "varve-relay-target";

/// The way that calls to one address take.
#[derive(Debug)]
pub(crate) struct Route {
    connection: Connection,
    /// The address of the relay and the address of the target, unless the route is direct.
    relay: Option<(Address, Address)>,
    created: Instant,
    closed: CancellationToken,
}

impl Route {
    /// Creates a route over a connection to the target.
    pub(crate) fn direct(connection: Connection) -> Self {
        Self { connection, relay: None, created: Instant::now(), closed: CancellationToken::new() }
    }

    /// Returns a route to `target` that shares this route's connection, which leads to `relay`.
    pub(crate) fn extended(&self, relay: &Address, target: &Address) -> Self {
        let relay = Some((relay.clone(), target.clone()));
        Self { relay, ..Self::direct(self.connection.clone()) }
    }

    /// Returns the address of the relay, or `None` if the route is direct.
    pub(crate) fn relay(&self) -> Option<&Address> {
        self.relay.as_ref().map(|(relay, _)| relay)
    }

    pub(crate) fn age(&self) -> Duration {
        self.created.elapsed()
    }

    /// Makes all calls on this route fail with UNAVAILABLE, including streams that are in flight.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// Sends a gRPC request.
    pub(crate) fn send(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let request = match &self.relay {
            Some((_, target)) => wrap_for_relay(request, target),
            None => Ok(request),
        };
        let (connection, closed) = (self.connection.clone(), self.closed.clone());
        Box::pin(async move {
            let call = connection.oneshot(request?);
            let response = closed.run_until_cancelled(call).await.ok_or_else(closed_error)?;
            let response = response.map_err(|error| Status::from_error(Box::new(error)))?;
            let closed = Box::pin(closed.cancelled_owned());
            Ok(response.map(|body| Body::new(ClosableBody { body, closed })))
        })
    }
}

fn wrap_for_relay(mut request: Request<Body>, target: &Address) -> Result<Request<Body>, Status> {
    let invalid = || status(ErrorKind::Internal, format!("failed to relay a call to {target}"));
    let path = format!("/{RELAY_SERVICE}{}", request.uri().path());
    *request.uri_mut() = path.parse().map_err(|_| invalid())?;
    let header = HeaderValue::try_from(target.to_string()).map_err(|_| invalid())?;
    request.headers_mut().insert(RELAY_TARGET_KEY, header);
    Ok(request)
}

fn closed_error() -> Status {
    status(ErrorKind::Unavailable, "the call was aborted, because the route to the node changed")
}

/// A response body that fails if it waits for data on a closed route.
struct ClosableBody {
    body: Body,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl http_body::Body for ClosableBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match http_body::Body::poll_frame(Pin::new(&mut self.body), cx) {
            Poll::Pending => self.closed.as_mut().poll(cx).map(|()| Some(Err(closed_error()))),
            ready => ready,
        }
    }

    fn is_end_stream(&self) -> bool {
        http_body::Body::is_end_stream(&self.body)
    }
}
