//! Tests for the forwarded batches: references for known series, and labels only when needed.

use varve_model::MetricType;
use varve_wire::batch::{SeriesId, WriteBatch};

use super::fake::Fault;
use super::*;

fn request(n: usize, t: i64) -> Request {
    (0..n).fold(Request::default(), |r, i| {
        r.float(&[("__name__", "m"), ("i", &i.to_string())], t, i as f64)
    })
}

/// Returns how many series in the batches are identified by labels, and how many by reference.
fn count_ids(batches: &[WriteBatch]) -> (usize, usize) {
    let all: Vec<_> = batches.iter().flat_map(|b| &b.series).collect();
    let new = all.iter().filter(|s| matches!(s.id, SeriesId::New(_))).count();
    (new, all.len() - new)
}

#[tokio::test]
async fn known_series_are_sent_without_labels() {
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch::default());
        assert_eq!(harness.send(protocol, &request(50, NOW)).await.outcome, "written");
        assert_eq!(count_ids(&harness.fake.seen(0)), (50, 0));
        assert_eq!(harness.send(protocol, &request(60, NOW + 1)).await.outcome, "written");
        assert_eq!(count_ids(&harness.fake.seen(0)), (10, 50));
        assert_eq!(harness.fake.series(), 60);
        assert_eq!(harness.metric("varve_distributor_cached_references"), 60.0);
    }
}

#[tokio::test]
async fn full_cache_is_reported_and_recovers_when_series_become_idle() {
    let size = varve_runtime::config::ByteSize(64 << 10);
    let config = Config { reference_cache_size: size, ..config() };
    let harness = harness_with(1, LimitsPatch::default(), config);
    for t in [NOW, NOW + 1] {
        assert_eq!(harness.send(Protocol::V2, &request(3_000, t)).await.samples, 3_000);
    }
    let cached = harness.metric("varve_distributor_cached_references");
    let rejections = harness.metric("varve_distributor_reference_cache_rejections_total");
    assert_eq!(rejections, 2.0 * (3_000.0 - cached));
    assert_eq!(count_ids(&harness.fake.seen(0)[1..]).1 as f64, cached);
    assert!(cached > 1_000.0, "{cached}");

    harness.clock.advance(Duration::from_secs(600));
    for t in [NOW + 2, NOW + 3] {
        harness.send_as("team-2", Protocol::V2, &request(4, t)).await;
    }
    assert_eq!(count_ids(&harness.fake.seen(0)), (4, 4));
}

#[tokio::test]
async fn cache_that_stays_too_small_is_a_cluster_problem() {
    let size = varve_runtime::config::ByteSize(16 << 10);
    let config = Config { reference_cache_size: size, ..config() };
    let harness = harness_with(1, LimitsPatch::default(), config);
    let mut reported = Vec::new();
    for (t, series) in (NOW..).zip([600, 600, 0, 600, 600, 600, 600, 1]) {
        harness.send(Protocol::V2, &request(series, t)).await;
        harness.clock.advance(Duration::from_secs(600));
        reported.push(harness.distributor.problem("node 1").is_some());
    }
    assert_eq!(reported, [false, false, false, false, false, true, true, false]);
}

#[tokio::test]
async fn series_are_shared_by_protocols_but_not_by_tenants() {
    let harness = harness(LimitsPatch::default());
    harness.send(Protocol::V1, &request(5, NOW)).await;
    harness.send(Protocol::V2, &request(5, NOW + 1)).await;
    assert_eq!(harness.fake.series(), 5);
    harness.send_as("team-2", Protocol::V2, &request(5, NOW + 2)).await;
    assert_eq!(harness.fake.series(), 10);
    let m = labels(&[("__name__", "m"), ("i", "3")]);
    assert_eq!(harness.fake.stored("team-1", &m)[0].1.floats.len(), 2);
    assert_eq!(harness.fake.stored("team-2", &m)[0].1.floats.len(), 1);
}

#[tokio::test]
async fn unknown_references_are_resent_with_labels() {
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch::default());
        harness.send(protocol, &request(20, NOW)).await;
        harness.fake.forget();
        harness.fake.seen(0);
        // The partition rejects the unknown references, and the batch is resent with labels.
        let reply = harness.send(protocol, &request(25, NOW + 1)).await;
        assert_eq!((reply.outcome, reply.samples), ("written", 25));
        let seen = harness.fake.seen(0);
        assert_eq!(
            seen.iter().map(|b| count_ids(std::slice::from_ref(b))).collect::<Vec<_>>(),
            [(5, 20), (25, 0)]
        );
        assert_eq!(harness.send(protocol, &request(25, NOW + 2)).await.outcome, "written");
        assert_eq!(count_ids(&harness.fake.seen(0)), (0, 25));
        assert_eq!(harness.metric("varve_distributor_unknown_references_total"), 20.0);
        for i in 0..25 {
            let l = labels(&[("__name__", "m"), ("i", &i.to_string())]);
            let stored = &harness.fake.stored("team-1", &l)[0].1;
            assert!(stored.floats.values().all(|(v, _)| *v == f64::from(i)));
        }
    }
}

