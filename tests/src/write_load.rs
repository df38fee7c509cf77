//! Generates write load: builders for large requests, and a sender that uses many connections and
//! retries refused requests.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

use crate::client::{Client, V1};
use crate::http::Response;
use crate::remote_write;
use varve_wire::prompb::v1::TimeSeries;

/// The outcome of [`send_concurrently`].
#[derive(Debug, Default)]
pub struct LoadOutcome {
    /// The indexes of the acknowledged requests.
    pub acknowledged: BTreeSet<usize>,
    /// The number of 503 responses.
    pub refused: usize,
    /// The first 503 response.
    pub first_refusal: Option<Response>,
    /// The total number of attempts, including retries.
    pub attempts: usize,
}

/// Sends `requests` write requests for one tenant over `connections` connections, retrying refused
/// requests.
///
/// Stops when all requests are acknowledged, or `limit` after the first attempt. `build` creates
/// the body for a request index just before it is sent.
///
/// # Panics
/// Panics if a response is neither 204 nor 503 with a `Retry-After` header.
pub fn send_concurrently(
    (url, tenant): (&str, &str),
    connections: usize,
    limit: Duration,
    requests: usize,
    build: &(impl Fn(usize) -> Vec<u8> + Sync),
) -> LoadOutcome {
    let start: OnceLock<Instant> = OnceLock::new();
    let next = AtomicUsize::new(0);
    let outcome = Mutex::new(LoadOutcome::default());
    thread::scope(|scope| {
        for _ in 0..connections {
            scope.spawn(|| {
                let client = Client::new(tenant, Duration::from_secs(30));
                loop {
                    let n = next.fetch_add(1, Ordering::SeqCst);
                    if n >= requests {
                        return;
                    }
                    let body = bytes::Bytes::from(build(n));
                    loop {
                        if start.get_or_init(Instant::now).elapsed() > limit {
                            return;
                        }
                        let response = client.write(url, V1, body.clone());
                        let mut outcome = outcome.lock().expect("lock is not poisoned");
                        outcome.attempts += 1;
                        if response.status == 204 {
                            outcome.acknowledged.insert(n);
                            break;
                        }
                        assert_eq!(response.status, 503, "request {n}: {}", response.body);
                        let retry_after = response.headers.get("retry-after");
                        assert!(
                            retry_after.is_some(),
                            "response has no Retry-After header: {}",
                            response.body
                        );
                        outcome.refused += 1;
                        outcome.first_refusal.get_or_insert(response);
                        drop(outcome);
                        // Deliberately retry much sooner than `Retry-After` specifies.
                        thread::sleep(Duration::from_millis(200));
                    }
                }
            });
        }
    });
    outcome.into_inner().expect("lock is not poisoned")
}

/// Returns `series` incompressible label values of about `bytes` bytes each.
pub fn random_label_values(series: usize, bytes: usize) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(bytes as u64);
    let mut one = || -> String {
        (0..bytes.div_ceil(16)).map(|_| format!("{:016x}", random.next_u64())).collect()
    };
    (0..series).map(|_| one()).collect()
}

/// Builds a request with one series per element of `values`, each with one sample.
pub fn wide_request(metric: &str, values: &[String], sample: (i64, f64)) -> Vec<u8> {
    let one = |(n, value): (usize, &String)| {
        let (a, b) = value.split_at(value.len() / 2);
        let labels = [("__name__", metric), ("a", a), ("b", b), ("id", &n.to_string())];
        remote_write::series(&labels, &[sample])
    };
    remote_write::body(values.iter().enumerate().map(one).collect())
}

/// The interval between the samples of [`long_request`], in milliseconds.
pub const LONG_REQUEST_STEP_MS: i64 = 1000;

/// Builds a request with `series` series of `samples` incompressible samples each. The first
/// timestamp is `first`, in milliseconds.
pub fn long_request(metric: &str, (series, samples): (usize, usize), first: i64) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(first as u64);
    let mut one = |n: usize| {
        let samples: Vec<(i64, f64)> = (0..samples as i64)
            .map(|i| (first + i * LONG_REQUEST_STEP_MS, random.random_range(0.0..1.0)))
            .collect();
        remote_write::series(&[("__name__", metric), ("id", &n.to_string())], &samples)
    };
    remote_write::body((0..series).map(&mut one).collect())
}

/// Builds a request that resembles a Kubernetes scrape of `pods` pods, numbered from `first`. Each
/// pod has 20 series, each with 11 labels and one sample.
pub fn pod_request(metric: &str, first: usize, pods: usize, sample: (i64, f64)) -> Vec<u8> {
    let one = |pod: usize, container: usize| -> TimeSeries {
        let hash = (pod as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let shard = (pod / 1000).to_string();
        let names = [
            format!("app-{}-{:x}-{:05x}", pod % 50, hash >> 40, hash & 0xf_ffff),
            format!("10.{}.{}.{}:8080", hash >> 16 & 255, hash >> 8 & 255, hash & 255),
            format!("node-{}", pod % 200),
            format!("app-{}", pod % 50),
            format!("namespace-{}", pod % 20),
            format!("/api/v1/endpoint/{container}"),
        ];
        let labels = [
            ("__name__", metric),
            ("cluster", "cluster-1"),
            ("container", "main"),
            ("endpoint", names[5].as_str()),
            ("instance", &names[1]),
            ("job", "kubernetes-pods"),
            ("namespace", &names[4]),
            ("node", &names[2]),
            ("app", &names[3]),
            ("pod", &names[0]),
            ("shard", &shard),
        ];
        remote_write::series(&labels, &[sample])
    };
    let all = (first..first + pods).flat_map(|pod| (0..20).map(move |c| (pod, c)));
    remote_write::body(all.map(|(pod, c)| one(pod, c)).collect())
}
