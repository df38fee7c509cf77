//! The link from this process to one address: its current route, and the results of its probes.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tower::Service;
use varve_wire::v1::ClusterProblem;

use crate::route::Route;

/// Time without a response to a probe after which a link may be broken.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_millis(500);
/// Time without a response to any probe after which a node is unreachable. It equals the default
/// time for which requests wait, so that a short restart or pause fails no request early.
pub(crate) const UNREACHABLE_AFTER: Duration = Duration::from_secs(10);

/// The transport of a [`Channel`](crate::Channel). Each call takes the route that is current when
/// the call starts. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Link(Arc<Mutex<LinkState>>);

#[derive(Debug)]
struct LinkState {
    route: Arc<Route>,
    /// Notified when a call starts. Each call holds a reference until its response starts.
    calls: Arc<Notify>,
    /// The start of the first probe since the last response.
    silent_since: Option<Instant>,
    /// Whether the target's machine has refused the last new connection.
    is_refused: bool,
    problem: Option<ClusterProblem>,
}

impl Link {
    pub(crate) fn new(route: Arc<Route>) -> Self {
        Self(Arc::new(Mutex::new(LinkState {
            route,
            calls: Arc::default(),
            silent_since: None,
            is_refused: false,
            problem: None,
        })))
    }

    pub(crate) fn route(&self) -> Arc<Route> {
        Arc::clone(&self.0.lock().route)
    }

    /// Replaces the route, and aborts the calls on the former route so that their callers retry.
    pub(crate) fn switch_to(&self, route: Arc<Route>) {
        let former = std::mem::replace(&mut self.0.lock().route, route);
        former.close();
    }

    /// Returns once a call is pending, or has started since the last return.
    pub(crate) async fn wait_until_used(&self) {
        let calls = Arc::clone(&self.0.lock().calls);
        // The state and this function hold the other two references.
        let pending = Arc::strong_count(&calls) - 2;
        if pending == 0 {
            calls.notified().await;
        }
    }

    /// Records that a probe starts.
    pub(crate) fn record_probe(&self) {
        self.0.lock().silent_since.get_or_insert_with(Instant::now);
    }

    /// Records that the target has responded to a probe.
    pub(crate) fn record_response(&self) {
        self.0.lock().silent_since = None;
    }

    /// Records whether the target's machine has refused a new connection.
    pub(crate) fn set_refused(&self, is_refused: bool) {
        self.0.lock().is_refused = is_refused;
    }

    /// Returns whether the target is unreachable although it may be running. A refused connection
    /// shows that the network works and that the target has stopped.
    pub(crate) fn has_vanished(&self) -> bool {
        let is_refused = self.0.lock().is_refused;
        !is_refused && self.silence() >= UNREACHABLE_AFTER
    }

    /// Returns for how long probes have had no response. It is zero for a link without probes.
    pub(crate) fn silence(&self) -> Duration {
        self.0.lock().silent_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the entry for the cluster status if the link is broken.
    pub(crate) fn problem(&self) -> Option<ClusterProblem> {
        self.0.lock().problem.clone()
    }

    pub(crate) fn set_problem(&self, problem: Option<ClusterProblem>) {
        self.0.lock().problem = problem;
    }

    /// Returns whether the link has other clones.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl Service<Request<Body>> for Link {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        // The call itself waits until the connection of its route is ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let calls = Arc::clone(&self.0.lock().calls);
        calls.notify_one();
        self.route().send(request).inspect(move |_| drop(calls)).boxed()
    }
}
