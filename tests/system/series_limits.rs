//! Tests that series limits refuse the series that cause the growth, and no others.

use std::ops::Range;

use serde_json::json;
use varve_model::stale_nan;
use varve_runtime::{Clock, SystemClock};
use varve_tests::guide::yaml_example;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::cluster::Cluster;
use crate::tenants::TIMEOUT;

const MINUTE: i64 = 60_000;
/// Settings that each allow 100 series of one metric and cluster.
const LIMITS: [&str; 3] = [
    "max_series: 100",
    "max_series_per_metric: 100",
    "series_groups: [{by: [cluster], max_series: 100}]",
];

fn config(limit: &str) -> String {
    format!("server: {{admin_api: true}}\nlimits: {{inline: {{defaults: {{{limit}}}}}}}\n")
}

/// Writes one sample to the series of `pods`, which have `labels` in common.
fn write_with(
    varve: &Varve,
    labels: &[(&str, &str)],
    pods: Range<u32>,
    sample: (i64, f64),
) -> Response {
    let one = |pod: u32| series(&[labels, &[("pod", &pod.to_string())]].concat(), &[sample]);
    wait_for("the partition is available", TIMEOUT, || {
        let response = send(&varve.write_url(), "anonymous", body(pods.clone().map(one).collect()));
        (response.status != 503).then_some(response)
    })
}

/// Writes as a server of an HA pair, and returns the number of refused series.
fn refused(varve: &Varve, replica: &str, pods: Range<u32>, sample: (i64, f64)) -> u32 {
    let labels = [("__name__", "m"), ("cluster", "eu-1"), ("prometheus_replica", replica)];
    let response = write_with(varve, &labels, pods, sample);
    if response.status == 204 {
        return 0;
    }
    assert!(response.body.contains("series_limit"), "{}", response.body);
    let count = response.body.split_whitespace().find_map(|word| word.parse().ok());
    count.expect("the response has the number of refused samples")
}

#[test]
fn replaced_pods_stop_counting_across_restarts() {
    for limit in LIMITS {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config(limit)).started();
        let now = SystemClock.now_ms();
        for (generation, first) in (0..4).zip((0..).step_by(100)) {
            let time = now + generation * MINUTE;
            for replica in ["a", "b"] {
                assert_eq!(refused(&varve, replica, first..first + 100, (time, 1.0)), 0, "{limit}");
            }
            assert_eq!(refused(&varve, "a", 900..910, (time, 1.0)), 10, "{limit}");
            if generation < 3 {
                for replica in ["a", "b"] {
                    let stale = (time + 30_000, stale_nan());
                    assert_eq!(refused(&varve, replica, first..first + 100, stale), 0, "{limit}");
                }
            }
        }
        // The last generation stops without stale markers.
        varve.terminate();
        varve.set_clock_offset(25 * 60);
        varve.start();
        let sample = (now + 25 * MINUTE, 1.0);
        assert_eq!(refused(&varve, "a", 1000..1110, sample), 10, "{limit}");
        assert_eq!(refused(&varve, "a", 0..400, sample), 300, "{limit}");
    }
}

#[test]
fn new_leader_counts_only_active_series() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), &config(LIMITS[2]));
    cluster.all = cluster.all.drain(..).map(Varve::with_failpoint_file).collect();
    let mut cluster = cluster.started();
    let now = SystemClock.now_ms();
    assert_eq!(refused(&cluster.all[0], "a", 0..110, (now, 1.0)), 10);
    let offset = format!("clock.offset=return({})", 21 * MINUTE);
    cluster.all.iter().for_each(|varve| varve.set_failpoints(&offset));
    let later = now + 21 * MINUTE;
    for varve in &cluster.all {
        wait_for("the clock has jumped", TIMEOUT, || {
            let response = http::get(&varve.url("/api/v1/query"), &[("query", "time()")]);
            (response.json()["data"]["result"][0].as_f64()? * 1e3 >= later as f64).then_some(())
        });
    }
    wait_for("the stopped series are inactive", TIMEOUT, || {
        let labels = [("__name__", "m"), ("cluster", "eu-1"), ("prometheus_replica", "a")];
        (write_with(&cluster.all[0], &labels, 200..300, (later, 1.0)).status == 204).then_some(())
    });
    // The partition changes its leader at least once.
    for stopped in 0..3 {
        cluster.all[stopped].kill();
        let (writer, first) = (&cluster.all[(stopped + 1) % 3], 200 + 10 * stopped as u32);
        let time = later + 30_000 * (stopped as i64 + 1);
        wait_for("ten places are free", TIMEOUT, || {
            assert_eq!(refused(writer, "a", first..first + 10, (time, stale_nan())), 0);
            (refused(writer, "a", first + 100..first + 130, (time, 1.0)) == 20).then_some(())
        });
        cluster.all[stopped].start();
    }
}

#[test]
fn deletion_keeps_the_places_of_other_series() {
    for limit in LIMITS {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config(limit)).started();
        let delete = |varve: &Varve, selector: &str| {
            let url = varve.url("/api/v1/admin/tsdb/delete_series");
            assert_eq!(http::post(&url, &[("match[]", selector)]).status, 204);
        };
        let scrape = |varve: &Varve, pods| refused(varve, "", pods, (SystemClock.now_ms(), 1.0));
        assert_eq!((scrape(&varve, 0..40), scrape(&varve, 1000..1200)), (0, 140), "{limit}");
        delete(&varve, "m{pod=~'....'}");
        assert_eq!((scrape(&varve, 2000..2200), scrape(&varve, 0..40)), (140, 0), "{limit}");
        delete(&varve, "m{pod=~'....'}");
        varve.kill();
        varve.start();
        scrape(&varve, 3000..3200);
        assert_eq!(scrape(&varve, 0..40), 0, "{limit}");
    }
}

