//! Tests of how large responses are encoded and delivered to slow clients.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, Request};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prometheus::Registry;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tower::ServiceExt;
use varve_model::TenantId;
use varve_promql::source::{MemoryBudget, OverBudget};
use varve_service::RequestPool;

use crate::middleware::deliver::{Delivery, deliver, mark_large};
use crate::response::streaming::holding_memory;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const NEVER: Duration = Duration::from_secs(3600);

/// A budget whose scarcity the test controls.
#[derive(Default)]
struct Scarcity(AtomicBool);

impl MemoryBudget for Scarcity {
    fn reserve(&self, _: usize) -> Result<(), OverBudget> {
        Ok(())
    }

    fn release(&self, _: usize) {}

    fn is_scarce(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Passes `body` through the middleware and returns the body that the client receives.
async fn delivered(body: Body, stall_timeout: Duration, budget: Arc<Scarcity>) -> Body {
    let response = holding_memory(Response::new(body), budget);
    let response = Arc::new(parking_lot::Mutex::new(Some(response)));
    let delivery = Arc::new(Delivery::new(stall_timeout, &Registry::new()).unwrap());
    let router = Router::new()
        .fallback(move || std::future::ready(response.lock().take().unwrap()))
        .layer(tower::util::MapResponseLayer::new(mark_large))
        .layer(from_fn_with_state((delivery, RequestPool::default()), deliver));
    router.oneshot(Request::new(Body::empty())).await.unwrap().into_body()
}

/// Returns an endless body, and a receiver that resolves when the body is dropped.
fn endless() -> (Body, oneshot::Receiver<()>) {
    let (guard, dropped) = oneshot::channel();
    let chunks = stream::repeat_with(move || {
        let _held = &guard;
        Ok::<_, Infallible>(vec![0_u8; 10_000])
    });
    (Body::from_stream(chunks), dropped)
}

#[tokio::test]
async fn large_body_is_encoded_off_the_runtime_and_arrives_unchanged() {
    let runtime_thread = std::thread::current().id();
    let frames = [0, 1, 300_000, 0, 131_072, 7].map(|len| (0..len).map(|i| (i % 251) as u8));
    let frames = frames.map(Vec::from_iter);
    let want = frames.concat();
    let frames = stream::iter(frames).then(move |frame| async move {
        tokio::task::yield_now().await;
        assert_ne!(std::thread::current().id(), runtime_thread);
        Ok::<_, Infallible>(frame)
    });
    for body in [Body::from_stream(frames), Body::from(want.clone())] {
        let got = to_bytes(delivered(body, NEVER, Arc::default()).await, usize::MAX).await;
        assert!(got.unwrap() == want);
    }
}

#[tokio::test]
async fn body_is_dropped_when_the_client_stalls_or_disconnects() {
    let (body, dropped) = endless();
    let client = delivered(body, Duration::from_millis(1), Arc::default()).await;
    timeout(WAIT_TIMEOUT, dropped).await.unwrap().unwrap_err();
    assert!(to_bytes(client, usize::MAX).await.is_err(), "the client must see the abort");

    let (body, dropped) = endless();
    drop(delivered(body, NEVER, Arc::default()).await);
    timeout(WAIT_TIMEOUT, dropped).await.unwrap().unwrap_err();
}

#[tokio::test]
async fn slow_client_is_aborted_only_while_memory_is_scarce() {
    let (budget, (body, mut dropped)) = (Arc::new(Scarcity::default()), endless());
    let mut client = delivered(body, NEVER, Arc::clone(&budget)).await.into_data_stream();
    // The client never pauses for long, but reads less than 1 MiB per second.
    let mut read_slowly = async || {
        tokio::time::sleep(Duration::from_millis(400)).await;
        client.next().await.unwrap()
    };
    for _ in 0..6 {
        read_slowly().await.unwrap();
    }
    assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    budget.0.store(true, Ordering::Relaxed);
    timeout(WAIT_TIMEOUT, async { while read_slowly().await.is_ok() {} }).await.unwrap();
    dropped.await.unwrap_err();
}

#[tokio::test]
async fn grpc_response_is_encoded_off_the_runtime_and_keeps_its_trailers() {
    let runtime_thread = std::thread::current().id();
    let respond = move || {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("14"));
        let frames = [Frame::data(Bytes::from(vec![1_u8; 100_000])), Frame::trailers(trailers)];
        let frames = stream::iter(frames).map(move |frame| {
            assert_ne!(std::thread::current().id(), runtime_thread);
            Ok::<_, Infallible>(frame)
        });
        let mut response = Response::new(Body::new(StreamBody::new(frames)));
        response.extensions_mut().insert(TenantId::anonymous());
        std::future::ready(response)
    };
    let delivery = Delivery::new(NEVER, &Registry::new()).unwrap();
    let routes = delivery.wrap_grpc(Router::new().fallback(respond), RequestPool::default());
    let response = routes.oneshot(Request::new(Body::empty())).await.unwrap();
    let received = BodyExt::collect(response.into_body()).await.unwrap();
    assert_eq!(received.trailers().unwrap()["grpc-status"], "14");
    assert!(received.to_bytes() == vec![1_u8; 100_000]);
}
