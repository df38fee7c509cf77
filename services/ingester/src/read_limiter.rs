//! Limits the reads of earlier samples for HA deduplication, and distinguishes a busy source from a
//! failed one.
//!
//! Current samples must not depend on the bucket or on other partitions. If a read fails or times
//! out, their batch is appended anyway: a duplicate is better than a lost sample. A backlog could
//! store hours of duplicates within seconds. Its batches are therefore refused and retried if a read
//! of blocks fails, or if the backlog needs more reads than a healthy source delivers.
//!
//! Such refusals are limited in time. A write request succeeds only if all of its batches do, and a
//! retry repeats their reads. During a long outage or sustained overload, a backlog could otherwise
//! make no progress.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, timeout};
use varve_head::HeadError;
use varve_model::TenantId;

/// Timeout for one read, including its wait for a permit. It bounds the delay of an append.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait of a backlog for a permit while other reads succeed. It leaves most of
/// [`READ_TIMEOUT`] for the read itself.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for which a tenant's batches are refused in each [`REFUSAL_CYCLE`].
const MAX_REFUSAL_TIME: Duration = Duration::from_secs(60);
/// Length of a cycle, which starts with the first refusal of a tenant's batch.
const REFUSAL_CYCLE: Duration = Duration::from_secs(300);
/// How long a tenant's appends skip reads after one has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);
/// Maximum number of concurrent reads.
const READ_CONCURRENCY: usize = 4;

pub(crate) type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// The limits on the reads from one kind of source.
pub(crate) struct ReadLimiter {
    permits: Semaphore,
    /// Notified whenever a read with a permit succeeds.
    successes: watch::Sender<()>,
    /// The tenants whose last read failed, with the time of the failure.
    failed: watch::Sender<HashMap<TenantId, Instant>>,
    /// The start of each tenant's current [`REFUSAL_CYCLE`].
    cycles: Mutex<HashMap<TenantId, Instant>>,
}

/// The permit of one read.
pub(crate) struct ReadPermit<'a> {
    successes: &'a watch::Sender<()>,
    _permit: SemaphorePermit<'a>,
}

/// The error of a read that was not started, because its source is healthy but busy.
#[derive(Debug, thiserror::Error)]
#[error("too many concurrent reads")]
struct SourceBusy;

impl Default for ReadLimiter {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(READ_CONCURRENCY),
            successes: watch::Sender::new(()),
            failed: watch::Sender::new(HashMap::new()),
            cycles: Mutex::default(),
        }
    }
}

impl ReadLimiter {
    /// Runs `read` with a timeout. Returns `None` if the read fails, or as soon as another read of
    /// the tenant has failed recently.
    ///
    /// # Errors
    /// `HaReadsBusy` if `read` returns the error of [`ReadLimiter::acquire`] for a busy source. With
    /// `refuses_on_failure`, also if the read fails within [`MAX_REFUSAL_TIME`].
    pub(crate) async fn run<T>(
        &self,
        tenant: &TenantId,
        refuses_on_failure: bool,
        read: BoxFuture<'_, Result<T, ReadError>>,
    ) -> Result<Option<T>, HeadError> {
        let refuses = || refuses_on_failure && self.may_refuse(tenant);
        let is_skipped = async {
            self.wait_for_failure(tenant).await;
            !refuses()
        };
        let result = tokio::select! {
            biased;
            true = is_skipped => return Ok(None),
            result = timeout(READ_TIMEOUT, read) => result,
        };
        let error: ReadError = match result {
            Ok(Ok(found)) => return Ok(Some(found)),
            Ok(Err(error)) if error.is::<SourceBusy>() => return Err(HeadError::HaReadsBusy),
            Ok(Err(error)) => error,
            Err(_) => format!("timed out after {READ_TIMEOUT:?}").into(),
        };
        self.failed.send_modify(|failed| {
            failed.retain(|_, failure| is_recent(failure));
            if failed.insert(tenant.clone(), Instant::now()).is_none() {
                tracing::warn!(%tenant, %error, "failed to read earlier samples; HA duplicates may be stored");
            }
        });
        if refuses() { Err(HeadError::HaReadsBusy) } else { Ok(None) }
    }

