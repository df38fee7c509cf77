//! Tests the limit on the memory of HTTP/1 connections.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use varve_runtime::Connections;
use varve_service::RequestPool;

const BODY_BYTES: usize = 4 << 20;

/// Returns the size of the largest part of `body`. Each part is a slice of the read buffer.
async fn largest_part(body: Body) -> String {
    let (mut parts, mut largest) = (body.into_data_stream(), 0);
    while let Some(part) = parts.next().await {
        largest = part.unwrap().len().max(largest);
    }
    largest.to_string()
}

#[tokio::test]
async fn large_body_does_not_grow_the_read_buffer() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let router = Router::new().route("/", post(largest_part));
    let (clients, pool) = ((Connections::new("test", 1), None), RequestPool::default());
    let stop = CancellationToken::new();
    tokio::spawn(crate::serve(listener, router, clients, pool, Duration::ZERO, stop));

    let head = format!(
        "POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {BODY_BYTES}\r\n\r\n"
    );
    socket.write_all((head + &"x".repeat(BODY_BYTES)).as_bytes()).await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    let largest: usize = response.split_once("\r\n\r\n").unwrap().1.parse().unwrap();
    assert!((1..32 << 10).contains(&largest), "one read returned {largest} bytes");
}
