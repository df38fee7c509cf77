//! Tests for each refusal reason. A valid series in the same request must always be written.

use varve_model::{Counts, ResetHint, Span};

use super::*;

const GOOD: &[(&str, &str)] = &[("__name__", "good")];

pub(super) fn histogram() -> Histogram {
    Histogram {
        schema: 0,
        zero_threshold: 0.001,
        sum: 12.5,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: vec![],
        custom_bounds: vec![],
        counts: Counts::Int { count: 6, zero: 1, positive: vec![2, 3], negative: vec![] },
    }
}

async fn check(case: &str, limits: LimitsPatch, bad: Request, message: &str) {
    for protocol in PROTOCOLS {
        let harness = harness(limits.clone());
        let request = Request(
            bad.0.iter().cloned().chain(Request::default().float(GOOD, NOW, 1.0).0).collect(),
        );
        let reply = harness.send(protocol, &request).await;
        assert_eq!((reply.outcome, reply.samples), ("refused", 1), "{case}: {}", reply.message);
        assert_eq!(reply.histograms + reply.exemplars, 0, "{case}");
        assert!(reply.message.contains(message), "{case}: {}", reply.message);
        assert_eq!(harness.fake.stored("team-1", &labels(GOOD)).len(), 1, "{case}");
    }
}

fn float(pairs: &[(&str, &str)]) -> Request {
    Request::default().float(pairs, NOW, 1.0)
}

#[tokio::test]
async fn label_limits_are_enforced() {
    let limits = || LimitsPatch {
        max_label_names_per_series: Some(3),
        max_label_name_length: Some(8),
        max_label_value_length: Some(10),
        ..LimitsPatch::default()
    };
    check("no name", limits(), float(&[("a", "b")]), "series has no metric name").await;
    check(
        "many labels",
        limits(),
        float(&[("__name__", "m"), ("a", "1"), ("b", "1"), ("c", "1")]),
        "series has 4 labels, the limit is 3 (max_label_names_per_series)",
    )
    .await;
    check(
        "long name",
        limits(),
        float(&[("__name__", "m"), ("abcdefghi", "1")]),
        "label name \"abcdefghi\" is 9 bytes long, the limit is 8 (max_label_name_length)",
    )
    .await;
    check(
        "long value",
        limits(),
        float(&[("__name__", "m"), ("a", "0123456789x")]),
        "value of label \"a\" is 11 bytes long, the limit is 10 (max_label_value_length)",
    )
    .await;
}

/// Kubernetes objects can have many labels and very long labels.
#[tokio::test]
async fn labels_are_unlimited_by_default() {
    let long = "x".repeat(250_000);
    let names: Vec<String> = (0..100).map(|i| format!("label_{i}")).collect();
    let mut pairs = vec![("__name__", "m")];
    pairs.extend(names.iter().map(|n| (n.as_str(), &long[..10_000])));
    pairs.push((&long[..2000], &long));
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch::default());
        let reply = harness.send(protocol, &float(&pairs)).await;
        assert_eq!((reply.outcome, reply.samples), ("written", 1), "{}", reply.message);
        assert_eq!(harness.fake.stored("team-1", &labels(&pairs)).len(), 1);
    }
}

/// Refusing metadata does not lose any samples, so the response is never a 400.
#[tokio::test]
async fn long_help_texts_are_truncated() {
    let metadata = |help: &str| Metadata { help: help.into(), ..Metadata::default() };
    let limits = LimitsPatch { max_metadata_length: Some(10), ..LimitsPatch::default() };
    for protocol in PROTOCOLS {
        let harness = harness(limits.clone());
        let request = Request::default()
            .float(&[("__name__", "good")], NOW, 1.0)
            .metadata(metadata("12345\u{e9}"))
            .float(&[("__name__", "longer_than_10")], NOW, 1.0)
            .metadata(metadata("help"));
        let reply = harness.send(protocol, &request).await;
        assert_eq!((reply.outcome, reply.samples), ("written", 2), "{}", reply.message);
        assert_eq!(harness.fake.metadata(), [("good".to_owned(), metadata("12345"))]);
        assert_eq!(harness.metric("varve_distributor_refused_total"), 1.0);
    }
}

