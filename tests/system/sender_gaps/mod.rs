//! Tests the reports and the repair of gaps, and the detection of HA pairs that disagree in labels.

mod real_senders;
mod replicas;

use std::time::Duration;

use serde_json::{Value, json};
use varve_model::TimeRange;
use varve_model::date::parse_rfc3339_or_date;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{Varve, status};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(90);
/// Settings with a check every two seconds.
const FAST_CHECKS: &str = "ruler: {sender_down_after: 20s}\n";

/// Returns the gaps of a cluster in a response of the senders API.
fn gaps_in(response: &Value, cluster: &str) -> Vec<TimeRange> {
    let mut senders = response["data"].as_array().into_iter().flatten();
    let gaps =
        senders.find(|sender| sender["cluster"] == cluster).and_then(|at| at["gaps"].as_array());
    let time = |text: &Value| text.as_str().and_then(parse_rfc3339_or_date).expect("a time");
    gaps.into_iter()
        .flatten()
        .map(|gap| TimeRange::new(time(&gap["start"]), time(&gap["end"])))
        .collect()
}

/// Returns the lines of the cluster status that have `text`, each with whether it is a notice.
fn problems(varve: &Varve, text: &str) -> Vec<bool> {
    let problems = status(varve).map(|status| status.problems).unwrap_or_default();
    problems
        .iter()
        .filter(|problem| problem.summary.contains(text))
        .map(|problem| problem.is_notice)
        .collect()
}