    /// Waits for a permit. Call this within [`ReadLimiter::run`].
    ///
    /// # Errors
    /// Fails only for a backlog, if the wait exceeds [`QUEUE_TIMEOUT`] while other reads succeed.
    /// After [`MAX_REFUSAL_TIME`], the tenant's backlog waits like current samples.
    pub(crate) async fn acquire(
        &self,
        tenant: &TenantId,
        is_backlog: bool,
    ) -> Result<ReadPermit<'_>, ReadError> {
        let mut successes = self.successes.subscribe();
        let is_refused = async move {
            sleep(QUEUE_TIMEOUT).await;
            // The limiter owns the sender, so the channel is never closed.
            let _ = successes.changed().await;
            self.may_refuse(tenant)
        };
        tokio::select! {
            biased;
            true = is_refused, if is_backlog => Err(SourceBusy.into()),
            permit = self.permits.acquire() => {
                Ok(ReadPermit { successes: &self.successes, _permit: permit? })
            }
        }
    }

    /// Returns whether a batch of the tenant may be refused now. Starts a cycle if none is running.
    fn may_refuse(&self, tenant: &TenantId) -> bool {
        let mut cycles = self.cycles.lock();
        cycles.retain(|_, start| start.elapsed() < REFUSAL_CYCLE);
        cycles.entry(tenant.clone()).or_insert_with(Instant::now).elapsed() < MAX_REFUSAL_TIME
    }

    async fn wait_for_failure(&self, tenant: &TenantId) {
        let mut failed = self.failed.subscribe();
        let _ = failed.wait_for(|failed| failed.get(tenant).is_some_and(is_recent)).await;
    }
}

impl ReadPermit<'_> {
    /// Records that the read has succeeded, and releases the permit.
    pub(crate) fn succeed(self) {
        self.successes.send_replace(());
    }
}

fn is_recent(failure: &Instant) -> bool {
    failure.elapsed() < FAILURE_BACKOFF
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all};

    use super::*;

    const FAST: Duration = Duration::from_millis(400);
    const HANGING: Duration = Duration::from_secs(3_600);

    /// Runs a read that takes `duration`. Returns whether it has succeeded, or `None` if the batch
    /// must be retried.
    async fn read(limiter: &ReadLimiter, duration: Duration, is_backlog: bool) -> Option<bool> {
        let tenant = TenantId::anonymous();
        let read = async {
            let permit = limiter.acquire(&tenant, is_backlog).await?;
            sleep(duration).await;
            permit.succeed();
            Ok::<(), ReadError>(())
        };
        let result = limiter.run(&tenant, false, Box::pin(read)).await;
        result.ok().map(|found| found.is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn large_backlog_is_retried_until_all_reads_have_succeeded() {
        let (limiter, mut remaining) = (ReadLimiter::default(), 60);
        while remaining > 0 {
            let results = join_all((0..remaining).map(|_| read(&limiter, FAST, true))).await;
            assert!(!results.contains(&Some(false)), "a read was skipped: {results:?}");
            assert!(results.contains(&Some(true)), "the backlog makes no progress");
            remaining = results.iter().filter(|result| result.is_none()).count();
        }
    }

    /// The batches belong to one request, so the sender repeats all of them after any refusal.
    #[tokio::test(start_paused = true)]
    async fn request_that_always_overloads_the_source_succeeds_in_bounded_time() {
        let (limiter, started) = (ReadLimiter::default(), Instant::now());
        let request = || join_all((0..60).map(|_| read(&limiter, FAST, true)));
        while request().await.contains(&None) {
            assert!(started.elapsed() < 2 * MAX_REFUSAL_TIME, "the backlog makes no progress");
        }
        assert!(started.elapsed() >= MAX_REFUSAL_TIME, "reads were skipped too early");

        sleep(REFUSAL_CYCLE).await;
        assert!(request().await.contains(&None), "a later backlog is not slowed down");
    }

    #[tokio::test(start_paused = true)]
    async fn current_samples_are_never_refused() {
        let limiter = ReadLimiter::default();
        let results = join_all((0..60).map(|_| read(&limiter, FAST, false))).await;
        assert!(!results.contains(&None), "{results:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn backlog_is_unchecked_only_during_a_long_failure() {
        for outage in [1, 10, 45, 3_600].map(Duration::from_secs) {
            let (limiter, tenant) = (ReadLimiter::default(), TenantId::anonymous());
            let started = Instant::now();
            let read = || async {
                sleep(if started.elapsed() < outage { HANGING } else { FAST }).await;
                Ok(())
            };
            let found = loop {
                assert!(started.elapsed() < 2 * MAX_REFUSAL_TIME, "the backlog makes no progress");
                if let Ok(found) = limiter.run(&tenant, true, Box::pin(read())).await {
                    break found;
                }
            };
            assert_eq!(found.is_some(), outage < MAX_REFUSAL_TIME, "{outage:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_source_delays_all_batches_until_the_first_timeout() {
        let (limiter, started) = (ReadLimiter::default(), Instant::now());
        let first = join_all((0..60).map(|_| read(&limiter, HANGING, true)));
        let later = async {
            sleep(READ_TIMEOUT / 2).await;
            read(&limiter, HANGING, true).await
        };
        assert_eq!(join(first, later).await, (vec![Some(false); 60], Some(false)));
        assert!(started.elapsed() < READ_TIMEOUT + FAST);

        assert_eq!(read(&limiter, FAST, true).await, Some(false));
        sleep(FAILURE_BACKOFF).await;
        assert_eq!(read(&limiter, FAST, true).await, Some(true));
    }
}
