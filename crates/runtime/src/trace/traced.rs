//! Futures and HTTP bodies that are polled within a span.

use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

use super::Span;

pin_project! {
    /// A future or an HTTP body with a span. A future releases the span when it completes, and a
    /// body when it is dropped.
    pub struct Traced<T> {
        #[pin]
        inner: T,
        span: Span,
    }
}

impl<T> Traced<T> {
    pub(super) fn new(inner: T, span: Span) -> Self {
        Self { inner, span }
    }
}

impl<F: Future> Future for Traced<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _guard = this.span.enter();
        let output = ready!(this.inner.poll(context));
        *this.span = Span::default();
        Poll::Ready(output)
    }
}

impl<B: Body> Body for Traced<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let this = self.project();
        let _guard = this.span.enter();
        let frame = ready!(this.inner.poll_frame(context));
        match frame.as_ref().map(|frame| frame.as_ref().map(Frame::trailers_ref)) {
            Some(Ok(Some(trailers))) => this.span.fail_on_grpc_error(trailers),
            Some(Err(_)) => this.span.fail("the response was aborted"),
            _ => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

pin_project! {
    /// A future with a span that records the future's error.
    pub struct TracedResult<F> {
        #[pin]
        inner: F,
        span: Span,
    }
}

impl<F> TracedResult<F> {
    pub(super) fn new(inner: F, span: Span) -> Self {
        Self { inner, span }
    }
}

impl<T, E: Display, F: Future<Output = Result<T, E>>> Future for TracedResult<F> {
    type Output = Result<T, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T, E>> {
        let this = self.project();
        let _guard = this.span.enter();
        let result = ready!(this.inner.poll(context));
        let span = std::mem::take(this.span);
        if let Err(error) = &result {
            span.fail(error);
        }
        Poll::Ready(result)
    }
}
