//! A circuit breaker for remote clusters. After repeated failures, calls to a cluster fail
//! immediately until a probe succeeds.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

/// Number of consecutive failures that opens the circuit.
const FAILURE_THRESHOLD: u32 = 3;
/// Interval between probes while the circuit is open.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The circuit breaker of one cluster.
#[derive(Debug, Default)]
pub(crate) struct CircuitBreaker(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    failures: u32,
    /// The failure that opened the circuit, or `None` while it is closed.
    open_reason: Option<String>,
}

impl CircuitBreaker {
    /// Returns the reason if the circuit is open and the cluster should not be called.
    pub(crate) fn open_reason(&self) -> Option<String> {
        self.0.lock().open_reason.clone()
    }

    pub(crate) fn record_success(&self) {
        *self.0.lock() = State::default();
    }

    /// Records a failure. At the threshold, opens the circuit and calls `probe` periodically
    /// until it returns `true`.
    pub(crate) fn record_failure<F: Future<Output = bool> + Send>(
        self: &Arc<Self>,
        cause: &str,
        probe: impl Fn() -> F + Send + 'static,
    ) {
        {
            let mut state = self.0.lock();
            state.failures += 1;
            if state.failures < FAILURE_THRESHOLD || state.open_reason.is_some() {
                return;
            }
            state.open_reason = Some(cause.to_owned());
        }
        // Hold a weak reference, so that probing stops when the federation is dropped.
        let breaker = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                sleep(PROBE_INTERVAL).await;
                if breaker.strong_count() == 0 || probe().await {
                    break;
                }
            }
            breaker.upgrade().into_iter().for_each(|breaker| breaker.record_success());
        });
    }
}
