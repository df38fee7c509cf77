//! Sends a shard to queriers until one of them returns a complete result.
//!
//! A failed attempt is retried on the next querier. A slow attempt is hedged: it continues while the
//! next querier starts. The first result is accepted, and the other attempts are canceled.

use std::sync::Arc;
use std::time::Duration;

use futures::future::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use varve_cluster::{Address, MAX_MESSAGE};
use varve_model::{Error, ErrorKind};
use varve_promql::source::{MemoryBudget, Reservation, ShardOutput, ShardTask};
use varve_runtime::trace::Span;
use varve_wire::v1::shards_client::ShardsClient;
use varve_wire::{convert, status, v1};

use super::ShardedQuery;

/// Minimum time that an attempt runs before it is hedged.
const MIN_HEDGE_DELAY: Duration = Duration::from_secs(2);
/// An attempt is slow if it takes this many times as long as the query's slowest finished shard.
const HEDGE_FACTOR: u32 = 4;
/// Until a shard has finished, an attempt is slow after this fraction of the query timeout.
const HEDGE_TIMEOUT_DIVISOR: u32 = 4;
/// Interval between checks for a slow attempt.
const HEDGE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The result of a successful attempt.
type Evaluated = (ShardOutput, v1::ShardReport);

/// Returns whether a shard would fail with the same error on another querier.
fn is_final(kind: ErrorKind) -> bool {
    kind.is_execution() || kind == ErrorKind::CostLimit
}

