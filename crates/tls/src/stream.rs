//! A connection type that covers both plain TCP and TLS.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A plain TCP or TLS connection.
pub struct Stream(State);

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

type Open = Box<dyn Duplex>;

enum State {
    /// The TLS handshake is in progress.
    Handshaking(Pin<Box<dyn Future<Output = io::Result<Open>> + Send>>),
    Open(Open),
    /// The TLS handshake failed.
    Broken,
}

impl From<TcpStream> for Stream {
    /// Wraps a connection without TLS.
    fn from(stream: TcpStream) -> Self {
        Self(State::Open(Box::new(stream)))
    }
}

impl Stream {
    /// Creates a stream that drives `handshake` to completion on the first read or write.
    pub(crate) fn handshaking<T: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
        handshake: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> Self {
        Self(State::Handshaking(Box::pin(async { Ok(Box::new(handshake.await?) as Open) })))
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut dyn Duplex>>> {
        if let State::Handshaking(handshake) = &mut self.0 {
            let result = ready!(handshake.as_mut().poll(cx));
            // Leave a failed stream in a state that is safe to poll again.
            self.0 = State::Broken;
            self.0 = State::Open(result?);
        }
        match &mut self.0 {
            State::Open(stream) => Poll::Ready(Ok(Pin::new(&mut **stream))),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_read(cx, out)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(cx))?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(cx))?.poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        matches!(&self.0, State::Open(stream) if stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_shutdown(cx)
    }
}