#[test]
fn gap_of_one_queue_is_reported_until_it_is_repaired_or_dismissed() {
    let dir = tempfile::tempdir().expect("create a directory");
    let relabeling = "[{regex: prometheus, action: labeldrop}]";
    let config = format!(
        "{FAST_CHECKS}server: {{admin_api: true}}\nlimits: {{inline: {{defaults: {{write_relabel_configs: {relabeling}}}}}}}\n"
    );
    let bucket = dir.path().join("bucket").display().to_string();
    let node = |name, roles| {
        Varve::new(BINARY, name, dir.path()).bucket(&bucket).roles(roles).config(&config)
    };
    let mut varve = node("varve", "ingester,querier,store-gateway,ruler,compactor").started();
    let distributor = node("distributor", "distributor").started();
    let end_ms = SystemClock.now_ms();
    let time = |scrape: i64| end_ms - (100 - scrape) * 5_000;
    let write = |route: &str, (name, cluster), scrapes: &mut dyn Iterator<Item = i64>| {
        let samples: Vec<_> = scrapes.map(|scrape| (time(scrape), 1.0)).collect();
        let labels = [("__name__", name), ("cluster", cluster), ("prometheus", "k8s")];
        let response =
            send(&distributor.url(route), "anonymous", body(vec![series(&labels, &samples)]));
        assert_eq!(response.status, 204, "{}", response.body);
    };
    let without =
        |lost: std::ops::Range<i64>| (0..=100).filter(move |scrape| !lost.contains(scrape));
    for (id, lost) in [
        (("up", "queue"), 0..0),
        (("scrape_series_added", "queue"), 40..50),
        (("secret", "queue"), 40..50),
        (("up", "restarted"), 60..62),
        (("up", "one-scrape"), 60..61),
        (("other", "no-up"), 60..70),
    ] {
        write("/api/v1/write", id, &mut without(lost));
    }

    let senders = |varve: &Varve| http::get(&varve.url("/api/v1/senders"), &[]).json();
    let wait_for_gaps = |varve: &Varve, cluster: &str, expected: &[(i64, i64)]| {
        let expected: Vec<_> =
            expected.iter().map(|(a, b)| TimeRange::new(time(*a), time(*b))).collect();
        wait_for(cluster, TIMEOUT, || {
            (gaps_in(&senders(varve), cluster) == expected).then_some(())
        });
    };
    let wait_until_repairable = |cluster: &str, expected: Value| {
        let sender = [("cluster", cluster), ("prometheus", "k8s")];
        let gaps = || http::get(&distributor.url("/api/v1/write/gaps"), &sender).json();
        wait_for(cluster, TIMEOUT, || (gaps()["data"]["gaps"] == expected).then_some(()));
    };
    wait_for_gaps(&varve, "queue", &[(39, 50)]);
    wait_for_gaps(&varve, "restarted", &[(59, 62)]);
    wait_for_gaps(&varve, "no-up", &[(59, 70)]);
    wait_until_repairable("one-scrape", json!([[time(59), time(61)]]));
    assert_eq!(gaps_in(&senders(&varve), "one-scrape"), []);
    assert_eq!(
        [problems(&varve, r#""queue" have a gap"#), problems(&varve, r#""restarted" have a gap"#)],
        [[false], [true]]
    );
    let metric = r#"varve_sender_gap_seconds{sender_cluster="queue",sender_prometheus="k8s",tenant="anonymous"} 55"#;
    assert!(http::get(&varve.url("/metrics"), &[]).body.contains(metric));

    let dismiss = || {
        let sender = [("cluster", "restarted"), ("prometheus", "k8s")];
        http::post(&varve.url("/api/v1/admin/senders/dismiss_gaps"), &sender).status
    };
    assert_eq!([dismiss(), dismiss()], [200, 404]);
    let delete =
        http::post(&varve.url("/api/v1/admin/tsdb/delete_series"), &[("match[]", "secret")]);
    assert_eq!(delete.status, 204, "{}", delete.body);
    varve.terminate();
    varve.start();
    wait_until_repairable("queue", json!([[time(39), time(50)]]));

    let progress = || {
        let (senders, is_queue) = (senders(&varve), |sender: &&Value| sender["cluster"] == "queue");
        senders["data"].as_array()?.iter().find(is_queue).map(|at| at["lastWrite"].clone())
    };
    let before = progress();
    for name in ["scrape_series_added", "secret"] {
        write("/api/v1/write/repair", (name, "queue"), &mut (30..60));
    }
    wait_for_gaps(&varve, "queue", &[]);
    assert_eq!((progress(), gaps_in(&senders(&varve), "restarted")), (before, Vec::new()));
    let secret = http::get(&varve.url("/api/v1/query"), &[("query", "secret[1h]")]).json();
    assert_eq!(secret["data"]["result"], json!([]));
}

#[test]
fn searched_period_that_a_restore_has_lost_is_a_gap() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [bucket, backup] = ["bucket", "backup"].map(|name| dir.path().join(name));
    let node = |name| {
        Varve::new(BINARY, name, dir.path()).bucket(&bucket.to_string_lossy()).config(FAST_CHECKS)
    };
    let run = |command: &str, flags: &[&str]| {
        let mut varve = std::process::Command::new(BINARY);
        varve.current_dir(dir.path()).arg(command).arg(&backup).args(flags);
        let output = varve.arg("--bucket-url").arg(&bucket).output().expect("run varve");
        assert!(output.status.success(), "{output:?}");
    };
    // Writes ten scrapes that end at `end_ms`, and returns their period.
    let write = |varve: &Varve, end_ms: i64| {
        let samples: Vec<_> = (0..10).rev().map(|scrape| (end_ms - scrape * 1_000, 1.0)).collect();
        let labels = [("__name__", "up"), ("cluster", "eu"), ("prometheus", "k8s")];
        let response = send(&varve.write_url(), "anonymous", body(vec![series(&labels, &samples)]));
        assert_eq!(response.status, 204, "{}", response.body);
        TimeRange::new(samples[0].0, end_ms)
    };
    let mut first = node("first").started();
    let before = write(&first, SystemClock.now_ms() - 3_600_000);
    first.terminate();
    run("backup", &[]);
    std::fs::remove_dir_all(&bucket).expect("lose the bucket");

    let mut varve = node("second").started();
    let after = write(&varve, SystemClock.now_ms());
    wait_for("the search has passed the lost hour", TIMEOUT, || {
        let sender = [("cluster", "eu"), ("prometheus", "k8s")];
        let gaps = http::get(&varve.url("/api/v1/write/gaps"), &sender).json();
        (gaps["data"]["checkedMs"].as_i64()? > after.start).then_some(())
    });
    varve.terminate();
    run("restore", &["--yes"]);
    varve.start();
    varve.cluster(&["acknowledge-loss", "0"]).expect("acknowledge the loss");
    wait_for("the lost hour is a gap", TIMEOUT, || {
        write(&varve, SystemClock.now_ms());
        let gaps = gaps_in(&http::get(&varve.url("/api/v1/senders"), &[]).json(), "eu");
        gaps.iter().any(|gap| gap.start == before.end && gap.end >= after.start).then_some(())
    });
}