#[test]
fn limit_per_cluster_from_the_guide_is_enforced_and_reported() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yaml");
    let mut limits = yaml_example("docs/send-data/prometheus.md", "series_groups");
    std::fs::write(&file, limits.to_string()).expect("write the limits");
    let config = format!("limits: {{file: '{}'}}", file.display());
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let write = |name: &str, cluster: &str, pods| {
        let labels = [("__name__", name), ("cluster", cluster)];
        write_with(&varve, &labels, pods, (SystemClock.now_ms(), 1.0))
    };
    let active = |group: &str| {
        let labels = format!("by=\"cluster\",group={group:?},tenant=\"anonymous\"");
        varve.metric(&format!("varve_tenant_group_active_series{{{labels}}}"))
    };
    assert_eq!(write("m", "eu-2", 0..40).status, 204);
    assert_eq!(active("{cluster=\"eu-2\"}"), 40.0);

    // Scale the limits of the example down.
    for (pointer, limit) in [("max_series", 50), ("overrides/0/max_series", 80)] {
        let documented = limits.pointer_mut(&format!("/defaults/series_groups/0/{pointer}"));
        *documented.expect("the example has this limit") = json!(limit);
    }
    std::fs::write(&file, limits.to_string()).expect("write the limits");
    let mut probes = (0..).step_by(60);
    wait_for("the limits are reloaded", TIMEOUT, || {
        let first = probes.next()?;
        (write("m", "probe", first..first + 60).status == 400).then_some(())
    });
    let text =
        "group {cluster=\"eu-2\"} has reached its limit of 50 series (series_groups[].max_series)";
    let response = write("m", "eu-2", 0..70);
    assert!(response.body.contains("(20 group_series_limit)"), "{}", response.body);
    assert!(response.body.contains(text), "{}", response.body);
    assert_eq!(write("up", "eu-2", 0..5).status, 204);
    assert_eq!(write("m", "eu-1", 0..80).status, 204);
    assert!(write("m", "eu-1", 80..81).body.contains("series_groups[].overrides[].max_series"));

    let labels = r#"group="{cluster=\"eu-2\"}",reason="group_series_limit",tenant="anonymous""#;
    assert_eq!(
        varve.metric(&format!("varve_distributor_series_limit_refused_total{{{labels}}}")),
        20.0
    );
    wait_for("the status reports the groups", TIMEOUT, || {
        varve.cluster(&["status"]).ok().filter(|output| output.contains("{cluster=\"eu-2\"}"))
    });
    wait_for("the sender has the refusal", TIMEOUT, || {
        let senders = http::get(&varve.url("/api/v1/senders"), &[]).json();
        let sender = senders["data"].as_array()?.iter().find(|s| s["cluster"] == "eu-2")?;
        sender["lastRefusal"].as_str()?.contains(text).then_some(())
    });

    // Many groups export a bounded number of series, which add up to the tenant.
    for cluster in 0..150 {
        write("m", &format!("c{cluster}"), 0..if cluster < 20 { 51 } else { 1 });
    }
    let metrics = http::get(&varve.url("/metrics"), &[]).body;
    let values = |name: &str| -> Vec<f64> {
        let lines = metrics.lines().filter(|line| line.starts_with(name));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect()
    };
    let groups = values("varve_tenant_group_active_series");
    assert_eq!(groups.len(), 101);
    assert_eq!(vec![groups.iter().sum::<f64>()], values("varve_tenant_active_series"));
    assert_eq!(values("varve_distributor_series_limit_refused_total").len(), 6);
}

#[test]
fn series_that_relabeling_drops_free_their_places() {
    let dir = tempfile::tempdir().expect("create a directory");
    let file = dir.path().join("limits.yml");
    let set_rules = |rules: &str| {
        let tenant = format!("{{max_series: 100, write_relabel_configs: [{rules}]}}");
        std::fs::write(&file, format!("tenants: {{anonymous: {tenant}}}"))
            .expect("write the limits");
    };
    set_rules("");
    let config = format!("limits: {{file: '{}'}}\n", file.display());
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let sample = (SystemClock.now_ms() - 90_000, 1.0);
    assert_eq!(write_with(&varve, &[("__name__", "spike")], 0..80, sample).status, 204);
    assert_eq!(refused(&varve, "a", 0..20, sample), 0);
    assert_eq!(refused(&varve, "a", 20..21, sample), 1);

    set_rules("{source_labels: [__name__], regex: spike, action: drop}");
    wait_for("a place is free", TIMEOUT, || {
        (refused(&varve, "a", 20..21, sample) == 0).then_some(())
    });
    // The other idle series keep their places.
    assert_eq!(refused(&varve, "a", 21..110, sample), 10);

    // The stored labels do not show which series these rules drop.
    set_rules("{source_labels: [site], regex: eu, action: drop}, {regex: site, action: labeldrop}");
    wait_for("places are free", TIMEOUT, || {
        (refused(&varve, "a", 110..120, sample) == 0).then_some(())
    });
}

#[test]
fn old_samples_of_ended_series_take_no_places() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "limits: {inline: {defaults: {max_series: 100}}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let now = SystemClock.now_ms();
    for sample in
        [(now - 90_000, 1.0), (now - 30_000, varve_model::stale_nan()), (now - 60_000, 1.0)]
    {
        assert_eq!(write_with(&varve, &[("__name__", "ended")], 0..80, sample).status, 204);
    }
    assert_eq!(refused(&varve, "a", 0..100, (now, 1.0)), 0);
}
