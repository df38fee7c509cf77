//! Connections of clients: as many as there are places for, encrypted or not, each ended when
//! nothing comes from it any more, with request lines as [`Heads`] makes them.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::OwnedSemaphorePermit;
use varve_runtime::Connections;
use varve_tls::{Acceptor, Stream};

use crate::heads::Heads;
use crate::refuse::refuse;
use crate::silence::Silence;

/// Bytes of a head that are read at once.
const READ: usize = 4096;

/// Accepts connections; one without a place is answered 503.
pub(crate) struct Clients {
    pub(crate) listener: TcpListener,
    pub(crate) connections: Arc<Connections>,
    /// How they are encrypted, if they are.
    pub(crate) tls: Option<Acceptor>,
}

impl Clients {
    pub(crate) async fn accept(&mut self) -> (Connection, SocketAddr) {
        let (stream, place, address) = loop {
            let (stream, address) = Listener::accept(&mut self.listener).await;
            // Else the end of an answer in two writes waits for the client's
            // delayed acknowledgement. Where it cannot be set, answers are slower.
            let _ = stream.set_nodelay(true);
            let stream = match &self.tls {
                Some(tls) => tls.accept(stream),
                None => Stream::from(stream),
            };
            match self.connections.acquire() {
                Ok(place) => break (stream, place, address),
                Err(reason) => refuse(stream, reason),
            }
        };
        let heads = Heads::default();
        let silence = Silence::default();
        (Connection { stream, heads, pending: Vec::new(), at: 0, silence, _place: place }, address)
    }
}

/// One connection.
pub(crate) struct Connection {
    stream: Stream,
    heads: Heads,
    /// What has been read and not taken yet, from `at` on.
    pending: Vec<u8>,
    at: usize,
    silence: Silence,
    _place: OwnedSemaphorePermit,
}

impl Connection {
    fn answered(&mut self) {
        self.heads.asked = false;
        self.silence.begin();
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let free = this.heads.free();
        if this.at == this.pending.len() && free > 0 {
            // A body goes straight to where it is wanted.
            let most = usize::try_from(free).unwrap_or(usize::MAX).min(out.remaining());
            let mut part = ReadBuf::new(out.initialize_unfilled_to(most));
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut part))?;
            let read = part.filled().len();
            out.advance(read);
            this.heads.passed(read as u64);
            return Poll::Ready(Ok(()));
        }
        if this.at == this.pending.len() {
            let mut head = [0; READ];
            let mut part = ReadBuf::new(&mut head);
            if Pin::new(&mut this.stream).poll_read(cx, &mut part)?.is_pending() {
                return this.silence.poll(cx, &this.heads);
            }
            if !this.heads.within {
                this.silence.begin();
            }
            this.pending.clear();
            this.at = 0;
            this.heads.feed(part.filled(), &mut this.pending);
        }
        let rest = &this.pending[this.at..];
        let most = rest.len().min(out.remaining());
        out.put_slice(&rest[..most]);
        this.at += most;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.answered();
        Pin::new(&mut this.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.answered();
        Pin::new(&mut this.stream).poll_write_vectored(cx, parts)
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
