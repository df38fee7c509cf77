//! Tests that the rules API stays complete while rulers restart.

use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, alerts, config, write, write_rules};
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
    let querier = node("querier", "distributor,ingester,querier,store-gateway").started();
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
