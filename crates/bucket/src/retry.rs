//! Runs a bucket operation with a timeout per attempt, retries and metrics.

use std::time::Duration;

use object_store::Error as StoreError;
use varve_runtime::Backoff;
use varve_runtime::trace::Span;

use crate::bucket::Inner;
use crate::paths::ObjectPath;
use crate::{Bucket, BucketError, Result};

/// The error of an attempt that has exceeded a timeout of its own, such as the first-byte timeout.
#[derive(Debug, thiserror::Error)]
#[error("no response within {0:?}")]
struct AttemptTimeout(Duration);

/// Limits one step of an attempt to `timeout`. [`Bucket::run`] retries the attempt if it elapses.
pub(crate) async fn within<T>(
    timeout: Duration,
    step: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<T> {
    let elapsed =
        |_| StoreError::Generic { store: "bucket", source: AttemptTimeout(timeout).into() };
    tokio::time::timeout(timeout, step).await.map_err(elapsed)?
}

impl Bucket {
    /// Runs one operation, retries transient failures and records metrics. `attempt` receives the
    /// number of the attempt, starting at 1, and is canceled after `timeout`.
    pub(crate) async fn run<T, Fut>(
        &self,
        operation: &'static str,
        path: &ObjectPath,
        timeout: Duration,
        attempt: impl Fn(u32) -> Fut,
    ) -> Result<T>
    where
        Fut: Future<Output = object_store::Result<T>>,
    {
        let Inner { config, metrics, health, .. } = &*self.0;
        metrics.operations.with_label_values(&[operation]).inc();
        let _timer = metrics.seconds.with_label_values(&[operation]).start_timer();
        let mut backoff = Backoff::new(config.min_backoff.0, config.max_backoff.0);
        let span = Span::start_call("bucket request");
        span.set_text("varve.operation", operation);
        span.set_text("varve.path", path);
        let mut attempts = 0;
        loop {
            attempts += 1;
            span.set_number("varve.attempts", attempts);
            let error = match span.clone().instrument(within(timeout, attempt(attempts))).await {
                Ok(done) => {
                    health.note(operation, None, &metrics.up);
                    return Ok(done);
                }
                Err(source) if path.as_str().is_empty() => {
                    classify(operation, "/".to_owned(), source, attempts)
                }
                Err(source) => classify(operation, path.to_string(), source, attempts),
            };
            if attempts > config.max_retries || !is_transient(&error) {
                metrics.errors.with_label_values(&[operation, error.kind().as_str()]).inc();
                health.note(operation, Some(&error), &metrics.up);
                if !error.is_not_found() {
                    span.fail(&error);
                }
                return Err(error);
            }
            tracing::debug!(%error, "bucket operation failed, retrying");
            health.note_retry(&error);
            metrics.retries.with_label_values(&[operation]).inc();
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

/// Returns whether a retry of the same request may succeed.
fn is_transient(error: &BucketError) -> bool {
    match error {
        BucketError::Timeout { .. } => true,
        // The client has already retried the failed page of a listing.
        BucketError::Store { operation: "list", .. } => false,
        BucketError::Store { cause, .. } => {
            matches!(cause, StoreError::Generic { .. } | StoreError::JoinError { .. })
        }
        _ => false,
    }
}

fn classify(
    operation: &'static str,
    path: String,
    source: StoreError,
    attempts: u32,
) -> BucketError {
    match source {
        // For a write or a listing, "not found" means that the bucket itself is missing.
        StoreError::NotFound { .. }
            if !matches!(operation, "put" | "create" | "upload" | "list") =>
        {
            BucketError::NotFound { operation, path }
        }
        StoreError::Generic { source: ref cause, .. }
            if let Some(AttemptTimeout(timeout)) = cause.downcast_ref() =>
        {
            BucketError::Timeout { operation, path, seconds: timeout.as_secs(), attempts }
        }
        cause => BucketError::Store { operation, path, cause, attempts },
    }
}
