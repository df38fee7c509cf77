//! An incoming connection that counts against the process's connection limit.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};
use tonic::transport::server::Connected;
use varve_tls::Stream;

/// Length of the HTTP/2 connection preface in bytes.
const PREFACE_LEN: usize = 24;
/// Timeout for receiving the preface. The server's keepalive pings start only after it.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(20);

/// A stream that holds a connection slot until it is dropped. Reads fail if the client does not
/// start HTTP/2 in time.
pub(crate) struct CountedStream {
    stream: Stream,
    /// Number of bytes of the preface that have not arrived yet.
    missing_preface: usize,
    preface_timer: Pin<Box<Sleep>>,
    _permit: OwnedSemaphorePermit,
}

impl CountedStream {
    pub(crate) fn new(stream: Stream, permit: OwnedSemaphorePermit) -> Self {
        let preface_timer = Box::pin(sleep(PREFACE_TIMEOUT));
        Self { stream, missing_preface: PREFACE_LEN, preface_timer, _permit: permit }
    }
}

impl Connected for CountedStream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, out);
        self.missing_preface = self.missing_preface.saturating_sub(out.filled().len() - before);
        if read.is_pending() && self.missing_preface > 0 {
            ready!(self.preface_timer.as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;
    use varve_runtime::Connections;

    use super::*;

    #[tokio::test]
    async fn read_times_out_only_before_the_preface_is_complete() {
        for (sent, times_out) in [(0, true), (PREFACE_LEN - 1, true), (PREFACE_LEN, false)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (accepted, _) = listener.accept().await.unwrap();
            let permit = Connections::new("test", 1).acquire().unwrap();
            let mut stream = CountedStream::new(Stream::from(accepted), permit);
            let mut preface = vec![0_u8; sent];
            client.write_all(&preface).await.unwrap();
            stream.read_exact(&mut preface).await.unwrap();
            tokio::time::pause();
            let read = timeout(2 * PREFACE_TIMEOUT, stream.read_u8()).await;
            tokio::time::resume();
            assert_eq!(matches!(read, Ok(Err(_))), times_out, "{sent} bytes");
        }
    }
}
