//! HA pairs whose replicas differ.

use varve_wire::prompb::v1;

use super::*;

/// How a replica writes the series of a target.
#[derive(Clone, Copy)]
struct Replica {
    interval_ms: i64,
    /// The spelling of the bucket bound 1, or `None` if the replica sends a native histogram.
    bound: Option<&'static str>,
    /// The value of an external label.
    zone: &'static str,
    /// The remainder of the numbers of the replica's targets, if it is a shard.
    shard: Option<usize>,
}

const USUAL: Replica = Replica { interval_ms: 15_000, bound: Some("1.0"), zone: "", shard: None };

#[test]
fn replicas_that_disagree_in_a_label_are_reported_and_other_differences_are_not() {
    let dir = tempfile::tempdir().expect("create a directory");
    let relabeling = "{write_relabel_configs: [{regex: prometheus, action: labeldrop}]}";
    let config = format!("{FAST_CHECKS}limits: {{inline: {{defaults: {relabeling}}}}}");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let cases = [
        ("equal", [USUAL; 2]),
        ("interval", [USUAL, Replica { interval_ms: 30_000, ..USUAL }]),
        ("native", [USUAL, Replica { bound: None, ..USUAL }]),
        ("shards", [0, 1].map(|shard| Replica { shard: Some(shard), ..USUAL })),
        ("spelling", [USUAL, Replica { bound: Some("1"), ..USUAL }]),
        ("zone", [USUAL, Replica { zone: "b", ..USUAL }]),
    ];
    let end_ms = SystemClock.now_ms();
    let write = |cluster: &str, name: &str, replica: Replica, phase_ms: i64| {
        let times = (end_ms - 240_000 - phase_ms..end_ms).step_by(replica.interval_ms as usize);
        let (samples, mut all) = (times.map(|time| (time, 1.0)).collect::<Vec<_>>(), Vec::new());
        for target in (0..10).filter(|target| replica.shard.is_none_or(|shard| target % 2 == shard))
        {
            let instance = target.to_string();
            let mut add = |own: &[(&str, &str)]| {
                let common = [
                    ("cluster", cluster),
                    ("instance", instance.as_str()),
                    ("job", "app"),
                    ("prometheus", "k8s"),
                    ("prometheus_replica", name),
                    ("zone", replica.zone),
                ];
                let mut labels: Vec<_> = common
                    .iter()
                    .chain(own)
                    .copied()
                    .filter(|(_, value)| !value.is_empty())
                    .collect();
                labels.sort_unstable();
                all.push(series(&labels, &samples));
            };
            // Probes with two modules, and an exporter with its own spelling, are no disagreement.
            for module in ["http", "icmp"] {
                add(&[("__name__", "up"), ("module", module)]);
            }
            add(&[("__name__", "other_bucket"), ("le", "1")]);
            match replica.bound {
                Some(bound) => add(&[("__name__", "latency_bucket"), ("le", bound)]),
                None => {
                    add(&[("__name__", "latency")]);
                    let native = all.last_mut().expect("a series");
                    let empty = |sample: v1::Sample| v1::Histogram {
                        timestamp: sample.timestamp,
                        count: Some(v1::histogram::Count::CountInt(0)),
                        ..v1::Histogram::default()
                    };
                    native.histograms = native.samples.drain(..).map(empty).collect();
                }
            }
        }
        assert_eq!(send(&varve.write_url(), "anonymous", body(all)).status, 204);
    };
    let alerts = wait_for("two alerts fire", TIMEOUT, || {
        for (cluster, [first, second]) in cases {
            write(cluster, "a", first, 0);
            write(cluster, "b", second, 4_000);
        }
        std::thread::sleep(Duration::from_secs(5));
        let rules =
            http::get(&varve.url("/api/v1/rules"), &[("rule_name[]", "SenderReplicaMismatch")]);
        let alerts = rules.json().pointer("/data/groups/0/rules/0/alerts")?.as_array()?.clone();
        (alerts.len() >= 2).then_some(alerts)
    });
    let reported: Vec<_> = alerts.iter().map(|alert| alert["labels"]["cluster"].clone()).collect();
    assert_eq!(reported, ["spelling", "zone"]);
    for label in [r#"label le ("1" and "1.0")"#, r#"zone ("" and "b")"#] {
        assert_eq!(problems(&varve, label), [false], "{alerts:?}");
    }
    // The second replica has 17 scrapes, and each scrape is stored once.
    let query = r#"max(count_over_time(up{cluster=~"equal|interval|native"}[10m]))"#;
    let count = http::get(&varve.url("/api/v1/query"), &[("query", query)]).json();
    assert_eq!(count["data"]["result"][0]["value"][1], "17", "{count}");
}
