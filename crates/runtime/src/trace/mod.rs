//! Distributed tracing: spans, the current span of a task, and propagation between processes. See
//! docs/design/processes.md.
//!
//! Only an HTTP request starts a trace. All other spans exist only within a sampled trace, so
//! background work creates none. Until [`install`] is called, every function here returns after one
//! atomic load and allocates nothing.
//!
//! [`Span::instrument`] makes a span current while a future is polled. A spawned task needs
//! [`inherit`]. [`spawn_blocking`](crate::spawn_blocking) and
//! [`spawn_on_own_thread`](crate::spawn_on_own_thread) inherit the current span themselves.

mod propagation;
mod span;
mod traced;

use std::sync::OnceLock;

use opentelemetry::global::BoxedTracer;
use opentelemetry::propagation::TextMapPropagator;

pub use propagation::{inject, shared_traceparents};
pub use span::Span;
pub use traced::{Traced, TracedResult};

/// The OpenTelemetry implementation of the process.
struct Backend {
    tracer: BoxedTracer,
    propagator: Box<dyn TextMapPropagator + Send + Sync>,
}

static BACKEND: OnceLock<Backend> = OnceLock::new();

/// Enables tracing. `propagator` must implement W3C Trace Context. Only the first call has an
/// effect.
pub fn install(tracer: BoxedTracer, propagator: Box<dyn TextMapPropagator + Send + Sync>) {
    let _ = BACKEND.set(Backend { tracer, propagator });
}

/// Returns whether tracing is enabled.
#[inline]
pub fn is_enabled() -> bool {
    BACKEND.get().is_some()
}

/// Returns the ID of the current trace as 32 hexadecimal digits, or `None` if no trace is being
/// recorded.
pub fn current_trace_id() -> Option<String> {
    Span::current().trace_id()
}

/// Wraps a future that will run in another task, so that it continues the current span.
pub fn inherit<F: Future>(future: F) -> Traced<F> {
    Span::current().instrument(future)
}