#[tokio::test]
async fn batch_that_is_resent_with_labels_keeps_its_other_contents() {
    let send = |t: i64, help: &str| {
        let metadata = Metadata { kind: MetricType::Gauge, help: help.into(), unit: "s".into() };
        request(3, t).exemplar(&[("trace_id", "1")], t).metadata(metadata)
    };
    let harness = harness(LimitsPatch::default());
    harness.send(Protocol::V2, &send(NOW, "one")).await;
    harness.fake.forget();
    harness.send(Protocol::V2, &send(NOW + 1, "two")).await;
    let [original, mut rejected, resent] = harness.fake.seen(0).try_into().unwrap();
    assert_eq!((rejected.metadata.len(), rejected.series[2].exemplars.len()), (1, 1));
    for (series, original) in rejected.series.iter_mut().zip(original.series) {
        series.id = original.id;
    }
    assert_eq!(resent, rejected);
}

#[tokio::test]
async fn failed_write_caches_no_references() {
    let harness = harness_with(1, LimitsPatch::default(), short_timeout());
    harness.fake.fail(0, Fault::Hang);
    assert_eq!(harness.send(Protocol::V2, &request(5, NOW)).await.outcome, "unavailable");
    assert_eq!(harness.metric("varve_distributor_cached_references"), 0.0);
    assert_eq!(harness.send(Protocol::V2, &request(5, NOW)).await.outcome, "written");
}

#[tokio::test]
async fn lowered_limit_applies_to_known_series() {
    let harness = harness(LimitsPatch::default());
    let long = [("__name__", "m"), ("a", "0123456789")];
    let send = |t| Request::default().float(&long, t, 1.0);
    assert_eq!(harness.send(Protocol::V2, &send(NOW)).await.outcome, "written");
    let tighter = LimitsPatch { max_label_value_length: Some(9), ..LimitsPatch::default() };
    harness.limits.send(overrides(tighter)).unwrap();
    let reply = harness.send(Protocol::V2, &send(NOW + 1)).await;
    assert_eq!((reply.outcome, reply.samples), ("refused", 0));
    assert!(reply.message.contains("max_label_value_length"), "{}", reply.message);
}

#[tokio::test]
async fn series_stays_in_one_of_its_tenants_partitions() {
    let harness =
        harness_with_partitions(8, LimitsPatch { partitions: Some(3), ..LimitsPatch::default() });
    for (t, protocol) in [(NOW, Protocol::V1), (NOW + 1, Protocol::V2), (NOW + 2, Protocol::V1)] {
        assert_eq!(harness.send(protocol, &request(200, t)).await.outcome, "written");
    }
    let mut used = std::collections::BTreeMap::<usize, usize>::new();
    for i in 0..200 {
        let l = labels(&[("__name__", "m"), ("i", &i.to_string())]);
        let stored = harness.fake.stored("team-1", &l);
        assert_eq!((stored.len(), stored[0].1.floats.len()), (1, 3));
        *used.entry(stored[0].0).or_default() += 1;
    }
    // Two partitions have a quarter of the hashes each, and one has half.
    let mut quarters: Vec<usize> = used.values().map(|series| (series + 25) / 50).collect();
    quarters.sort_unstable();
    assert_eq!(quarters, [1, 1, 2], "{used:?}");
}

#[tokio::test]
async fn series_limit_is_shared_by_the_partitions() {
    let limits =
        LimitsPatch { partitions: Some(2), max_series: Some(11), ..LimitsPatch::default() };
    let harness = harness_with_partitions(2, limits);
    let reply = harness.send(Protocol::V2, &request(100, NOW)).await;
    assert_eq!((reply.outcome, reply.samples), ("refused", 12));
    assert!(reply.message.contains("the tenant has 6 series (max_series)"), "{}", reply.message);
    // Refused series are not cached, and existing series still accept samples.
    let reply = harness.send(Protocol::V2, &request(100, NOW + 1)).await;
    assert_eq!((reply.outcome, reply.samples), ("refused", 12));
}

#[tokio::test]
async fn series_limit_is_shared_in_proportion_to_the_hash_ranges() {
    let limits =
        LimitsPatch { partitions: Some(3), max_series: Some(40), ..LimitsPatch::default() };
    let harness = harness_with_partitions(3, limits);
    let reply = harness.send(Protocol::V2, &request(200, NOW)).await;
    assert_eq!((reply.outcome, reply.samples), ("refused", 40));
}

