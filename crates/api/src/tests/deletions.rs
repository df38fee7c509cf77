//! Tests for the series deletion routes.

use axum::body::Body;
use http::Request;

use super::{error, fixture, get, ok, post_form, send};

#[tokio::test]
async fn series_are_deleted_only_if_admin_api_is_enabled() {
    let (router, calls) = fixture();
    for route in ["delete_series", "clean_tombstones", "snapshot"] {
        let got = post_form(&router, &format!("/api/v1/admin/tsdb/{route}"), "match[]=up").await;
        assert_eq!(got.status.as_u16(), 500);
        assert_eq!(got.body, error("unavailable", "admin APIs disabled"));
    }
    assert_eq!(calls.count(), 0);

    let allowed = "/tenant/careful/api/v1/admin/tsdb";
    let delete = format!("{allowed}/delete_series");
    let got = post_form(&router, &delete, "match[]=up&match[]={a=\"b\"}&start=1&end=2").await;
    assert_eq!((got.status.as_u16(), &*got.body), (204, ""));
    assert_eq!(got.headers["x-varve-deletion"], "01E");
    let expected_call =
        "delete [[__name__=\"up\"], [a=\"b\"]] of careful in TimeRange { start: 999, end: 2000 }";
    assert_eq!(calls.last(), expected_call);
    let cases = [
        ("", "no match[] parameter provided"),
        ("match[]={", "1:2: parse error: unexpected end of input inside braces"),
        ("match[]=up&start=x", "invalid parameter \"start\""),
    ];
    for (form, why) in cases {
        let got = post_form(&router, &delete, form).await;
        assert!(got.status.as_u16() == 400 && got.body.contains("bad_data"), "{}", got.body);
        let json: serde_json::Value = serde_json::from_str(&got.body).unwrap();
        assert!(json["error"].as_str().unwrap().contains(why), "{}", got.body);
    }

    let clean = Request::put(format!("{allowed}/clean_tombstones")).body(Body::empty()).unwrap();
    assert_eq!(send(&router, clean).await.status.as_u16(), 204);
    assert_eq!(calls.last(), "clean up careful");
    let snapshot = post_form(&router, &format!("{allowed}/snapshot"), "").await;
    assert_eq!(snapshot.status.as_u16(), 501);

    let receipts = concat!(
        r#"[{"id":"01E","match":["{tenant=\"careful\"}"],"minTime":1,"maxTime":2,"#,
        r#""deletedMs":3,"rewrittenMs":4,"erasedMs":null,"unreadable":["01F"]}]"#
    );
    assert_eq!(get(&router, &format!("{allowed}/deletions")).await.body, ok(receipts));
}