#[tokio::test]
async fn out_of_bounds_timestamps_are_refused() {
    let limits = || LimitsPatch {
        retention: Some(HumanDuration::from_secs(3600)),
        ..LimitsPatch::default()
    };
    let m = &[("__name__", "m"), ("a", "1")];
    let future = NOW + 600_001;
    check(
        "far future",
        limits(),
        Request::default().float(m, future, 1.0),
        &format!(
            "far_future: sample is 600001 ms in the future, the limit is 600000 ms \
             (creation_grace_period): m{{a=\"1\"}} at {future}"
        ),
    )
    .await;
    check(
        "histogram in the far future",
        limits(),
        Request::default().histogram(m, future, histogram()),
        "far_future",
    )
    .await;
    check(
        "too old",
        limits(),
        Request::default().float(m, NOW - 3_600_000, 1.0),
        "sample is 3600000 ms old, samples are kept for 3600000 ms (retention)",
    )
    .await;
    for ok in [NOW + 600_000, NOW - 3_599_999] {
        let harness = harness(limits());
        let reply = harness.send(Protocol::V2, &Request::default().float(m, ok, 1.0)).await;
        assert_eq!(reply.outcome, "written");
    }
}

#[tokio::test]
async fn invalid_histograms_are_refused() {
    let m = &[("__name__", "m")];
    let with = |change: fn(&mut Histogram)| {
        let mut h = histogram();
        change(&mut h);
        Request::default().histogram(m, NOW, h)
    };
    let none = LimitsPatch::default;
    check("schema", none(), with(|h| h.schema = 99), "histogram schema 99 is not supported").await;
    check(
        "spans",
        none(),
        with(|h| h.positive_spans[0].length = 3),
        "2 positive counts but its spans cover 3 buckets",
    )
    .await;
    check(
        "bucket index",
        none(),
        with(|h| h.positive_spans[0].offset = i32::MAX),
        "positive side: span number 1 ends at bucket index 2147483648: histogram has a span whose bucket index is out of range",
    )
    .await;
    check(
        "first bucket index",
        none(),
        with(|h| h.positive_spans[0].offset = i32::MIN),
        "span number 1 starts at bucket index -2147483648",
    )
    .await;
    check(
        "count",
        none(),
        with(|h| {
            h.counts = Counts::Int { count: 9, zero: 1, positive: vec![2, 3], negative: vec![] };
        }),
        "count 9 does not match the 6 observations",
    )
    .await;
    let few = LimitsPatch { max_native_histogram_buckets: Some(1), ..LimitsPatch::default() };
    check(
        "buckets",
        few,
        with(|_| {}),
        "histogram has 2 buckets, the limit is 1 (max_native_histogram_buckets)",
    )
    .await;
    // Send a delta that makes a bucket count negative, which Varve's histogram type cannot
    // represent.
    let harness = harness(none());
    let mut bad = prompb::histogram_v1(&histogram(), NOW);
    bad.positive_deltas = vec![1, -5];
    let label = prompb::v1::Label { name: "__name__".into(), value: "m".into() };
    let series = prompb::v1::TimeSeries {
        labels: vec![label],
        histograms: vec![bad, prompb::histogram_v1(&histogram(), NOW + 1)],
        ..Default::default()
    };
    let request = prompb::v1::WriteRequest { timeseries: vec![series], metadata: vec![] };
    let reply = harness.send_message("team-1", Protocol::V1, request.encode_to_vec()).await;
    assert_eq!((reply.outcome, reply.histograms), ("refused", 1));
    assert!(reply.message.contains("positive bucket 1 has negative count -4"));
}

/// Like Prometheus, Varve accepts schemas up to 52 and reduces their resolution.
#[tokio::test]
async fn high_resolution_histograms_are_reduced() {
    let fine = |schema, length| Histogram {
        schema,
        positive_spans: vec![Span { offset: 0, length }],
        ..histogram()
    };
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch::default());
        let request = Request::default().histogram(GOOD, NOW, fine(9, 2)).histogram(
            GOOD,
            NOW + 1,
            fine(52, 1),
        );
        let reply = harness.send(protocol, &request).await;
        assert_eq!((reply.outcome, reply.histograms), ("refused", 1), "{}", reply.message);
        assert!(reply.message.contains("2 positive counts but its spans cover 1 buckets"));
        let stored = harness.fake.stored("team-1", &labels(GOOD));
        assert_eq!(stored[0].1.histograms[&NOW], fine(8, 2));
    }
}

