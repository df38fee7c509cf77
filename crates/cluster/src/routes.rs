//! gRPC routes that are registered in two steps, because nodes must find each other before their
//! roles can start.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::future::{BoxFuture, Either, FutureExt, TryFutureExt, ready};
use http::{Request, Response};
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::service::Routes;
use tower::Service;
use varve_model::ErrorKind;
use varve_runtime::trace::Span;
use varve_wire::status::status;

use crate::Credentials;
use crate::relay::Relay;

/// Maximum length of the span name that is taken from the path of a call.
const MAX_SPAN_NAME_CHARS: usize = 100;

/// A set of gRPC routes that can be extended after the server has started. Clones share the routes.
#[derive(Clone, Debug)]
pub struct LateRoutes {
    /// The services that are available from the start, and their names.
    first: Option<([&'static str; 2], Routes)>,
    rest: Arc<OnceLock<Routes>>,
    /// The credentials that calls must carry, or `None` if calls are not authenticated.
    credentials: Option<Credentials>,
}

impl LateRoutes {
    /// Creates authenticated routes on which only `service` and `relay` are available at first.
    pub(crate) fn new<S>(service: S, relay: Relay, credentials: Credentials) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        let first = Some(([S::NAME, Relay::NAME], Routes::new(service).add_service(relay)));
        Self { first, rest: Arc::default(), credentials: Some(credentials) }
    }

    /// Adds the remaining routes. Until then, calls to them fail with UNAVAILABLE. Only the first
    /// call has an effect.
    pub fn complete(&self, routes: Routes) {
        let _ = self.rest.set(routes.prepare());
    }

    /// Returns the same routes without authentication, for in-process callers.
    pub(crate) fn without_credentials(mut self) -> Self {
        self.credentials = None;
        self
    }

    fn find(&self, request: &Request<Body>) -> Result<Routes, tonic::Status> {
        if let Some(credentials) = &self.credentials {
            credentials.check(request.headers())?;
        }
        let service = request.uri().path().split('/').nth(1).unwrap_or_default();
        if let Some((names, routes)) = &self.first
            && names.contains(&service)
        {
            return Ok(routes.clone());
        }
        let starting = || {
            status(ErrorKind::Unavailable, "the node is starting and its roles are not ready yet")
        };
        self.rest.get().cloned().ok_or_else(starting)
    }
}

/// Creates routes that are complete from the start and require no authentication.
impl From<Routes> for LateRoutes {
    fn from(routes: Routes) -> Self {
        Self { first: None, rest: Arc::new(routes.prepare().into()), credentials: None }
    }
}

impl Service<Request<Body>> for LateRoutes {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<
        <Routes as Service<Request<Body>>>::Future,
        BoxFuture<'static, Result<Response<Body>, Infallible>>,
    >;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // `Routes` is always ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let mut routes = match self.find(&request) {
            Ok(routes) => routes,
            Err(refusal) => return Either::Right(ready(Ok(refusal.into_http())).boxed()),
        };
        let name = || {
            request.uri().path().trim_start_matches('/').chars().take(MAX_SPAN_NAME_CHARS).collect()
        };
        let span = Span::for_rpc(request.headers(), name);
        if !span.is_recording() {
            return Either::Left(routes.call(request));
        }
        span.set_text("rpc.system", "grpc");
        let response = span.clone().instrument(routes.call(request)).map_ok(move |response| {
            span.fail_on_grpc_error(response.headers());
            response.map(|body| Body::new(span.instrument(body)))
        });
        Either::Right(response.boxed())
    }
}
