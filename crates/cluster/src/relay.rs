//! Forwards the calls of a node that cannot connect to their target.
//!
//! The relay does not decode messages, so it works for all services and for streams. It forwards
//! calls only on its own direct links, which rules out loops.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt, ready};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;
use varve_model::ErrorKind;
use varve_wire::status::status;

use crate::route::{RELAY_SERVICE, RELAY_TARGET_KEY, Route};
use crate::{Address, Pool};

/// The path of the only call that is relayed to a process outside the cluster. The controller uses
/// it to verify the address of a process that is joining.
const HELLO_PATH: &str = "/varve.v1.Cluster/Hello";

/// The gRPC service that relays calls.
#[derive(Clone)]
pub(crate) struct Relay(pub(crate) Arc<Pool>);

impl Relay {
    /// Restores the original call in `request`, and returns the direct route to its target.
    fn unwrap_call(&self, request: &mut Request<Body>) -> Option<Arc<Route>> {
        let target = request.headers_mut().remove(RELAY_TARGET_KEY)?;
        let target: Address = target.to_str().ok()?.parse().ok()?;
        let path = request.uri().path().strip_prefix('/')?.strip_prefix(RELAY_SERVICE)?;
        let uri = path.parse().ok()?;
        *request.uri_mut() = uri;
        let route = match self.0.existing_link(&target) {
            Some(link) => link.route(),
            None if request.uri().path() == HELLO_PATH => self.0.connect(&target).ok()?,
            None => return None,
        };
        route.relay().is_none().then_some(route)
    }
}

impl NamedService for Relay {
    const NAME: &'static str = RELAY_SERVICE;
}

impl Service<Request<Body>> for Relay {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(route) = self.unwrap_call(&mut request) else {
            return ready(Ok(unavailable("it has no direct link to the target"))).boxed();
        };
        let respond = |response: Result<Response<Body>, Status>| {
            Ok(response.unwrap_or_else(|error| unavailable(error.message())))
        };
        route.send(request).map(respond).boxed()
    }
}

fn unavailable(cause: &str) -> Response<Body> {
    status(ErrorKind::Unavailable, format!("a relay failed to forward the call: {cause}"))
        .into_http()
}
