//! Client connections: the connection limit, TLS, idle timeouts and request line rewriting
//! ([`RequestRewriter`]).

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::OwnedSemaphorePermit;
use varve_runtime::Connections;
use varve_service::RequestPool;
use varve_tls::{Acceptor, Stream};

use super::head_memory::HeadMemory;
use super::idle_timeout::IdleTimer;
use super::reject::reject;
use super::request_line::RequestRewriter;

/// Size of the buffer for reading request heads, in bytes.
const READ_BUFFER_SIZE: usize = 4096;
/// Maximum size of one read of a body, in bytes. hyper doubles its HTTP/1 buffer whenever a read
/// fills it, so this limit keeps the buffer at 32 KiB. hyper's own limit would also reject long
/// request heads.
const MAX_BODY_READ: u64 = (32 << 10) - 1;

/// An acceptor of client connections. Connections beyond the limit receive a 503.
pub(crate) struct ConnectionAcceptor {
    pub(crate) listener: TcpListener,
    pub(crate) connections: Arc<Connections>,
    /// TLS acceptor, or `None` for plain HTTP.
    pub(crate) tls: Option<Acceptor>,
    pub(crate) requests: RequestPool,
}

impl ConnectionAcceptor {
    pub(crate) async fn accept(&mut self) -> (Connection, SocketAddr) {
        let (stream, permit, address) = loop {
            let (stream, address) = Listener::accept(&mut self.listener).await;
            // Without TCP_NODELAY, the second write of a response waits for the client's delayed
            // ACK. Failing to set it only adds latency.
            let _ = stream.set_nodelay(true);
            let stream = match &self.tls {
                Some(tls) => tls.accept(stream),
                None => Stream::from(stream),
            };
            match self.connections.acquire() {
                Ok(permit) => break (stream, permit, address),
                Err(reason) => reject(stream, reason),
            }
        };
        let rewriter = RequestRewriter::default();
        let idle_timer = IdleTimer::default();
        (
            Connection {
                stream,
                rewriter,
                pending: Vec::new(),
                at: 0,
                idle_timer,
                head_memory: HeadMemory::new(self.requests.clone(), address.ip()),
                _permit: permit,
            },
            address,
        )
    }
}

/// A client connection that holds one connection slot.
pub(crate) struct Connection {
    stream: Stream,
    rewriter: RequestRewriter,
    /// The rewritten request bytes. The bytes from index `at` onward have not been passed to hyper
    /// yet.
    pending: Vec<u8>,
    at: usize,
    pub(super) idle_timer: IdleTimer,
    head_memory: HeadMemory,
    _permit: OwnedSemaphorePermit,
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let passthrough_len = this.rewriter.passthrough_len();
        if this.at == this.pending.len() && passthrough_len > 0 {
            // Read bodies directly into the caller's buffer.
            let len = (passthrough_len.min(MAX_BODY_READ) as usize).min(out.remaining());
            let mut part = ReadBuf::new(out.initialize_unfilled_to(len));
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut part))?;
            let read = part.filled().len();
            out.advance(read);
            this.rewriter.advance(read as u64);
            return Poll::Ready(Ok(()));
        }
        if this.at == this.pending.len() {
            let mut head = [MaybeUninit::uninit(); READ_BUFFER_SIZE];
            let mut part = ReadBuf::uninit(&mut head);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut part))?;
            this.pending.clear();
            this.at = 0;
            this.rewriter.feed(part.filled(), &mut this.pending);
            this.idle_timer.set_in_head(this.rewriter.in_head);
            this.head_memory.record(this.pending.len(), this.rewriter.in_head)?;
        }
        let rest = &this.pending[this.at..];
        let len = rest.len().min(out.remaining());
        out.put_slice(&rest[..len]);
        this.at += len;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
