//! Tests for responses: outcomes, counts and messages.

use tonic::Status;
use varve_model::ErrorKind;
use varve_runtime::config::ByteSize;

use super::fake::Fault;
use super::*;

const UP: &[(&str, &str)] = &[("__name__", "up"), ("job", "a")];
const DOWN: &[(&str, &str)] = &[("__name__", "down"), ("job", "b")];

fn written(reply: &Reply) -> (&'static str, u64, u64, u64) {
    (reply.outcome, reply.samples, reply.histograms, reply.exemplars)
}

#[tokio::test]
async fn written_samples_reach_the_partition() {
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch::default());
        let request = Request::default()
            .float(UP, NOW, 1.0)
            .exemplar(&[("trace_id", "abc")], NOW)
            .histogram(DOWN, NOW, super::validation::histogram());
        let reply = harness.send(protocol, &request).await;
        assert_eq!((written(&reply), reply.message.as_str()), (("written", 1, 1, 1), ""));
        let stored = harness.fake.stored("team-1", &labels(UP));
        assert_eq!(stored[0].1.floats[&NOW], (1.0, 0));
        assert_eq!(stored[0].1.exemplars.len(), 1);
        let stored = harness.fake.stored("team-1", &labels(DOWN));
        assert_eq!(stored[0].1.histograms[&NOW], super::validation::histogram());
        assert!(harness.fake.stored("team-2", &labels(UP)).is_empty());
        // Resending the same request is idempotent.
        assert_eq!(written(&harness.send(protocol, &request).await), ("written", 1, 1, 1));
    }
}

#[tokio::test]
async fn start_timestamps_and_stale_markers_are_forwarded() {
    let harness = harness(LimitsPatch::default());
    let mut series = Series { labels: labels(UP), ..Series::default() };
    series.floats.push(NOW, 5.0, NOW - 1000);
    series.floats.push(NOW + 1, varve_model::stale_nan(), 0);
    let reply = harness.send(Protocol::V2, &Request(vec![(series, vec![], None)])).await;
    assert_eq!(written(&reply), ("written", 2, 0, 0));
    let stored = &harness.fake.stored("team-1", &labels(UP))[0].1;
    assert_eq!(stored.floats[&NOW], (5.0, NOW - 1000));
    assert!(varve_model::is_stale(stored.floats[&(NOW + 1)].0));
}

#[tokio::test]
async fn refused_samples_are_reported_and_others_are_written() {
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch::default());
        let first = Request::default().float(UP, NOW, 1.0).float(DOWN, NOW, 1.0);
        assert_eq!(written(&harness.send(protocol, &first).await), ("written", 2, 0, 0));
        let old = NOW - 49 * 3_600_000;
        let second =
            Request::default().float(UP, NOW, 2.0).float(DOWN, old, 2.0).float(DOWN, NOW + 15, 3.0);
        let reply = harness.send(protocol, &second).await;
        assert_eq!(written(&reply), ("refused", 1, 0, 0));
        let floor = NOW - 48 * 3_600_000;
        let want = format!(
            "2 items permanently refused (1 out_of_order, 1 duplicate_timestamp), all others were written. Refused: \
             duplicate_timestamp: another value: up{{job=\"a\"}} at {NOW}; out_of_order: sample \
             is older than {floor} (out_of_order_window): down{{job=\"b\"}} at {old}"
        );
        assert_eq!(reply.message, want);
        assert!(harness.fake.stored("team-1", &labels(DOWN))[0].1.floats.contains_key(&(NOW + 15)));
        assert_eq!(harness.metric("varve_distributor_refused_total"), 2.0);
    }
}

#[tokio::test]
async fn all_refusals_are_counted_but_few_are_listed() {
    let harness = harness(LimitsPatch::default());
    let mut request = Request::default();
    for i in 0..1000 {
        request = request.float(&[("job", &i.to_string())], NOW, 1.0);
    }
    let reply = harness.send(Protocol::V2, &request.float(UP, NOW, 1.0)).await;
    assert_eq!(written(&reply), ("refused", 1, 0, 0));
    let want = "1000 items permanently refused (1000 missing_metric_name), all others were written. Refused: \
                missing_metric_name: series has no metric name (label __name__): {job=\"0\"}";
    assert_eq!(reply.message, format!("{want} at {NOW}; ..."));
}

