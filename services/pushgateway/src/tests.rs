//! Tests several Pushgateways that share a bucket and a sample store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::{join, join_all};
use parking_lot::Mutex;
use prometheus::Registry;
use varve_bucket::paths::{self, ObjectPath};
use varve_bucket::{Bucket, BucketConfig};
use varve_cluster::RoleMembers;
use varve_model::{Error, ErrorKind, Labels, TenantId, is_stale};
use varve_runtime::{Clock, ManualClock};
use varve_service::{Admission, Push, PushStore, WriteResult, Writer};
use varve_wire::remote_write::{Fingerprints, RawRequest};

use crate::{Deps, Options, Pushgateway};

const TTL: Duration = Duration::from_secs(3600);
const MAX_GROUP_BYTES: u64 = 4096;
const START_MS: i64 = 1_798_348_677_224;

/// A bucket, a sample store and a clock that advances whenever it is read.
struct Cluster {
    bucket: Bucket,
    clock: ManualClock,
    samples: Mutex<BTreeMap<(TenantId, Labels), BTreeMap<i64, f64>>>,
}

impl Clock for Cluster {
    fn now_ms(&self) -> i64 {
        self.clock.advance(Duration::from_millis(1));
        self.clock.now_ms()
    }

    fn monotonic(&self) -> Instant {
        self.clock.monotonic()
    }
}

/// Refuses the samples of the metric `refused`, and stores all other samples.
#[async_trait]
impl Writer for Cluster {
    fn admit(&self, _: &TenantId) -> Admission {
        Admission { max_decompressed: 1 << 20, ..Admission::default() }
    }

    async fn write(&self, tenant: TenantId, request: RawRequest) -> WriteResult {
        let mut result = WriteResult::default();
        let fingerprints = Fingerprints::new([0; 16]).tenant(&tenant);
        let walked = request.walk(&fingerprints, |_, group, budget| {
            for raw in group {
                let labels = Labels::from_pairs(raw.labels(budget)?.unwrap()).unwrap();
                if labels.metric_name() == "refused" {
                    result.refused.samples += 1;
                    continue;
                }
                let mut samples = self.samples.lock();
                let series = samples.entry((tenant.clone(), labels)).or_default();
                series.extend(raw.floats.iter().map(|sample| (sample.time, sample.value)));
            }
            Ok(())
        });
        walked.unwrap();
        result
    }
}

impl Cluster {
    fn new(name: &str) -> Arc<Self> {
        let url = format!("memory://{name}");
        let bucket = Bucket::open(&url, &BucketConfig::default(), &Registry::new()).unwrap();
        Arc::new(Self { bucket, clock: ManualClock::new(START_MS), samples: Mutex::default() })
    }

    fn node(self: &Arc<Self>) -> Pushgateway {
        let options = Options { ttl_ms: TTL.as_millis() as i64, max_group_bytes: MAX_GROUP_BYTES };
        let deps = Deps {
            writer: self.clone(),
            tenants: Arc::default(),
            bucket: self.bucket.clone(),
            rulers: Arc::new(RoleMembers::default),
            clock: self.clone(),
            registry: Registry::new(),
        };
        Pushgateway::new(options, deps).unwrap()
    }

    /// Returns `tenant/metric=value` for each pushed series that is not stale.
    fn current(&self) -> Vec<String> {
        let samples = self.samples.lock();
        let current = samples.iter().filter_map(|((tenant, labels), series)| {
            let (name, value) = (labels.metric_name(), *series.last_key_value()?.1);
            let is_shown = !is_stale(value) && !name.starts_with("push_");
            is_shown.then(|| format!("{tenant}/{name}={value}"))
        });
        current.collect()
    }

    /// Returns the series that `owner` writes in one rewrite.
    async fn rewritten_by(&self, owner: &Pushgateway) -> Vec<String> {
        self.samples.lock().clear();
        owner.rewrite().await.unwrap();
        self.current()
    }

    async fn objects(&self) -> Vec<ObjectPath> {
        let listing = self.bucket.list(&paths::root()).await.unwrap();
        listing.into_iter().map(|object| object.path).collect()
    }
}