#[tokio::test]
async fn large_request_is_split_into_batches() {
    let harness = harness(LimitsPatch::default());
    let value = "v".repeat(2000);
    let large = (0..5000).fold(Request::default(), |r, i| {
        r.float(&[("__name__", "m"), ("i", &format!("{i}{value}"))], NOW, 1.0)
    });
    let reply = harness.send(Protocol::V1, &large).await;
    assert_eq!((reply.outcome, reply.samples), ("written", 5000), "{}", reply.message);
    assert_eq!(harness.fake.seen(0).len(), 3);
}

#[tokio::test]
async fn metadata_is_sent_only_when_it_changes() {
    let metadata =
        |help: &str| Metadata { kind: MetricType::Histogram, help: help.into(), unit: "s".into() };
    let send = |t: i64, help: &str| {
        ["a", "b"].iter().fold(Request::default(), |r, job| {
            r.float(&[("__name__", "m_bucket"), ("job", job)], t, 1.0).metadata(metadata(help))
        })
    };
    let harness = harness(LimitsPatch::default());
    let want = |help: &str| ("m".to_owned(), metadata(help));
    harness.send(Protocol::V2, &send(NOW, "one")).await;
    assert_eq!(harness.fake.metadata(), [want("one")]);
    harness.send(Protocol::V2, &send(NOW + 1, "one")).await;
    assert_eq!(harness.fake.metadata(), [want("one")]);
    harness.send(Protocol::V2, &send(NOW + 2, "two")).await;
    harness.send(Protocol::V2, &send(NOW + 3, "two")).await;
    assert_eq!(harness.fake.metadata(), [want("one"), want("two")]);
    let both = send(NOW + 4, "three").0.into_iter().take(1);
    let both = both.chain(send(NOW + 4, "four").0.into_iter().skip(1)).collect();
    harness.send(Protocol::V2, &Request(both)).await;
    assert_eq!(harness.fake.metadata()[2..], [want("three"), want("four")]);
    // Remote write 1.0 sends metadata separately, by family name.
    let v1 = Request::default().float(&[("__name__", "up")], NOW, 1.0).metadata(metadata("three"));
    harness.send(Protocol::V1, &v1).await;
    assert_eq!(harness.fake.metadata()[4], ("up".to_owned(), metadata("three")));
}

#[tokio::test]
async fn ha_replicas_write_the_same_series() {
    for protocol in PROTOCOLS {
        let harness = harness(LimitsPatch::default());
        let send = |server: &'static str, t: i64| {
            let labels = [("__name__", "up"), ("prometheus_replica", server)];
            Request::default().float(&labels, t, 1.0)
        };
        let mut servers = Vec::new();
        for t in [NOW, NOW + 1] {
            for server in ["a", "b"] {
                assert_eq!(harness.send(protocol, &send(server, t)).await.outcome, "written");
                servers.extend(harness.fake.servers(0));
            }
            // After a restart, the partition requests labels.
            harness.fake.forget();
        }
        let up = labels(&[("__name__", "up")]);
        assert_eq!((harness.fake.series(), harness.fake.stored("team-1", &up).len()), (1, 1));
        // Replica `a` sends an invalid reference and then resends the series with labels. Replica
        // `b` has cached the same reference, which is now valid again, so it needs no resend.
        assert_eq!(servers.len(), 5);
        let (a, b) = (servers[0], servers[1]);
        assert!(a != 0 && b != 0 && a != b);
        assert_eq!(servers[2..], [a, a, b]);
    }
}

#[tokio::test]
async fn ha_pairs_with_the_same_replica_names_are_distinguished() {
    let harness = harness(LimitsPatch::default());
    for (cluster, server) in [("eu", "a"), ("eu", "b"), ("us", "b")] {
        let labels = [("__name__", "up"), ("cluster", cluster), ("prometheus_replica", server)];
        harness.send(Protocol::V2, &Request::default().float(&labels, NOW, 1.0)).await;
    }
    let pairs = harness.fake.pairs(0);
    assert!(matches!(pairs[..], [a, b, other] if a != 0 && a == b && b != other), "{pairs:?}");
}

#[tokio::test]
async fn replica_labels_are_kept_when_deduplication_is_disabled() {
    let limits = LimitsPatch { ha_replica_labels: Some(Vec::new()), ..LimitsPatch::default() };
    let harness = harness(limits);
    let pairs = [("__name__", "up"), ("prometheus_replica", "a")];
    harness.send(Protocol::V2, &Request::default().float(&pairs, NOW, 1.0)).await;
    assert_eq!(harness.fake.stored("team-1", &labels(&pairs)).len(), 1);
    assert_eq!(harness.fake.servers(0), [0]);
}