/// Prometheus logs only 1,024 bytes of a response, so long labels must not crowd out the reasons.
#[tokio::test]
async fn refusal_message_fits_in_the_prometheus_log() {
    let limits = LimitsPatch {
        max_label_names_per_series: Some(100),
        max_label_name_length: Some(1000),
        max_label_value_length: Some(1000),
        ..LimitsPatch::default()
    };
    let long = "\u{e9}\n".repeat(5000);
    let name = ("__name__", &long[..900]);
    let many: Vec<String> = (0..100).map(|i| format!("label_{i}")).collect();
    let mut labels = vec![name];
    labels.extend(many.iter().map(|n| (n.as_str(), "x")));
    for protocol in PROTOCOLS {
        let request = Request::default()
            .float(&labels, NOW, 1.0)
            .float(&[name, ("a", &long)], NOW, 1.0)
            .float(&[name, (&long, "a")], NOW, 1.0)
            .float(UP, NOW + 3_600_000, 1.0);
        let message = harness(limits.clone()).send(protocol, &request).await.message;
        assert!(message.len() < 1024 && !message.contains('\n'), "{message}");
        for part in [
            "series has 101 labels, the limit is 100 (max_label_names_per_series): ",
            "value of label \"a\" is 15000 bytes long, the limit is 1000 (max_label_value_length): ",
            "is 15000 bytes long, the limit is 1000 (max_label_name_length): ",
            "1 far_future",
        ] {
            assert!(message.contains(part), "{part}: {message}");
        }
    }
}

/// Any retryable failure makes the response a 5xx. The counts remain exact.
#[tokio::test]
async fn partial_failure_requests_a_retry() {
    for protocol in PROTOCOLS {
        let limits = LimitsPatch { partitions: Some(u32::MAX), ..LimitsPatch::default() };
        let harness = harness_with(8, limits, short_timeout());
        let mut request = Request::default();
        for i in 0..100 {
            request = request.float(&[("__name__", "m"), ("i", &i.to_string())], NOW, 1.0);
        }
        request = request.float(&[("job", "nameless")], NOW, 1.0);
        for _ in 0..2000 {
            harness.fake.fail(3, Fault::Status(Status::unavailable("disk is full")));
        }
        let reply = harness.send(protocol, &request).await;
        assert_eq!(reply.outcome, "unavailable");
        assert_eq!(reply.retry_after, Some(Duration::from_secs(5)));
        assert_eq!(reply.samples, harness.fake.series() as u64);
        assert!((50..100).contains(&reply.samples), "{}", reply.samples);
        let want = "partition 3 is not available: disk is full; 1 item permanently refused";
        assert!(reply.message.starts_with(want), "{}", reply.message);
    }
}

#[tokio::test]
async fn transient_partition_errors_are_retried() {
    let harness = harness(LimitsPatch::default());
    harness.fake.fail(0, Fault::Status(Status::unavailable("away")));
    harness.fake.fail(0, Fault::Status(Status::deadline_exceeded("slow")));
    harness.fake.fail(0, Fault::ResponseLost);
    let reply = harness.send(Protocol::V2, &Request::default().float(UP, NOW, 1.0)).await;
    assert_eq!(written(&reply), ("written", 1, 0, 0));
    assert_eq!(harness.metric("varve_distributor_append_retries_total"), 3.0);
}

#[tokio::test]
async fn hanging_partition_times_out() {
    let harness = harness_with(1, LimitsPatch::default(), short_timeout());
    harness.fake.fail(0, Fault::Hang);
    let reply = harness.send(Protocol::V1, &Request::default().float(UP, NOW, 1.0)).await;
    assert_eq!((reply.outcome, reply.samples), ("unavailable", 0));
}