#[tokio::test]
async fn exemplars_with_long_labels_are_refused() {
    let long = "x".repeat(121);
    let harness = harness(LimitsPatch::default());
    let request = Request::default()
        .float(GOOD, NOW, 1.0)
        .exemplar(&[("trace_id", &long)], NOW)
        .exemplar(&[("trace_id", &long[..120])], NOW);
    for protocol in PROTOCOLS {
        let reply = harness.send(protocol, &request).await;
        assert_eq!((reply.outcome, reply.samples, reply.exemplars), ("written", 1, 1));
        assert_eq!(reply.refused_exemplars, 1);
        assert!(reply.message.contains("129 characters in total, the limit is 128"));
    }
    assert_eq!(harness.metric("varve_distributor_refused_total"), 2.0);
    // If both a sample and an exemplar are refused, the request's outcome is still "refused".
    let request = request.float(&[("job", "nameless")], NOW, 1.0);
    assert_eq!(harness.send(Protocol::V1, &request).await.outcome, "refused");
}

/// Only a faulty or malicious sender produces these labels.
#[tokio::test]
async fn malformed_labels_refuse_only_their_series() {
    let label = |n: &str, v: &str| prompb::v1::Label { name: n.into(), value: v.into() };
    let sample = || prompb::v1::Sample { value: 1.0, timestamp: NOW };
    let series = |labels: Vec<prompb::v1::Label>| prompb::v1::TimeSeries {
        labels,
        samples: vec![sample()],
        ..Default::default()
    };
    let timeseries = vec![
        series(vec![label("__name__", "m"), label("a", "1"), label("a", "2")]),
        series(vec![label("__name__", "m"), label("", "1")]),
        series(vec![label("__name__", "")]),
        // Unsorted labels and empty values are valid.
        series(vec![label("z", "1"), label("__name__", "good"), label("e", "")]),
    ];
    let request = prompb::v1::WriteRequest { timeseries, metadata: vec![] };
    let harness = harness(LimitsPatch::default());
    let reply = harness.send_message("team-1", Protocol::V1, request.encode_to_vec()).await;
    assert_eq!((reply.outcome, reply.samples), ("refused", 1));
    for part in ["1 duplicate_label", "1 invalid_labels", "1 missing_metric_name"] {
        assert!(reply.message.contains(part), "{part}: {}", reply.message);
    }
    let good = labels(&[("__name__", "good"), ("z", "1")]);
    assert_eq!(harness.fake.stored("team-1", &good).len(), 1);

    // Dangling symbol references and invalid UTF-8.
    let refs = |r: &[u32]| prompb::v2::TimeSeries {
        labels_refs: r.to_vec(),
        samples: vec![prompb::v2::Sample { value: Some(1.0), timestamp: NOW, start_timestamp: 0 }],
        ..Default::default()
    };
    for (bad, expected) in [
        (refs(&[1, 9]), "refers to symbol 9"),
        (refs(&[1]), "1 label references, an odd number"),
        (refs(&[1, 3]), "not valid UTF-8"),
    ] {
        let request = prompb::v2::Request {
            symbols: ["", "__name__", "good2", "@@"].map(str::to_owned).to_vec(),
            timeseries: vec![bad, refs(&[1, 2])],
        };
        let mut message = request.encode_to_vec();
        let at = message.windows(2).position(|w| w == b"@@").unwrap();
        message[at] = 0xff;
        let reply = harness.send_message("team-1", Protocol::V2, message).await;
        assert_eq!((reply.outcome, reply.samples), ("refused", 1));
        assert!(reply.message.starts_with("1 item permanently refused (1 invalid_labels)"));
        assert!(reply.message.contains(expected), "{expected}: {}", reply.message);
    }
    assert_eq!(harness.fake.stored("team-1", &labels(&[("__name__", "good2")])).len(), 1);
}

#[tokio::test]
async fn relabeling_modifies_and_drops_series() {
    let rules = "- {source_labels: [__name__], regex: noise.*, action: drop}\n- {target_label: region, replacement: eu}";
    let rules = varve_runtime::config::parse(rules).unwrap();
    let harness = harness(LimitsPatch { write_relabel_configs: Some(rules), ..Default::default() });
    let noise: &[(&str, &str)] = &[("__name__", "noise_total"), ("cluster", "c")];
    for time in [NOW, NOW + 1] {
        let request =
            Request::default().float(&[("__name__", "up")], time, 1.0).float(noise, time, 1.0);
        let reply = harness.send(Protocol::V2, &request).await;
        // Dropped samples count as written. A lower count would make the sender report lost
        // samples.
        assert_eq!((reply.outcome, reply.samples), ("written", 2));
    }
    assert_eq!(harness.metric("varve_distributor_relabel_dropped_samples_total"), 2.0);
    let up = labels(&[("__name__", "up"), ("region", "eu")]);
    assert_eq!((harness.fake.series(), harness.fake.stored("team-1", &up).len()), (1, 1));
}
