//! Tests that the server closes a connection if, and only if, it waits too long for its client.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::routing::{get, post};
use futures::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use varve_runtime::Connections;
use varve_service::RequestPool;

const MINUTE: Duration = Duration::from_secs(60);
/// The HTTP/2 preface and an empty SETTINGS frame.
const HTTP2_START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// A HEADERS frame with a GET request for `/slow`.
const HTTP2_GET_SLOW: &[u8] = b"\0\0\x09\x01\x05\0\0\0\x01\x82\x86\x04\x05/slow";

/// Pauses for ten minutes before the response head, and before each of two parts of the body.
async fn slow() -> Body {
    sleep(10 * MINUTE).await;
    Body::from_stream(stream::iter(["first part", "last part"]).then(|part| async move {
        sleep(10 * MINUTE).await;
        Ok::<_, Infallible>(part)
    }))
}

async fn endless() -> Body {
    Body::from_stream(stream::repeat(Ok::<_, Infallible>(Bytes::from(vec![0_u8; 1 << 16]))))
}

/// Sends `request` to a new server that has one connection slot.
async fn connect(request: &[u8]) -> (TcpStream, Arc<Connections>) {
    // The paused clock jumps to the next timer whenever a task waits for a socket.
    tokio::spawn(async {
        loop {
            sleep(Duration::from_millis(100)).await;
        }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let router = Router::new()
        .route("/echo", post(|body: Bytes| async move { body }))
        .route("/slow", get(slow))
        .route("/endless", get(endless));
    let (connections, stop) = (Connections::new("test", 1), CancellationToken::new());
    let (clients, pool) = ((Arc::clone(&connections), None), RequestPool::default());
    tokio::spawn(crate::serve(listener, router, clients, pool, Duration::ZERO, stop));
    socket.write_all(request).await.unwrap();
    (socket, connections)
}

/// Returns the response to `request`, and the rounded minutes until the connection closed.
async fn until_closed(request: &[u8]) -> (String, u64) {
    let (mut socket, _) = connect(request).await;
    let (started, mut response) = (Instant::now(), Vec::new());
    timeout(60 * MINUTE, socket.read_to_end(&mut response)).await.unwrap().unwrap();
    (String::from_utf8_lossy(&response).into_owned(), (started.elapsed().as_secs() + 30) / 60)
}

#[tokio::test(start_paused = true)]
async fn idle_connection_is_closed_after_six_minutes_with_every_protocol() {
    let requests: [&[u8]; 4] = [
        b"",
        b"POST /echo HTTP/1.1\r\nContent-Length: 1\r\n\r\na",
        b"POST /echo HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
        HTTP2_START,
    ];
    for request in requests {
        assert_eq!(until_closed(request).await.1, 6, "{}", request.escape_ascii());
    }
}

#[tokio::test(start_paused = true)]
async fn incomplete_head_is_closed_within_30_seconds() {
    assert_eq!(until_closed(b"GET /slow HTTP/1.1\r\n").await.1, 0);
}

#[tokio::test(start_paused = true)]
async fn response_may_pause_for_longer_than_the_idle_timeout() {
    for request in [b"GET /slow HTTP/1.1\r\n\r\n".to_vec(), [HTTP2_START, HTTP2_GET_SLOW].concat()]
    {
        let (response, minutes) = until_closed(&request).await;
        assert!(response.contains("last part"), "{response}");
        assert_eq!(minutes, 36);
    }
}

#[tokio::test(start_paused = true)]
async fn client_that_stops_reading_loses_its_connection_slot() {
    let (mut socket, connections) = connect(b"GET /endless HTTP/1.1\r\n\r\n").await;
    socket.read_u8().await.unwrap();
    assert!(connections.acquire().is_err());
    let released = async {
        while connections.acquire().is_err() {
            sleep(MINUTE).await;
        }
    };
    timeout(60 * MINUTE, released).await.unwrap();
}
