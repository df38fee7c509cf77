//! Tests `varve tools compare`, which runs dashboard queries against Prometheus and Varve.

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const MINUTE: i64 = 60_000;

#[test]
fn compare_reports_differences_by_panel() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some(old) = Oracle::start(dir.path(), &OracleOptions::default()) else { return };
    let new = Varve::new(BINARY, "varve", dir.path()).started();
    let now = SystemClock.now_ms() / MINUTE * MINUTE;
    let write = |url: &str, metric: &str, pod: &str, factor: f64| {
        let labels = [("__name__", metric), ("cluster", "eu"), ("pod", pod)];
        let samples: Vec<(i64, f64)> =
            (0..80).map(|i| (now - (80 - i) * MINUTE, i as f64 * factor)).collect();
        let sent = send(url, "anonymous", body(vec![series(&labels, &samples)]));
        assert_eq!(sent.status / 100, 2, "{}", sent.body);
    };
    for url in [old.write_url(), new.write_url()] {
        for pod in ["a", "b"] {
            write(&url, "requests_total", pod, 1.0);
        }
    }
    let prometheus = json!({"type": "prometheus", "uid": "$datasource"});
    let dashboard = json!({
        "title": "Shop",
        "templating": {"list": [
            {"name": "datasource", "type": "datasource"},
            {"name": "cluster", "type": "query", "query": "label_values(requests_total{pod=\"a\"}, cluster)"},
            {"name": "pod", "type": "query", "query": "label_values(pod)", "includeAll": true, "current": {"value": ["$__all"]}},
        ]},
        "panels": [
            {"title": "Requests", "datasource": prometheus, "targets": [
                {"expr": "sum by (pod) (rate(requests_total{cluster=\"$cluster\",pod=~\"${pod:regex}\"}[$__rate_interval]))"},
            ]},
            {"title": "Row", "panels": [
                {"title": "Errors", "targets": [{"expr": "errors_total"}]},
                {"title": "Logs", "datasource": {"type": "loki"}, "targets": [{"expr": "{a=\"b\"}"}]},
            ]},
        ],
    });
    let dashboards_dir = dir.path().join("dashboards/team");
    std::fs::create_dir_all(&dashboards_dir).expect("create a directory");
    std::fs::write(dashboards_dir.join("shop.json"), dashboard.to_string())
        .expect("write a dashboard");
    let compare = || {
        let out = crate::tools(dir.path())
            .args(["compare", old.url(), &new.url(""), "--dashboards"])
            .arg(dir.path().join("dashboards"))
            .output()
            .expect("run varve");
        (out.status.success(), String::from_utf8_lossy(&out.stdout).into_owned())
    };
    let (succeeded, stdout) = compare();
    assert!(succeeded, "{stdout}");
    assert!(stdout.contains("2 queries: 1 match, 0 differ, 1 have no data"), "{stdout}");

    // Add a series with different values, and a series that only Varve has.
    write(&old.write_url(), "errors_total", "a", 1.0);
    write(&new.write_url(), "errors_total", "a", 2.0);
    write(&new.write_url(), "errors_total", "b", 2.0);
    let (succeeded, stdout) = compare();
    assert!(!succeeded);
    for part in [
        "Shop / Errors: ",
        "Series that only the new server has: 1",
        "pod=\"b\"",
        "Values that differ: 1",
        "typical difference +100.0%, largest",
    ] {
        assert!(stdout.contains(part), "expected {part:?} in {stdout}");
    }
    assert!(stdout.contains("2 queries: 1 match, 1 differ"), "{stdout}");
}