/// Sends a request such as `POST tenant job/a`.
async fn send(node: &Pushgateway, request: &str, body: &str) -> Result<(), Error> {
    let [method, tenant, path] = request.split(' ').collect::<Vec<_>>()[..] else { panic!() };
    let (tenant, labels) = (TenantId::new(tenant).unwrap(), varve_push::group(path).unwrap());
    if method == "DELETE" {
        return node.delete_group(tenant, labels).await;
    }
    let families =
        varve_push::parse_text(body.as_bytes(), &varve_model::RequestMemory::default()).unwrap();
    node.push(tenant, Push { labels, families, replaces_all: method == "PUT" }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_posts_on_several_nodes_all_take_effect() {
    let cluster = Cluster::new("concurrent-posts");
    let nodes = [(); 4].map(|()| Arc::new(cluster.node()));
    for round in 0..10 {
        let post = |step: usize| {
            let (node, body) = (Arc::clone(&nodes[step % 4]), format!("step_{step} {round}\n"));
            tokio::spawn(async move { send(&node, "POST t job/a", &body).await })
        };
        for result in join_all((10..26).map(post)).await {
            result.unwrap().unwrap();
        }
        let expected: Vec<_> = (10..26).map(|step| format!("t/step_{step}={round}")).collect();
        assert_eq!(cluster.current(), expected);
        assert_eq!(cluster.rewritten_by(&nodes[0]).await, expected);
    }
    send(&nodes[0], "POST t job/a", "").await.unwrap();
    assert_eq!(cluster.objects().await.len(), 1);
}

#[tokio::test]
async fn concurrent_post_does_not_restore_replaced_or_deleted_metrics() {
    let cluster = Cluster::new("concurrent-replacement");
    let (a, b) = (cluster.node(), cluster.node());
    for request in ["PUT t job/a", "DELETE t job/a"].repeat(10) {
        send(&a, "PUT t job/a", "old 1\n").await.unwrap();
        let (post, other) = join(send(&a, "POST t job/a", "new 1\n"), send(&b, request, "")).await;
        post.and(other).unwrap();
        let series = cluster.rewritten_by(&a).await;
        assert!(series.is_empty() || series == ["t/new=1"], "{request}: {series:?}");
    }
}

#[tokio::test]
async fn later_push_wins_although_the_clock_is_behind() {
    let cluster = Cluster::new("clock-behind");
    send(&cluster.node(), "PUT t job/a", "x 1\ny 1\n").await.unwrap();
    cluster.clock.set(START_MS - 60_000);
    send(&cluster.node(), "POST t job/a", "x 2\n").await.unwrap();
    assert_eq!(cluster.rewritten_by(&cluster.node()).await, ["t/x=2", "t/y=1"]);
}

#[tokio::test]
async fn rejected_push_leaves_the_group_unchanged() {
    let cluster = Cluster::new("rejected");
    let node = cluster.node();
    let large = |name: &str| format!("{name}{{text=\"{}\"}} 1\n", "x".repeat(3000));
    send(&node, "POST t job/a", &large("a_count")).await.unwrap();
    let error = send(&node, "POST t job/a", &large("b")).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::TooLarge);
    assert!(error.message.contains("4096 (ruler.max_push_group_size)"), "{error}");
    for body in ["refused 1\n", "b{job=\"x\"} 1\nb{job=\"y\"} 1\n"] {
        assert_eq!(send(&node, "PUT t job/a", body).await.unwrap_err().kind, ErrorKind::Invalid);
    }
    assert_eq!(cluster.current(), ["t/a_count=1"]);
    assert_eq!(cluster.rewritten_by(&node).await, ["t/a_count=1"]);
    send(&node, "PUT t job/a", &large("b")).await.unwrap();
    assert_eq!(cluster.current(), ["t/b=1"]);
}

#[tokio::test]
async fn unreadable_objects_are_isolated_reported_and_deletable() {
    let cluster = Cluster::new("unreadable");
    let node = cluster.node();
    send(&node, "PUT t job/a", "lost 1\n").await.unwrap();
    let damaged = cluster.objects().await.remove(0);
    // The path is part of the storage format.
    assert!(
        damaged.as_str().starts_with("__varve/push-groups/t/fe9236306dba5e87960a8bbc1b2a0d7b/"),
        "{damaged}"
    );
    cluster.bucket.put(&damaged, "{\"labels\":".into()).await.unwrap();
    send(&node, "POST t job/a", "added 1\n").await.unwrap();
    send(&node, "PUT t job/b", "other 1\n").await.unwrap();
    send(&node, "PUT u* job/a", "other 2\n").await.unwrap();
    assert_eq!(cluster.rewritten_by(&node).await, ["t/added=1", "t/other=1", "u*/other=2"]);
    let problems = node.problems();
    assert_eq!(problems.len(), 1);
    assert!(problems[0].summary.contains(damaged.as_str()), "{problems:?}");

    send(&node, "PUT t job/a", "new 1\n").await.unwrap();
    assert_eq!(node.problems(), []);
    assert_eq!(cluster.rewritten_by(&node).await, ["t/new=1", "t/other=1", "u*/other=2"]);
    assert_eq!(node.problems(), []);
}

#[tokio::test]
async fn expired_and_deleted_groups_leave_no_objects() {
    let cluster = Cluster::new("expiry");
    let node = cluster.node();
    send(&node, "PUT t job/a", "expires 1\npush_time_seconds 1e12\n").await.unwrap();
    send(&node, "PUT t job/b", "deleted 1\n").await.unwrap();
    send(&node, "DELETE t job/b", "").await.unwrap();
    node.rewrite().await.unwrap();
    assert_eq!(cluster.current(), ["t/expires=1"]);
    cluster.clock.advance(TTL);
    node.rewrite().await.unwrap();
    assert_eq!((cluster.current(), cluster.objects().await), (vec![], vec![]));
}