#[tokio::test]
async fn request_over_the_inflight_limit_is_retryable() {
    let harness = harness_with(
        1,
        LimitsPatch::default(),
        Config { max_inflight_bytes: ByteSize(100), ..config() },
    );
    let admit = || harness.distributor.admit(&TenantId::anonymous());
    let (oversized, ordinary) = (admit(), [admit(), admit()]);
    oversized.memory.charge(1000).unwrap();
    // The oversized request leaves the whole limit to ordinary requests.
    ordinary.iter().for_each(|request| request.memory.charge(40).unwrap());
    for bytes in [30, 1000] {
        let request = admit();
        let failure = request.failure(request.memory.charge(bytes).unwrap_err());
        assert_eq!(failure.error.kind, ErrorKind::Unavailable);
        assert!(failure.error.message.contains("distributor.max_inflight_bytes"), "{failure}");
        assert_eq!(failure.retry_after, Some(Duration::from_secs(5)));
    }
    drop((oversized, ordinary));
    admit().memory.charge(30).unwrap();
    admit().memory.charge(1000).unwrap();
}

#[tokio::test]
async fn non_retryable_partition_error_is_not_retried() {
    let harness = harness(LimitsPatch::default());
    harness.fake.fail(0, Fault::Status(Status::invalid_argument("batch is empty")));
    let reply = harness.send(Protocol::V1, &Request::default().float(UP, NOW, 1.0)).await;
    assert_eq!((reply.outcome, reply.samples), ("internal", 0));
    assert_eq!(harness.metric("varve_distributor_append_retries_total"), 0.0);
}

#[tokio::test]
async fn rate_limit_applies_per_tenant() {
    let limits = LimitsPatch {
        ingestion_rate: Some(10),
        ingestion_burst: Some(20),
        ..LimitsPatch::default()
    };
    let harness = harness_with(1, limits.clone(), short_timeout());
    let request = |n: i64| (0..n).fold(Request::default(), |r, i| r.float(UP, NOW + i, 1.0));
    assert_eq!(harness.send(Protocol::V1, &request(20)).await.outcome, "written");
    let reply = harness.send(Protocol::V1, &request(10)).await;
    assert_eq!((reply.outcome, reply.samples), ("unavailable", 0));
    assert_eq!(reply.retry_after, Some(Duration::from_secs(1)));
    let want = "ingestion rate limit exceeded: the request has 10 samples, the tenant's limit is 10 \
         samples per second with a burst of 20 (ingestion_rate, ingestion_burst)";
    assert_eq!(reply.message, want);
    assert_eq!(harness.send_as("team-2", Protocol::V1, &request(20)).await.outcome, "written");
    harness.clock.advance(Duration::from_secs(1));
    assert_eq!(harness.send(Protocol::V1, &request(10)).await.outcome, "written");

    // A failed request does not consume tokens.
    harness.clock.advance(Duration::from_secs(2));
    harness.fake.fail(0, Fault::Hang);
    assert_eq!(harness.send(Protocol::V1, &request(20)).await.outcome, "unavailable");
    assert_eq!(harness.send(Protocol::V1, &request(20)).await.outcome, "written");

    // With `rate_limit_status_code: 429`, the error tells senders to drop the samples.
    let drops = LimitsPatch {
        rate_limit_status_code: Some(crate::RateLimitStatus::TooManyRequests),
        ..limits
    };
    harness.limits.send(overrides(drops)).unwrap();
    assert_eq!(harness.send(Protocol::V1, &request(20)).await.outcome, "limited");

    // A changed limit applies to the next request.
    harness.limits.send(overrides(LimitsPatch::default())).unwrap();
    assert_eq!(harness.send(Protocol::V1, &request(20)).await.outcome, "written");
}

#[tokio::test]
async fn undecodable_requests_are_rejected() {
    let limits = LimitsPatch { max_decompressed_bytes: Some(ByteSize(4000)), ..Default::default() };
    let harness = harness(limits);
    // Reference one symbol so often that the decoded request exceeds the size limit.
    let mut symbols = prompb::v2::Request {
        symbols: vec![String::new(), "x".repeat(1000)],
        ..Default::default()
    };
    for _ in 0..100 {
        symbols
            .timeseries
            .push(prompb::v2::TimeSeries { labels_refs: vec![1; 8], ..Default::default() });
        symbols.timeseries.last_mut().unwrap().samples.push(Default::default());
    }
    let too_large = "decoded labels and samples of the request exceed the limit of 16000 bytes \
                     (max_decompressed_bytes)";
    let truncated = "malformed write request at byte 2: truncated field";
    for (protocol, message, outcome, expected) in [
        (Protocol::V2, symbols.encode_to_vec(), "too_large", too_large),
        (Protocol::V1, vec![0x0a, 9, 1], "invalid", truncated),
    ] {
        let reply = harness.send_message("team-1", protocol, message).await;
        assert_eq!((reply.outcome, reply.message.as_str()), (outcome, expected));
        assert_eq!(reply.samples, 0);
    }
    assert_eq!(harness.fake.series(), 0);
}