#[test]
fn compare_succeeds_only_if_it_has_compared_data() {
    const END: i64 = 1_700_000_040_000;
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    for (tenant, cluster, value) in
        [("old", "a", 1.0), ("old", "b", 1.0), ("new", "a", 1.0), ("new", "b", 2.0)]
    {
        let samples: Vec<_> = (0..30).map(|i| (END - (30 - i) * MINUTE, value)).collect();
        let up = series(&[("__name__", "up"), ("cluster", cluster)], &samples);
        assert_eq!(send(&varve.write_url(), tenant, body(vec![up])).status / 100, 2);
    }
    let dashboard = json!({
        "title": "Targets",
        "templating": {"list": [{"name": "cluster", "query": "label_values(up, cluster)", "current": {"value": "removed"}}]},
        "panels": [{"title": "<Up>", "targets": [{"expr": "up{cluster='$cluster'}"}, {"expr": "sum(missing) or vector(0)"}]}],
    });
    std::fs::create_dir(dir.path().join("dashboards")).expect("create a directory");
    std::fs::write(dir.path().join("dashboards/up.json"), dashboard.to_string()).expect("write");
    let [old, new] = ["old", "new"].map(|tenant| varve.url(&format!("/tenant/{tenant}")));
    let check = |flags: &str, succeeds: bool, expected: &str| {
        let mut command = crate::tools(dir.path());
        command.current_dir(dir.path()).args(["compare", &old, &new]).args(flags.split(' '));
        let output = command.output().expect("run varve");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success() == succeeds && text.contains(expected), "{flags}: {text}");
    };
    let past = format!("--end {} --dashboards dashboards", END / 1000);
    check(&past, true, "1 match, 0 differ, 1 have no data");
    check("--dashboards dashboards", false, "0 match, 0 differ, 2 have no data");
    check("--end 2200-01-01 --dashboards dashboards", false, "--end is in the future");
    check(&format!("{past} --var cluster=b --var cluster=a"), false, "is repeated");
    check(
        &format!("{past} --var cluster=x --samples up{{cluster='a'}}"),
        false,
        "variable cluster has data",
    );
    // The query contains this value even without the variable.
    check(
        &format!("{past} --var cluster=up --samples up{{cluster='a'}}"),
        false,
        "cluster has data",
    );
    for tolerance in ["1", "5", "NaN", "-1"] {
        check(&format!("{past} --var cluster=b --tolerance={tolerance}"), false, "less than 1");
    }
    check(&format!("{past} --var clust=z"), false, "no dashboard has the variable");
    check(&format!("{past} --var clutser=b"), false, "no dashboard has the variable");
    check(&format!("{past} --var cluster=b --report report.html"), false, "1 differ");
    let report = std::fs::read_to_string(dir.path().join("report.html")).expect("read the report");
    assert!(report.contains("&lt;Up&gt;") && report.contains("values from 1 to 2"), "{report}");
    check(&format!("--end {} --samples up{{cluster='a'}}", END / 1000), true, "1 match");
    check(&format!("--end {} --samples up", END / 1000), false, "1 of 2 series");
    let misspelled = format!("--end {} --samples up{{cluster='a'}} --samples upp", END / 1000);
    check(&misspelled, false, "--samples upp selects no data");
    // Series that become equal without the ignored label are all compared.
    check(&format!("--end {} --samples up --ignore-label cluster", END / 1000), false, "1 differ");
    // One match does not hide a query that was not compared.
    for (expr, succeeds, expected) in [
        ("up{region='$empty', cluster='a'}", true, "2 match"),
        ("up{", true, "1 are invalid"),
        ("up{region='$broken'}", false, "1 have unresolved"),
        ("rate(up[$undefined])", false, "1 have unresolved"),
        ("label_replace(up{cluster='$undefined'}, 'a', '', '', '')", false, "1 have unresolved"),
        ("label_replace(up{cluster='a'}, 'a', '$c', 'cluster', '(?P<c>.*)')", true, "2 match"),
        ("up + on () up", false, "1 failed on both servers"),
    ] {
        let variables = json!([{"name": "empty", "query": "label_values(region)"}, {"name": "broken", "query": "label_values({, a)"}]);
        let other = json!({"title": "Other", "templating": {"list": variables}, "panels": [{"targets": [{"expr": expr}]}]});
        std::fs::write(dir.path().join("dashboards/other.json"), other.to_string()).expect("write");
        check(&past, succeeds, expected);
    }
    let variables = json!({"list": [
        {"name": "letter", "type": "constant", "query": "z"},
        {"name": "wanted", "type": "textbox", "query": "a"},
        {"name": "filter", "type": "constant", "query": "cluster='$wanted'"},
        {"name": "chained", "query": "label_values(up{cluster='$wanted'}, cluster)"},
        {"name": "any", "query": "label_values(up{cluster='$limit'}, cluster)", "includeAll": true, "allValue": "a"},
        {"name": "limit", "type": "textbox", "query": "a"},
    ]});
    for (expr, wrong, valid) in [
        ("count(up{cluster!='$cluster'})", "cluster=x", "cluster=a"),
        ("count(up{cluster!~'$cluster'})", r"cluster=x\\.y", "cluster=a"),
        ("up{cluster='$cluster'} or count(up)", "cluster=u", "cluster=a"),
        ("up{cluster='a', job!='$letter'}", "cluster=z", "cluster=a"),
        ("up{$filter} or count(up)", "wanted=x", "wanted=a"),
        ("up{cluster='$chained'} or count(up)", "wanted=x", "wanted=a"),
        ("up{cluster=~'$any'}", "limit=x", "limit=a"),
        // These values need no series of their own.
        ("up{cluster='a', job!='$excluded'}", "cluster=x", "excluded=x"),
        ("up:max5m or max_over_time(up{cluster='a'}[$window])", "window=x", "window=5m"),
    ] {
        let panels = json!([{"targets": [{"expr": expr}]}]);
        let other = json!({"title": "Other", "templating": variables, "panels": panels});
        std::fs::write(dir.path().join("dashboards/other.json"), other.to_string()).expect("write");
        check(&format!("{past} --var {wrong}"), false, "has data; check --var");
        check(&format!("{past} --var {valid}"), true, "0 differ");
    }
    // Each of these dashboards shows cluster b, which differs.
    let variables = json!({"list": [
        {"name": "all", "query": "label_values(cluster)", "includeAll": true},
        {"name": "any", "query": "label_values(cluster)", "includeAll": true, "allValue": ".*"},
        {"name": "b", "query": "label_values(cluster)", "regex": "/B/i"},
        {"name": "saved", "type": "custom", "current": {"value": "5m"}},
        {"name": "window", "type": "textbox", "current": {"value": "$__rate_interval"}},
    ]});
    let panel = |expr: &str| json!({"targets": [{"expr": expr}]});
    let typed_panel =
        |kind: &str| json!({"datasource": {"type": kind}, "targets": [{"expr": "up"}]});
    for (panels, expected) in [
        (
            json!([{"repeat": "all", "targets": [{"expr": "up{cluster='$all'}"}]}]),
            "2 match, 1 differ",
        ),
        (
            json!([{"type": "row", "repeat": "any"}, panel("up{cluster='$any'}")]),
            "2 match, 1 differ",
        ),
        (json!([{"repeat": "all", "panels": [panel("up{cluster='$all'}")]}]), "2 match, 1 differ"),
        (json!([panel("sum by (${all:csv}) (up) * $__rate_interval_ms")]), "1 differ"),
        (json!([panel("up{cluster='$b'}")]), "1 differ"),
        (json!([panel("max_over_time(up[$window])")]), "1 differ"),
        (
            json!([{
                "datasource": {"type": "datasource", "uid": "-- Mixed --"},
                "targets": [{"datasource": {"uid": "$datasource"}, "expr": "up"}],
            }]),
            "1 differ",
        ),
        (json!([{"libraryPanel": {"uid": "exported"}}]), "1 differ"),
        (json!([{"libraryPanel": {"uid": "exported"}, "targets": [{"expr": "old"}]}]), "1 differ"),
        (json!([{"libraryPanel": {"uid": "x"}}]), "library panel x is missing"),
        (json!([{"libraryPanel": {"uid": "x"}, "targets": []}]), "library panel x is missing"),
        (json!([typed_panel("grafana-amazonprometheus-datasource")]), "1 differ"),
        (json!([typed_panel("victoriametrics-metrics-datasource")]), "1 differ"),
        (json!([panel("up{cluster=${b:doublequote}} @ ${__to:date:seconds}")]), "1 differ"),
        (json!([panel("up{cluster=${b:singlequote}}")]), "1 differ"),
        (json!([panel("up{cluster=~'${all:lucene}'}")]), "1 have unresolved"),
        (json!([panel("max_over_time(up[$saved])")]), "1 differ"),
    ] {
        let library = json!({"exported": {"model": panel("up")}});
        let other =
            json!({"spec": {"templating": variables, "panels": panels, "__elements": library}});
        std::fs::write(dir.path().join("dashboards/other.json"), other.to_string()).expect("write");
        check(&past, false, expected);
    }
    let text = dashboard.to_string();
    for wrapper in
        [json!([dashboard]), json!({"data": {"a": text}}), json!({"spec": {"json": text}})]
    {
        std::fs::write(dir.path().join("dashboards/other.json"), wrapper.to_string())
            .expect("write");
        check(&past, false, "the file wraps its dashboards");
    }
    let schema_v2 = json!({"spec": {"elements": {"panel-1": {"kind": "Panel"}}}}).to_string();
    std::fs::write(dir.path().join("dashboards/other.json"), schema_v2).expect("write");
    check(&past, false, "schema v2 is not supported");
    varve.kill();
    check(&past, false, "query failed on the old server");
}
