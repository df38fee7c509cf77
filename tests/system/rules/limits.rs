//! Tests the rules of a tenant whose senders have reached its limits.

use std::path::Path;

use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, config, groups, notified, value, write, write_rules};
use crate::BINARY;

fn start(dir: &Path, receiver: &Receiver, limits: &str) -> Varve {
    let limits = format!("limits: {{inline: {{defaults: {{{limits}}}}}}}\n");
    Varve::new(BINARY, "varve", dir).config(&(config(dir, receiver, "", "") + &limits)).started()
}

/// Sends `count` series of the metric `load`, and returns the status of the response.
fn send_load(varve: &Varve, count: usize) -> u16 {
    let samples = [(SystemClock.now_ms(), 1.0)];
    let one = |id: usize| series(&[("__name__", "load"), ("id", &id.to_string())], &samples);
    send(&varve.write_url(), "anonymous", body((0..count).map(one).collect())).status
}

#[test]
fn rule_results_have_a_series_reserve_and_report_when_it_is_exhausted() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let recording = [
        "{record: small, expr: stage > 0}",
        "{record: large, expr: load and on () stage > 1}",
        "{alert: SameGroup, expr: large < 0}",
    ];
    let alerting = ["{alert: Small, expr: small}", "{alert: OtherGroup, expr: large < 0}"];
    write_rules(dir, "one", &[("recording", &recording), ("alerting", &alerting)]);
    let varve = start(dir, &receiver, "max_series: 1000");
    let set_stage =
        |stage: f64| write(&varve, &[("__name__", "stage")], &[(SystemClock.now_ms(), stage)]);
    set_stage(0.0);
    wait_for("the limit refuses series", TIMEOUT, || {
        (send_load(&varve, 2_000) == 400).then_some(())
    });

    set_stage(1.0);
    wait_for("the alert on a new recorded series fires", TIMEOUT, || {
        (notified(&receiver, "firing", "alertname") == ["Small"]).then_some(())
    });

    set_stage(2.0);
    wait_for("the alerts on the refused series report an error", TIMEOUT, || {
        let groups = groups(&varve);
        let rules = groups.iter().filter_map(|group| group["rules"].as_array()).flatten();
        let failed = rules.filter(|rule| {
            let error = rule["lastError"].as_str().unwrap_or_default();
            rule["health"] == "err" && error.contains("the input large is incomplete")
        });
        (failed.count() == 2).then_some(())
    });
}

#[test]
fn senders_cannot_use_up_the_ingestion_rate_of_rules() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    write_rules(dir, "one", &[("g", &["{record: copy, expr: load and on () count(load) == 300}"])]);
    // A shared budget would need five minutes to recover.
    let varve = start(dir, &receiver, "ingestion_rate: 1, ingestion_burst: 300");
    assert_eq!([send_load(&varve, 300), send_load(&varve, 300)], [204, 503]);
    wait_for("the results are stored", TIMEOUT, || {
        (value(&varve, "count(copy)") == Some(300.0)).then_some(())
    });
}
