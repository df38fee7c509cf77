//! Tests the limits on the memory of HTTP/2 connections.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use varve_runtime::config::ByteSize;
use varve_runtime::{ConnectionLimits, Connections};
use varve_service::RequestPool;

/// The type of a HEADERS frame.
const HEADERS: u8 = 1;
/// The HPACK encoding of status 200.
const STATUS_OK: u8 = 0x88;

/// A minimal HTTP/2 client.
struct Client {
    socket: TcpStream,
    next_stream: u32,
}

impl Client {
    /// Connects to a new server with a request pool of 1 MiB. `/hold` never responds.
    async fn connect(connections: Arc<Connections>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let router = Router::new()
            .route("/hold", get(std::future::pending::<()>))
            .route("/done", get(|| async {}));
        let (clients, pool) = ((connections, None), RequestPool::new(ByteSize(1 << 20)));
        let stop = CancellationToken::new();
        tokio::spawn(crate::serve(listener, router, clients, pool, Duration::ZERO, stop));
        socket.set_nodelay(true).unwrap();
        // The preface and an empty SETTINGS frame.
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        socket.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        Self { socket, next_stream: 1 }
    }

    /// Sends a GET request with the given number of headers of 100 bytes.
    async fn send(&mut self, path: &str, headers: usize) {
        let header = [&[0, 1, b'x', 100][..], &[b'a'; 100][..]].concat().repeat(headers);
        let block = [&[0x82, 0x86, 4, path.len() as u8][..], path.as_bytes(), &header[..]].concat();
        let (length, stream) = ((block.len() as u32).to_be_bytes(), self.next_stream.to_be_bytes());
        // The flags end the headers and the stream.
        let frame = [&length[1..], &[HEADERS, 5][..], &stream[..], &block[..]].concat();
        self.socket.write_all(&frame).await.unwrap();
        self.next_stream += 2;
    }

    /// Returns whether the next response has status 200.
    async fn receives_ok(&mut self) -> bool {
        loop {
            let mut head = [0; 9];
            let read = timeout(Duration::from_secs(60), self.socket.read_exact(&mut head));
            read.await.unwrap().unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.socket.read_exact(&mut payload).await.unwrap();
            if head[3] == HEADERS {
                return payload[0] == STATUS_OK;
            }
        }
    }
}

#[tokio::test]
async fn concurrent_requests_are_refused_only_if_their_heads_are_long() {
    for (headers, is_accepted) in [(15, true), (100, false)] {
        let mut client = Client::connect(Connections::new("test", 1)).await;
        for _ in 0..100 {
            client.send("/hold", headers).await;
        }
        client.send("/done", headers).await;
        assert_eq!(client.receives_ok().await, is_accepted, "{headers} headers");
    }
}

#[tokio::test]
async fn finished_requests_release_the_memory_of_their_heads() {
    let mut client = Client::connect(Connections::new("test", 1)).await;
    for _ in 0..100 {
        client.send("/done", 100).await;
        assert!(client.receives_ok().await);
    }
}

#[tokio::test]
async fn only_busy_connections_need_a_slot_for_their_buffers() {
    let limits = ConnectionLimits { files: 10, memory: 10, busy_http2: 1 };
    let connections = Connections::with_limits("test", limits);
    let mut first = Client::connect(Arc::clone(&connections)).await;
    first.send("/hold", 0).await;
    for _ in 0..3 {
        first.send("/done", 0).await;
        assert!(first.receives_ok().await, "the requests of a connection share one slot");
    }

    let mut second = Client::connect(Arc::clone(&connections)).await;
    second.send("/done", 0).await;
    assert!(second.receives_ok().await, "a single request without a body needs no slot");
    second.send("/hold", 0).await;
    second.send("/done", 0).await;
    assert!(!second.receives_ok().await);
    assert_eq!(connections.refused(), 1);

    drop(first);
    let released = async {
        while connections.acquire_busy_http2().is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), released).await.unwrap();
}
