//! A circuit breaker that lets all calls to an unreachable cluster share one timeout.
//!
//! Only a failed health probe counts as an outage. A call that fails or is slow merely triggers a
//! probe, because its cause may be one query or one tenant.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::Failure;

/// Interval between probes while calls are waiting or the cluster is unreachable.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between probes at all other times.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Duration from which a call or a failed probe counts as slow.
const SLOW: Duration = Duration::from_millis(250);
/// Number of requests that must fail for a probe to fail. A single request may have reached one bad
/// server behind a load balancer.
const PROBE_ATTEMPTS: usize = 3;

/// The circuit breaker of one cluster.
pub(crate) struct CircuitBreaker {
    /// The current outage. Receivers are notified after every probe.
    outage: watch::Sender<Option<Outage>>,
    /// The time at which a call last succeeded.
    last_success: Mutex<Option<Instant>>,
    probe_requested: Notify,
    up: IntGauge,
}

#[derive(Clone)]
struct Outage {
    cause: String,
    /// Whether the probe was slow to fail. Only such an outage blocks new calls. Otherwise, a call
    /// fails quickly by itself, and succeeds as soon as the cluster is back.
    is_slow: bool,
}

impl CircuitBreaker {
    /// Creates a closed circuit breaker that exports its state as `up`.
    pub(crate) fn new(up: IntGauge) -> Self {
        up.set(1);
        let (outage, probe_requested) = (watch::Sender::new(None), Notify::new());
        Self { outage, last_success: Mutex::default(), probe_requested, up }
    }

    /// Returns the cause of the current outage.
    pub(crate) fn outage(&self) -> Option<String> {
        self.outage.borrow().as_ref().map(|outage| outage.cause.clone())
    }

    /// Runs a call, and abandons it if the cluster is or becomes unreachable.
    pub(crate) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let result = tokio::select! {
            biased;
            cause = self.wait_for_outage() => return Err(Failure::Unavailable(cause)),
            result = call => result,
        };
        match &result {
            Ok(_) => *self.last_success.lock() = Some(Instant::now()),
            Err(Failure::Unavailable(_)) => self.probe_requested.notify_one(),
            Err(Failure::Unsupported(_) | Failure::Refused(_)) => {}
        }
        result
    }

    /// Returns the cause of an outage that affects a call that starts now. Requests probes once the
    /// call is slow.
    async fn wait_for_outage(&self) -> String {
        let mut outages = self.outage.subscribe();
        let blocks_calls = |outage: &Option<Outage>| outage.as_ref().is_some_and(|o| o.is_slow);
        let slow = tokio::select! {
            biased;
            outage = outages.wait_for(blocks_calls) => outage.ok().and_then(|o| o.clone()),
            () = sleep(SLOW) => None,
        };
        let mut outage = slow;
        loop {
            if let Some(Outage { cause, .. }) = outage {
                return cause;
            }
            self.probe_requested.notify_one();
            // `self` owns the sender, so the channel stays open.
            let _ = outages.changed().await;
            outage = outages.borrow_and_update().clone();
        }
    }

    /// Probes the cluster forever. `request` sends one health check with the given timeout.
    pub(crate) async fn monitor<F: Future<Output = Result<(), String>>>(
        &self,
        timeout: Duration,
        request: impl Fn(Duration) -> F,
    ) {
        let probe = |start: Instant| {
            let request = &request;
            async move {
                let mut result = request(timeout).await;
                for _ in 1..PROBE_ATTEMPTS {
                    if result.is_err() && start.elapsed() < timeout / 2 {
                        result = request(timeout.saturating_sub(start.elapsed())).await;
                    }
                }
                (start, result)
            }
        };
        // Probes overlap, so that a probe without a response does not delay the recovery.
        let mut probes = FuturesUnordered::new();
        loop {
            let start = Instant::now();
            probes.push(probe(start));
            let mut is_urgent = false;
            loop {
                is_urgent |= self.outage.borrow().is_some();
                let interval = if is_urgent { PROBE_INTERVAL } else { IDLE_PROBE_INTERVAL };
                tokio::select! {
                    () = sleep_until(start + interval) => break,
                    () = self.probe_requested.notified() => is_urgent = true,
                    Some((start, result)) = probes.next() => {
                        if result.is_ok() {
                            probes.clear();
                        }
                        self.record(start, result);
                    }
                }
            }
        }
    }

    /// Records the result of a probe that began at `start`.
    fn record(&self, start: Instant, result: Result<(), String>) {
        // A cluster that completed a call during the probe is reachable.
        let cause = result.err().filter(|_| *self.last_success.lock() < Some(start));
        let outage = cause.map(|cause| Outage {
            cause: format!("health check failed: {cause}"),
            is_slow: start.elapsed() >= SLOW,
        });
        self.up.set(outage.is_none().into());
        self.outage.send_replace(outage);
    }
}
