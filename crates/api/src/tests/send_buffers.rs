//! Tests that the unsent parts of responses count as request memory.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use axum::routing::get;
use futures::{StreamExt, stream};
use http::header::ACCEPT_ENCODING;
use http::{Request, StatusCode, Version};
use prometheus::Registry;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;
use tower_http::compression::CompressionLayer;
use varve_model::TenantId;
use varve_runtime::config::ByteSize;
use varve_runtime::memory::Lease;
use varve_service::RequestPool;

use crate::middleware::deliver::{Delivery, Multiplexed, deliver, mark_large};

const POOL_BYTES: usize = 1 << 20;
const SMALL_BODY_BYTES: usize = 60_000;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn new_pool() -> RequestPool {
    RequestPool::new(ByteSize(POOL_BYTES as u64))
}

/// Returns a lease that leaves no free memory in `pool`.
fn exhaust(pool: &RequestPool) -> Lease {
    let lease = pool.reserve("other", 0).unwrap();
    lease.force(POOL_BYTES as u64);
    lease
}

fn delivery() -> Delivery {
    Delivery::new(Duration::from_secs(3600), &Registry::new()).unwrap()
}

async fn endless() -> Body {
    Body::from_stream(stream::repeat(Ok::<_, Infallible>(Bytes::from(vec![0_u8; 10_000]))))
}

async fn request(pool: &RequestPool, path: &str, version: Version, encoding: &str) -> Response {
    let router = Router::new()
        .route("/tiny", get(|| async { "a".repeat(1000) }))
        .route("/small", get(|| async { "a".repeat(SMALL_BODY_BYTES) }))
        .route("/endless", get(endless))
        .layer(tower::util::MapResponseLayer::new(mark_large))
        .layer(CompressionLayer::new())
        .layer(from_fn_with_state((Arc::new(delivery()), pool.clone()), deliver));
    let mut request = Request::get(path).version(version).header(ACCEPT_ENCODING, encoding);
    if version == Version::HTTP_2 {
        request = request.extension(Multiplexed);
    }
    router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
}

async fn request_endless(pool: &RequestPool) -> Response {
    request(pool, "/endless", Version::HTTP_2, "identity").await
}

#[tokio::test]
async fn chunks_stay_reserved_until_the_connection_drops_them() {
    let pool = new_pool();
    let chunks = request_endless(&pool).await.into_body().into_data_stream();
    let unsent: Vec<_> = chunks.take(6).collect().await;
    let other = pool.reserve("other", 0).unwrap();
    other.force(POOL_BYTES as u64 / 2);

    let refused = request_endless(&pool).await;
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    let error = to_bytes(refused.into_body(), usize::MAX).await.unwrap();
    assert!(String::from_utf8_lossy(&error).contains("server.max_inflight_request_bytes"));

    drop(unsent);
    let released = async {
        while request_endless(&pool).await.status() != StatusCode::OK {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(WAIT_TIMEOUT, released).await.unwrap();
}

#[tokio::test]
async fn response_continues_chunk_by_chunk_while_the_pool_is_exhausted() {
    let pool = new_pool();
    let mut chunks = request_endless(&pool).await.into_body().into_data_stream();
    let _other = exhaust(&pool);

    for _ in 0..20 {
        timeout(WAIT_TIMEOUT, chunks.next()).await.unwrap().unwrap().unwrap();
    }
    // The buffer does not grow for a client that keeps its chunks, so the response is aborted.
    let unsent = timeout(WAIT_TIMEOUT, chunks.take(10).collect::<Vec<_>>()).await.unwrap();
    assert!(unsent.iter().any(Result::is_err));
}

#[tokio::test]
async fn stalled_http1_responses_leave_memory_for_other_tenants() {
    let (pool, mut unread) = (new_pool(), Vec::new());
    for _ in 0..20 {
        unread.push(request(&pool, "/endless", Version::HTTP_11, "identity").await);
    }
    assert!(unread.iter().all(|response| response.status() == StatusCode::OK));
    pool.reserve("other", POOL_BYTES / 16).unwrap();
}

#[tokio::test]
async fn unread_small_http2_responses_fit_into_the_pool() {
    let (pool, mut unread) = (new_pool(), Vec::new());
    for _ in 0..30 {
        unread.push(request(&pool, "/small", Version::HTTP_2, "identity").await);
    }
    unread.retain(|response| response.status() == StatusCode::OK);
    assert!((1..=POOL_BYTES / SMALL_BODY_BYTES).contains(&unread.len()), "{}", unread.len());
    for response in unread {
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert_eq!(body.len(), SMALL_BODY_BYTES);
    }
    let response = request(&pool, "/small", Version::HTTP_2, "identity").await;
    assert_eq!(response.status(), StatusCode::OK);
}

#[tokio::test]
async fn exhausted_pool_refuses_neither_http1_responses_nor_tiny_ones() {
    let pool = new_pool();
    let _other = exhaust(&pool);
    for (path, version, encoding) in [
        ("/small", Version::HTTP_11, "identity"),
        ("/endless", Version::HTTP_11, "gzip"),
        ("/small", Version::HTTP_2, "gzip"),
        ("/tiny", Version::HTTP_2, "identity"),
    ] {
        let response = request(&pool, path, version, encoding).await;
        assert_eq!(response.status(), StatusCode::OK, "{path} {version:?} {encoding}");
    }
}

#[tokio::test]
async fn grpc_call_is_unavailable_while_the_pool_is_exhausted() {
    let respond = || async {
        let mut response = Response::new(endless().await);
        response.extensions_mut().insert(TenantId::anonymous());
        response
    };
    let pool = new_pool();
    let _other = exhaust(&pool);
    let routes = delivery().wrap_grpc(Router::new().fallback(respond), pool);
    let response = routes.oneshot(Request::new(Body::empty())).await.unwrap();
    assert_eq!(response.headers()["grpc-status"], "14");
}
