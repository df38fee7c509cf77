//! Tests the limit `blocked_queries`.

use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_read;
use varve_tests::varve::Varve;

use super::{TIME, TIMEOUT, activity, query, write_load};
use crate::BINARY;
use crate::access::{auth_config, token};
use crate::cluster::Cluster;

const BLOCKS: &str = r#"
defaults:
  blocked_queries: [{pattern: '.*count_values.*', regex: true}]
tenants:
  shop:
    blocked_queries:
      - {pattern: 'sum by (id) (load)', reason: see ticket 7}
      - {pattern: '{__name__=~"lo.*"}'}
      - {dashboard: wall}
      - {dashboard: report, panel: 4}
"#;
const NO_DASHBOARD: (&str, &str) = ("", "");

fn is_blocked(response: &Response) -> bool {
    assert!([200, 422].contains(&response.status), "{}", response.body);
    response.body.contains("(blocked_queries)")
}

#[test]
fn queries_are_blocked_and_unblocked_on_all_nodes_without_a_restart() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yaml");
    let put = |text: &str| std::fs::write(&file, text).expect("write the limits");
    put("defaults: {}");
    let config = format!("limits: {{file: '{}'}}", file.display());
    let cluster = Cluster::new(dir.path(), &config).with("a", "all").with("b", "querier").started();
    let [a, b] = &cluster.all[..] else { unreachable!() };
    write_load(a, "shop");
    write_load(a, "other");
    let wait_until_blocked = |expected: bool| {
        wait_for("the limits are reloaded", TIMEOUT, || {
            let blocks = |varve| is_blocked(&query(varve, "shop", ("wall", "1"), "load"));
            ([a, b].map(blocks) == [expected; 2]).then_some(())
        });
    };
    wait_until_blocked(false);
    put(BLOCKS);
    wait_until_blocked(true);

    for (tenant, origin, text, expected) in [
        ("shop", NO_DASHBOARD, "SUM( {__name__='load'} ) BY (id) # comment", true),
        ("shop", NO_DASHBOARD, "sum by (id) (load) > 0", false),
        ("shop", NO_DASHBOARD, "count_values('v',\n load)", true),
        ("shop", ("report", "4"), "load", true),
        ("shop", ("report", "5"), "load", false),
        ("other", ("wall", "1"), "sum by (id) (load)", false),
        ("other", NO_DASHBOARD, "count_values('v', load)", true),
        ("other|shop", NO_DASHBOARD, "sum by (id) (load)", true),
    ] {
        let response = query(b, tenant, origin, text);
        assert_eq!(is_blocked(&response), expected, "{tenant} {origin:?} {text}");
    }
    let error = query(a, "shop", NO_DASHBOARD, "sum by (id) (load)").body;
    assert!(error.contains("see ticket 7") && !error.contains("cost_limit"), "{error}");

    // Requests that take selectors are blocked as well.
    let selector = "{__name__=~'lo.*'}";
    for (path, params) in [
        ("series", [("match[]", "up"), ("match[]", selector)]),
        ("label/id/values", [("match[]", selector), ("limit", "1")]),
        ("cardinality/label_names", [("selector", selector), ("limit", "1")]),
        ("cardinality/label_values", [("selector", selector), ("label_names[]", "id")]),
        ("cardinality/active_series", [("selector", selector), ("", "")]),
    ] {
        let response = http::get(&b.url(&format!("/tenant/shop/api/v1/{path}")), &params);
        assert!(is_blocked(&response), "{path}: {}", response.body);
    }
    let matchers = vec![remote_read::matcher("__name__", "lo.*")];
    let request = remote_read::request(&[], matchers, (0, TIME * 1000));
    let response = remote_read::post(&b.url("/tenant/shop/api/v1/read"), request, None);
    assert!(String::from_utf8_lossy(&response.body).contains("(blocked_queries)"));

    let rows = activity(a, "/tenant/shop").dashboards;
    let report = rows.iter().find(|row| row.dashboard == "report").expect("a row");
    assert_eq!((report.count, report.blocked), (1, 1));
    assert_eq!(b.metric(r#"varve_querier_blocked_queries_total{tenant="other"}"#), 1.0);

    put("defaults: {}");
    wait_until_blocked(false);
}

#[test]
fn label_matchers_of_a_user_do_not_bypass_a_block() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let user = ("ann", r#"tenants: [a], allow: [read], matchers: '{cluster="oak"}'"#);
    let limits = "limits: {inline: {defaults: {blocked_queries: [{pattern: sum(load)}]}}}\n";
    let config = auth_config(dir.path(), &[user]) + limits;
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    for (text, expected) in [("sum(load)", true), ("max(load)", false)] {
        let request = http::client().get(varve.url("/api/v1/query")).query(&[("query", text)]);
        assert_eq!(is_blocked(&http::send(request.bearer_auth(token("ann")))), expected, "{text}");
    }
}
