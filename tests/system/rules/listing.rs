//! Tests that the rules API stays complete while rulers restart.

use varve_runtime::{Clock, SystemClock};
use varve_testkit::SERVING_ROLES;
use varve_tests::alertmanager::Receiver;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::{Varve, status};

use super::setup::{TIMEOUT, alerts, config, groups, write, write_rules};
use crate::BINARY;

#[test]
fn alerts_stay_listed_while_rulers_restart() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    for i in 0..24 {
        let rule = format!("{{alert: A{i}, expr: vector(1)}}");
        write_rules(dir, &i.to_string(), &[("g", &[&rule])]);
    }
    let config = config(dir, &receiver, "", "sender_down_after: 2s");
    let bucket = dir.join("bucket").display().to_string();
    let node = |name, roles| Varve::new(BINARY, name, dir).roles(roles).bucket(&bucket);
    // The querier has no rule files, so it depends on the rulers for the list.
    let querier = node("querier", SERVING_ROLES).started();
    let mut rulers = ["a", "b"].map(|name| node(name, "ruler").config(&config).started());
    write(&querier, &[("__name__", "up"), ("cluster", "eu")], &[(SystemClock.now_ms(), 1.0)]);
    let expected = wait_for("all rules and SenderDown fire", TIMEOUT, || {
        let saved = std::fs::read_dir(dir.join("bucket/__varve/rules-state")).ok()?.flatten();
        let texts = saved.filter_map(|entry| std::fs::read_to_string(entry.path()).ok());
        let all_saved = texts.filter(|text| text.contains("alertname")).count() == 25;
        all_saved.then(|| alerts(&querier, "alertname")).filter(|alerts| alerts.len() == 25)
    });
    let names = |varve: &Varve| alerts(varve, "alertname").into_keys().collect::<Vec<_>>();
    let expected: Vec<String> = expected.into_keys().collect();

    for (i, stop) in [Varve::terminate, Varve::kill].into_iter().enumerate() {
        stop(&mut rulers[i]);
        assert_eq!([names(&querier), names(&rulers[1 - i])], [&expected[..]; 2]);
        wait_for("the other ruler owns all groups", TIMEOUT, || {
            assert_eq!(names(&querier), expected);
            (rulers[1 - i].metric("varve_ruler_groups") == 24.0).then_some(())
        });
        rulers[i].start();
        wait_for("the groups are distributed again", TIMEOUT, || {
            assert_eq!([names(&querier), names(&rulers[i])], [&expected[..]; 2]);
            let counts = rulers.each_ref().map(|ruler| ruler.metric("varve_ruler_groups"));
            (counts[0] + counts[1] == 24.0 && counts[i] > 0.0).then_some(())
        });
    }
}

#[test]
fn rules_api_fails_while_no_ruler_is_running() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    write_rules(dir, "rules", &[("g", &["{alert: A, expr: vector(1)}"])]);
    let bucket = dir.join("bucket").display().to_string();
    let node = |name, roles| Varve::new(BINARY, name, dir).roles(roles).bucket(&bucket);
    let querier = node("querier", SERVING_ROLES).started();
    assert!(groups(&querier).is_empty(), "a cluster that has never had a ruler has no rules");

    let mut ruler = node("ruler", "ruler").config(&config(dir, &receiver, "", "")).started();
    let number = status(&ruler).expect("get the cluster status").node;
    wait_for("the alert is saved", TIMEOUT, || {
        let saved = std::fs::read_dir(dir.join("bucket/__varve/rules-state")).ok()?.flatten();
        let mut texts = saved.filter_map(|entry| std::fs::read_to_string(entry.path()).ok());
        texts.any(|text| text.contains("alertname")).then_some(())
    });
    ruler.kill();
    let error = || {
        let response = http::get(&querier.url("/api/v1/alerts"), &[]);
        assert_eq!(response.status, 503, "{}", response.body);
        response.body
    };
    wait_for("the ruler is considered down", TIMEOUT, || {
        error().contains("no process with the ruler role").then_some(())
    });
    querier.cluster(&["forget", &number.to_string(), "--yes"]).expect("forget the ruler");
    wait_for("the ruler is removed", TIMEOUT, || {
        (status(&querier)?.nodes.len() == 1).then_some(())
    });
    assert!(error().contains("no process with the ruler role"));
}