/// No part of a truncated request is written.
#[tokio::test]
async fn malformed_request_is_not_partially_written() {
    let harness = harness(LimitsPatch::default());
    let request = Request::default().float(UP, NOW, 1.0).float(DOWN, NOW, 1.0);
    let mut message = request.message(Protocol::V1);
    message.truncate(message.len() - 3);
    let reply = harness.send_message("team-1", Protocol::V1, message).await;
    assert_eq!(reply.outcome, "invalid");
    assert_eq!(harness.fake.series(), 0);
}

#[tokio::test]
async fn empty_request_succeeds() {
    let harness = harness(LimitsPatch::default());
    for protocol in PROTOCOLS {
        let reply = harness.send(protocol, &Request::default()).await;
        assert_eq!(written(&reply), ("written", 0, 0, 0));
    }
}

/// With one permit, requests that hang must release it so that others can proceed.
#[tokio::test(start_paused = true)]
async fn stalled_request_releases_its_concurrency_permit() {
    let harness = harness_with(1, LimitsPatch::default(), Config { max_concurrent: 1, ..config() });
    let request = Request::default().float(UP, NOW, 1.0);
    let start = tokio::time::Instant::now();
    let send = async |tenant| {
        let reply = harness.send_as(tenant, Protocol::V1, &request).await;
        (reply.outcome, start.elapsed().as_secs())
    };
    (0..2).for_each(|_| harness.fake.fail(0, Fault::Hang));
    let (first, second, third, healthy) =
        tokio::join!(send("stuck"), send("stuck"), send("stuck"), send("calm"));
    assert_eq!([first, second], [("unavailable", 10); 2]);
    assert_eq!([third, healthy], [("written", 4); 2]);
}

#[tokio::test(start_paused = true)]
async fn request_that_times_out_in_the_queue_is_not_decoded() {
    let request_timeout = HumanDuration::from_secs(2);
    let config = Config { max_concurrent: 1, request_timeout, ..config() };
    let harness = harness_with(1, LimitsPatch::default(), config);
    let request = Request::default().float(UP, NOW, 1.0);
    harness.fake.fail(0, Fault::Hang);
    let send = || harness.send(Protocol::V1, &request);
    let (_, second) = tokio::join!(send(), send());
    assert_eq!((second.outcome, second.retry_after), ("unavailable", Some(Duration::from_secs(5))));
    assert!(second.message.contains("(distributor.max_concurrent)"), "{}", second.message);
    assert_eq!(harness.metric("varve_distributor_received_samples_total"), 1.0);
}

#[tokio::test]
async fn refused_exemplars_are_not_counted_as_samples() {
    let trace = [("trace_id", "abc")];
    let request = Request::default()
        .float(UP, NOW, 1.0)
        .exemplar(&trace, NOW + 3_600_000)
        .float(DOWN, NOW, 1.0)
        .exemplar(&trace, NOW)
        .exemplar(&trace, NOW + 1)
        .float(&[("job", "unnamed")], NOW, 1.0)
        .exemplar(&trace, NOW);
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch { max_series: Some(1), ..LimitsPatch::default() });
        let reply = harness.send(protocol, &request).await;
        assert_eq!((written(&reply), reply.refused_exemplars), (("refused", 1, 0, 0), 4));
        let usage = harness.distributor.tenants.usage.snapshot();
        let rejected = usage["team-1"].rejected_samples.iter();
        let mut rejected: Vec<_> = rejected.map(|(reason, n)| (reason.as_str(), *n)).collect();
        rejected.sort_unstable();
        assert_eq!(rejected, [("missing_metric_name", 1), ("series_limit", 1)]);
    }
}
