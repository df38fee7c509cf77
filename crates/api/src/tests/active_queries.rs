//! Tests for listing and canceling running queries.

use axum::body::Body;
use http::Request;
use serde_json::{Value, json};

use super::fakes::fixture;
use super::{get, post_form, send};

#[tokio::test]
async fn running_query_is_listed_and_can_be_canceled() {
    let (router, _) = fixture();
    let list = async |tenant: &str| -> Value {
        let got = get(&router, &format!("{tenant}/api/v1/admin/queries")).await;
        serde_json::from_str::<Value>(&got.body).unwrap()["data"].take()
    };
    let request = Request::get("/tenant/a/api/v1/query?query=hangs&time=7")
        .header("User-Agent", "curl/8")
        .header("X-Dashboard-Uid", "shop")
        .header("X-Grafana-User", "ann");
    let (request, client) = (request.body(Body::empty()).unwrap(), router.clone());
    let task = tokio::spawn(async move { send(&client, request).await });
    let running = loop {
        let entries = list("").await["running"].take();
        if entries[0].is_object() {
            break entries;
        }
        tokio::task::yield_now().await;
    };
    let expected = json!([{
        "id": 1, "tenant": "a", "query": "hangs", "startMs": 7000, "endMs": 7000, "stepMs": 0,
        "startedAtMs": 1_700_000_000_123_i64, "seconds": 0.0,
        "address": "", "agent": "curl/8", "user": "ann", "dashboard": "shop", "panel": "",
    }]);
    assert_eq!(running, expected);
    assert_eq!(list("/tenant/b").await, json!({"running": [], "slowest": []}));

    // Neither another tenant's query nor an unknown ID can be canceled.
    for uri in ["/tenant/b/api/v1/admin/queries/cancel?id=1", "/api/v1/admin/queries/cancel?id=2"] {
        assert_eq!(post_form(&router, uri, "").await.status, 404);
    }
    assert_eq!(post_form(&router, "/api/v1/admin/queries/cancel", "id=1").await.status, 204);
    let got = task.await.unwrap();
    assert_eq!(got.status.as_u16(), 499, "{}", got.body);
    assert_eq!(list("/tenant/a").await, json!({"running": [], "slowest": expected}));
}