impl ShardedQuery {
    /// Evaluates `task` on the first of `queriers` that succeeds.
    ///
    /// # Errors
    /// Fails if the shard exceeds a limit, or if it fails on all `queriers`.
    pub(super) async fn dispatch(
        &self,
        task: &ShardTask,
        queriers: &[Address],
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ShardOutput, Error> {
        let (session, retries) = (&self.source.session, &self.service.reader.metrics.shard_retries);
        // The time at which the newest attempt got its slot.
        let running_since = &Mutex::new(None);
        let mut untried = queriers.iter().cloned();
        let mut attempts = FuturesUnordered::new();
        let start = |querier: Address| {
            *running_since.lock() = None;
            async move {
                let span = Span::start_call("shard");
                span.set_text("server.address", &querier);
                span.set_text("varve.hash_range", task.range);
                let attempt = self.attempt(task, &querier, budget, running_since);
                let result = span.instrument_result(attempt).await;
                (querier, result)
            }
            .boxed()
        };
        attempts.extend(untried.next().map(start));
        let mut local_error = None;
        loop {
            let may_hedge = attempts.len() == 1 && untried.len() > 0;
            let finished = tokio::select! {
                biased;
                finished = attempts.next() => finished,
                () = self.wait_until_slow(running_since), if may_hedge => {
                    retries.with_label_values(&["slow"]).inc();
                    attempts.extend(untried.next().map(start));
                    continue;
                }
            };
            let (querier, error) = match finished.ok_or_else(super::failed_unexpectedly)? {
                (querier, Ok((output, report))) => {
                    // The queriers that were tried earlier have failed or are slow.
                    let earlier = queriers.iter().take_while(|other| **other != querier);
                    earlier.for_each(|other| self.placement.record_failure(other));
                    drop(attempts);
                    session.add_shard_report(report).await?;
                    return Ok(output);
                }
                (_, Err(e)) if is_final(e.kind) => {
                    return Err(e);
                }
                (querier, Err(error)) => (querier, error),
            };
            self.placement.record_failure(&querier);
            if querier == Address::Local {
                local_error = Some(error.clone());
            }
            if let Some(next) = untried.next() {
                retries.with_label_values(&["failed"]).inc();
                attempts.push(start(next));
            } else if attempts.is_empty() {
                // Another querier may have been skipped, so its error may not name the cause.
                let error = local_error.unwrap_or(error);
                let text = format!("failed to evaluate shard {}: {error}", task.range);
                return Err(Error::new(error.kind, text));
            }
        }
    }

    /// Returns once the attempt that started at `running_since` is slow.
    async fn wait_until_slow(&self, running_since: &Mutex<Option<Instant>>) {
        loop {
            sleep(HEDGE_POLL_INTERVAL).await;
            let slowest = *self.slowest.lock();
            let delay = slowest.map_or(self.timeout / HEDGE_TIMEOUT_DIVISOR, |d| d * HEDGE_FACTOR);
            let elapsed = running_since.lock().map(|since| since.elapsed());
            if elapsed > Some(delay.max(MIN_HEDGE_DELAY)) {
                return;
            }
        }
    }

    /// Waits for a slot on `querier`, and evaluates `task` there.
    async fn attempt(
        &self,
        task: &ShardTask,
        querier: &Address,
        budget: &Arc<dyn MemoryBudget>,
        running_since: &Mutex<Option<Instant>>,
    ) -> Result<Evaluated, Error> {
        let create = || Arc::new(Semaphore::new(self.service.slots_per_querier()));
        let slots = Arc::clone(self.slots.lock().entry(querier.clone()).or_insert_with(create));
        let queued = Span::start("queue");
        let _slot = slots.acquire().await;
        // Each call encodes its own copy of the request, which can contain the operand of a join.
        let copied = if *querier == Address::Local { 0 } else { task.request.len() };
        let permits = copied.min(self.service.max_inflight_request_bytes());
        let _permits = self.request_bytes.acquire_many(permits as u32).await;
        drop(queued);
        let _copy = Reservation::new(budget, copied)?;
        let unavailable =
            |cause| Error::new(ErrorKind::Unavailable, format!("querier {querier} {cause}"));
        if self.placement.has_failed(querier) {
            return Err(unavailable("has failed another shard"));
        }
        let started = Instant::now();
        *running_since.lock() = Some(started);
        let evaluated = if *querier == Address::Local {
            let session = self.source.session.restricted(task.range).await;
            self.service.run(session, task.request.clone(), Arc::clone(budget)).await?
        } else {
            tokio::select! {
                biased;
                result = self.call(task, querier, budget) => result?,
                () = self.service.reader.wait_until_dead(querier) => {
                    return Err(unavailable("stopped responding"));
                }
            }
        };
        let mut slowest = self.slowest.lock();
        *slowest = (*slowest).max(Some(started.elapsed()));
        Ok(evaluated)
    }

    /// Evaluates `task` in another process. The query timeout bounds the call.
    async fn call(
        &self,
        task: &ShardTask,
        querier: &Address,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Evaluated, Error> {
        let session = &self.source.session;
        let unavailable = |cause: String| {
            Error::new(ErrorKind::Unavailable, format!("querier {querier}: {cause}"))
        };
        let failed = |s: tonic::Status| match status::kind(&s) {
            kind if is_final(kind) => Error::new(kind, s.message()),
            _ => status::error(&format!("querier {querier}"), &s),
        };
        let leader = |(address, replicas): &(Address, Vec<u64>)| v1::ShardLeader {
            address: address.to_string(),
            replicas: replicas.clone(),
        };
        let catalog_version = session.pin().await?.version();
        let leaders = session.leaders().await?.iter().map(leader).collect();
        let remaining = self.timeout.saturating_sub(self.started.elapsed());
        let request = v1::ShardRequest {
            tenant: session.tenant.as_str().to_owned(),
            hash_range: convert::hash_range(task.range),
            catalog_version,
            leaders,
            timeout_ms: u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX),
            task: task.request.clone(),
        };
        let channel = session.reader.pool.channel(querier);
        let channel = channel.map_err(|e| unavailable(format!("failed to connect: {e}")))?;
        let mut client = ShardsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        let mut frames = client.evaluate(request).await.map_err(failed)?.into_inner();
        let (mut data, mut reserved) = (Vec::new(), Reservation::new(budget, 0)?);
        while let Some(frame) = frames.message().await.map_err(failed)? {
            reserved.grow(frame.data.len())?;
            data.extend_from_slice(&frame.data);
            if let Some(report) = frame.report {
                // Read the end of the stream, so that the call does not end with a reset.
                frames.message().await.map_err(failed)?;
                data.shrink_to_fit();
                return Ok((ShardOutput { data: data.into(), reserved }, report));
            }
        }
        Err(unavailable("the response ended unexpectedly".to_owned()))
    }
}
