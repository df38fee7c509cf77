//! Carries traces between processes in the W3C Trace Context format.

use std::collections::HashMap;

use http::HeaderMap;
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, Injector};
use opentelemetry::trace::SpanKind;

use super::{BACKEND, Span, is_enabled};

const TRACEPARENT: &str = "traceparent";
/// Maximum length of a propagated header, in bytes. Every span of a trace has a copy of
/// `tracestate`, so a longer header is ignored.
const MAX_HEADER_BYTES: usize = 512;

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).filter(|value| value.len() <= MAX_HEADER_BYTES)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

struct HeaderWriter<'a>(&'a mut dyn FnMut(&'static str, String));

impl Injector for HeaderWriter<'_> {
    fn set(&mut self, key: &str, value: String) {
        let known = [TRACEPARENT, "tracestate"].into_iter().find(|name| *name == key);
        if let Some(name) = known.filter(|_| !value.is_empty()) {
            (self.0)(name, value);
        }
    }
}

/// The `traceparent` values of the spans that share the current work.
struct SharedParents(Vec<String>);

/// Calls `set` with the name and value of each header that continues the current trace in another
/// process.
#[inline]
pub fn inject(mut set: impl FnMut(&'static str, String)) {
    if is_enabled() {
        Span::current().inject(&mut set);
    }
}

/// Returns the `traceparent` values of the spans that were passed to [`Span::shared`], if its
/// result is current.
pub fn shared_traceparents() -> Vec<String> {
    let parents = |context: &Context| context.get().map(|SharedParents(all)| all.clone());
    is_enabled().then(|| Context::map_current(parents)).flatten().unwrap_or_default()
}

impl Span {
    /// Starts the span of an HTTP request. The span continues the trace in `headers`, or starts a
    /// new trace. The sampler decides whether it is recorded.
    pub fn for_request(headers: &HeaderMap, name: impl FnOnce() -> String) -> Self {
        match Self::extract(&Headers(headers)).0 {
            Some(parent) => Self::build(name().into(), SpanKind::Server, &parent),
            None => Self::default(),
        }
    }

    /// Starts the span of an incoming RPC, if the caller's trace is sampled.
    pub fn for_rpc(headers: &HeaderMap, name: impl FnOnce() -> String) -> Self {
        Self::extract(&Headers(headers)).child_of_kind(|| name().into(), SpanKind::Server)
    }

    /// Starts a child of a span in another process, given by an item of [`shared_traceparents`].
    pub fn for_message(traceparent: String, name: &'static str) -> Self {
        let carrier = HashMap::from([(TRACEPARENT.to_owned(), traceparent)]);
        Self::extract(&carrier).child_of_kind(|| name.into(), SpanKind::Consumer)
    }

    /// Returns a handle for work that `spans` share, such as a log entry with batches of several
    /// requests. The handle records nothing, and only provides [`shared_traceparents`].
    pub fn shared(spans: &[Self]) -> Self {
        let mut parents = Vec::new();
        for span in spans {
            span.inject(&mut |name, value| parents.extend((name == TRACEPARENT).then_some(value)));
        }
        Self((!parents.is_empty()).then(|| Context::new().with_value(SharedParents(parents))))
    }

    fn extract(carrier: &dyn Extractor) -> Self {
        let backend = BACKEND.get();
        Self(
            backend
                .map(|backend| backend.propagator.extract_with_context(&Context::new(), carrier)),
        )
    }

    fn inject(&self, set: &mut dyn FnMut(&'static str, String)) {
        if let Some((backend, context)) = BACKEND.get().zip(self.0.as_ref()) {
            backend.propagator.inject_context(context, &mut HeaderWriter(set));
        }
    }
}
