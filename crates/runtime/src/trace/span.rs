//! The handle to a span, and the span's attributes.

use std::borrow::Cow;
use std::fmt::Display;
use std::time::Duration;

use http::HeaderMap;
use opentelemetry::trace::{SpanBuilder, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, ContextGuard, KeyValue, Value};

use super::{BACKEND, Traced, TracedResult, is_enabled};

/// Maximum length of a text attribute, in bytes. It bounds the memory of the export queue.
const MAX_TEXT_BYTES: usize = 2048;

/// A handle to a span. The span ends when its last handle is dropped.
///
/// The default value is an absent span, on which all methods have no effect.
#[derive(Clone, Debug, Default)]
pub struct Span(pub(super) Option<Context>);

impl Span {
    /// Returns the current span.
    #[inline]
    pub fn current() -> Self {
        Self(is_enabled().then(Context::current).filter(Context::has_active_span))
    }

    /// Starts a child of the current span.
    #[inline]
    pub fn start(name: &'static str) -> Self {
        Self::current().child(name)
    }

    /// Starts a child of the current span for a call to another process or an external system.
    #[inline]
    pub fn start_call(name: &'static str) -> Self {
        Self::current().child_of_kind(|| name.into(), SpanKind::Client)
    }

    /// Starts a child of this span.
    #[inline]
    #[must_use]
    pub fn child(&self, name: &'static str) -> Self {
        self.child_of_kind(|| name.into(), SpanKind::Internal)
    }

    #[inline]
    pub(super) fn child_of_kind(
        &self,
        name: impl FnOnce() -> Cow<'static, str>,
        kind: SpanKind,
    ) -> Self {
        self.sampled().map_or_else(Self::default, |parent| Self::build(name(), kind, parent))
    }

    pub(super) fn build(name: Cow<'static, str>, kind: SpanKind, parent: &Context) -> Self {
        Self(BACKEND.get().map(|backend| {
            let builder = SpanBuilder::from_name(name).with_kind(kind);
            // The new context must not refer to the parent, which could then not end earlier.
            Context::new().with_span(backend.tracer.build_with_context(builder, parent))
        }))
    }

    #[inline]
    pub(super) fn sampled(&self) -> Option<&Context> {
        self.0.as_ref().filter(|context| context.span().span_context().is_sampled())
    }

    /// Returns whether the span will be exported. Check this before computing an expensive
    /// attribute.
    #[inline]
    pub fn is_recording(&self) -> bool {
        self.sampled().is_some()
    }

    /// Returns the ID of the span's trace, or `None` if the span is not being recorded.
    pub fn trace_id(&self) -> Option<String> {
        self.sampled().map(|context| context.span().span_context().trace_id().to_string())
    }

    /// Sets a text attribute. `value` is formatted only if the span is being recorded, and is
    /// truncated to 2 KiB.
    #[inline]
    pub fn set_text(&self, key: &'static str, value: impl Display) {
        if self.is_recording() {
            self.set(key, truncated(&value).into());
        }
    }

    /// Sets an integer attribute. Values that do not fit in an `i64` are replaced by the maximum.
    #[inline]
    pub fn set_number(&self, key: &'static str, value: impl TryInto<i64>) {
        if self.is_recording() {
            self.set(key, value.try_into().unwrap_or(i64::MAX).into());
        }
    }

    /// Sets an attribute to a duration in seconds.
    #[inline]
    pub fn set_seconds(&self, key: &'static str, value: Duration) {
        if self.is_recording() {
            self.set(key, value.as_secs_f64().into());
        }
    }

    fn set(&self, key: &'static str, value: Value) {
        if let Some(context) = &self.0 {
            context.span().set_attribute(KeyValue::new(key, value));
        }
    }

    /// Marks the span as failed.
    #[inline]
    pub fn fail(&self, error: impl Display) {
        if let Some(context) = self.sampled() {
            context.span().set_status(Status::error(truncated(&error)));
        }
    }

    /// Marks the span as failed if the headers or trailers of a response contain a gRPC error.
    pub fn fail_on_grpc_error(&self, headers: &HeaderMap) {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        if let Some(code) = text("grpc-status").filter(|code| *code != "0") {
            // gRPC percent-encodes the message, including its spaces.
            let message = text("grpc-message").unwrap_or_default().replace("%20", " ");
            self.fail(format_args!("gRPC status {code}: {message}"));
        }
    }

    /// Makes this span current until the guard is dropped.
    #[inline]
    pub(super) fn enter(&self) -> Option<ContextGuard> {
        self.0.clone().map(Context::attach)
    }

    /// Runs `work` with this span as the current span.
    #[inline]
    pub fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        let _guard = self.enter();
        work()
    }

    /// Wraps a future or an HTTP body, so that this span is current while it is polled.
    #[inline]
    pub fn instrument<T>(self, inner: T) -> Traced<T> {
        Traced::new(inner, self)
    }

    /// Like [`Span::instrument`], but also marks the span as failed if the future returns an error.
    #[inline]
    pub fn instrument_result<F>(self, future: F) -> TracedResult<F> {
        TracedResult::new(future, self)
    }
}

fn truncated(value: &dyn Display) -> String {
    let text = value.to_string();
    match text.len() > MAX_TEXT_BYTES {
        true => format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]),
        false => text,
    }
}
