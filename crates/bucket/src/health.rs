//! Tracks bucket health from the outcome of the latest requests and of a probe that runs every
//! 30 seconds.
//!
//! An ingester uploads its first block hours after it starts receiving samples. Without the probe,
//! a wrong endpoint or access key could go unnoticed until then. The health status is informational
//! only: requests to an unhealthy bucket are still attempted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::IntGauge;
use varve_model::ErrorKind;
use varve_runtime::{RateLimitedLog, Watchdog};

use crate::bucket::Inner;
use crate::probe::Probe;
use crate::{Bucket, BucketConfig, BucketError};

/// Interval between health probes.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout of a probe's requests, as a multiple of `bucket.client.first_byte_timeout`.
const PROBE_TIMEOUT_FACTOR: u32 = 5;
/// Minimum interval between log lines about retries.
const RETRY_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A human-readable description of why the bucket is unusable. All fields except `error` are
/// identical in every process that has the same problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketProblem {
    /// The problem, including the bucket URL.
    pub summary: String,
    /// The effect on writes and queries.
    pub impact: &'static str,
    /// The suggested fix.
    pub remedy: String,
    /// The last failed operation and the store's error.
    pub error: String,
}

/// The outcome of the latest requests.
#[derive(Debug)]
pub(crate) struct Health {
    /// The failures of the most recent read and the most recent write, in this order.
    failures: Mutex<[Option<Failure>; 2]>,
    retry_log: RateLimitedLog,
}

impl Default for Health {
    fn default() -> Self {
        Self { failures: Mutex::default(), retry_log: RateLimitedLog::new(RETRY_LOG_INTERVAL) }
    }
}

/// The details of a failed operation.
#[derive(Clone, Debug)]
struct Failure {
    error: String,
    /// Whether the store denied access to this process's credentials.
    is_denied: bool,
}

impl Health {
    /// Records the outcome of an operation.
    pub(crate) fn note(&self, operation: &'static str, error: Option<&BucketError>, up: &IntGauge) {
        let writes = matches!(operation, "put" | "create" | "upload" | "delete");
        let failed = match error.map(|error| (error.kind(), error)) {
            // "Not found" does not show whether the bucket is healthy, because a missing bucket
            // returns the same error as a missing object.
            Some((ErrorKind::NotFound, _)) => return,
            None | Some((ErrorKind::Conflict, _)) => None,
            Some((_, error)) => {
                Some(Failure { error: error.to_string(), is_denied: error.is_denied() })
            }
        };
        let mut failures = self.failures.lock();
        failures[usize::from(writes)] = failed;
        up.set(i64::from(failures.iter().all(Option::is_none)));
    }

    /// Records a retry. Logs at most one line per minute, with the number of retries since the
    /// previous line.
    pub(crate) fn note_retry(&self, error: &BucketError) {
        if let Some(earlier) = self.retry_log.pass(Instant::now()) {
            tracing::info!(retries = earlier + 1, last_error = %error, "retrying bucket requests");
        }
    }

    fn problem(&self, url: &str) -> Option<BucketProblem> {
        let failures = self.failures.lock().clone();
        let [reads, writes] = &failures;
        let failed = writes.as_ref().or(reads.as_ref())?;
        let (summary, impact) = match reads {
            None => (
                format!("bucket {url} is readable but not writable"),
                "blocks cannot be shipped, so local disks fill up; compaction and deletion are \
                 paused",
            ),
            Some(_) => (
                format!("bucket {url} is unavailable"),
                "queries that read blocks may fail until the bucket recovers; writes continue \
                 while local disks have space",
            ),
        };
        let remedy = match failed.is_denied {
            true => format!(
                "renew the bucket credentials if they have expired; otherwise grant them {}",
                required_permissions(url, reads.is_some())
            ),
            false => "check that the bucket exists and is reachable, and that its credentials are \
                 valid and allow reads and writes"
                .into(),
        };
        Some(BucketProblem { summary, impact, remedy, error: failed.error.clone() })
    }
}

/// Returns the provider-specific names of the permissions needed for writing. Includes the read
/// permissions if `reads` is set.
fn required_permissions(url: &str, reads: bool) -> &'static str {
    match (url.split("://").next().unwrap_or_default(), reads) {
        ("s3" | "s3a", false) => "s3:PutObject and s3:DeleteObject",
        ("s3" | "s3a", true) => "s3:ListBucket, s3:GetObject, s3:PutObject and s3:DeleteObject",
        ("gs", false) => "storage.objects.create and storage.objects.delete",
        ("gs", true) => "storage.objects.list, .get, .create and .delete",
        ("az" | "azure" | "abfs" | "abfss", _) => "the role Storage Blob Data Contributor",
        (_, false) => "permission to create, replace and delete objects",
        (_, true) => "permission to list, read, create, replace and delete objects",
    }
}

impl Bucket {
    /// Returns the bucket's current problem, or `None` if no problem is known.
    pub fn problem(&self) -> Option<BucketProblem> {
        self.0.health.problem(&self.0.url)
    }

    /// Probes the bucket immediately and then every 30 seconds, and logs a warning after each
    /// failed probe.
    ///
    /// The probes also test writes if `writes` is set. Never returns.
    pub fn watch(self, writes: bool) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Retries and the usual timeout would delay the detection of a problem.
            let mut config = BucketConfig { max_retries: 0, ..self.0.config.clone() };
            let timeout = config.first_byte_timeout.0.saturating_mul(PROBE_TIMEOUT_FACTOR);
            config.timeout.0 = config.timeout.0.min(timeout);
            let retrying = Arc::clone(&self.0.plain);
            let once = Self(Arc::new(Inner { retrying, config, ..(*self.0).clone() }));
            let watchdog = Watchdog::start("bucket_probe", PROBE_INTERVAL, Duration::ZERO);
            let (mut probe, mut warned) = (Probe::default(), false);
            loop {
                probe.run(&once, writes).await;
                match self.problem() {
                    Some(BucketProblem { summary, error, .. }) => {
                        tracing::warn!(error, "{summary}");
                    }
                    None if warned => {
                        tracing::info!(bucket = self.url(), "the bucket is available again");
                    }
                    None => {}
                }
                warned = self.problem().is_some();
                watchdog.completed();
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        })
    }
}
