//! Hedged reads: a read that takes unusually long is sent a second time, and the first response
//! wins (Dean and Barroso, "The Tail at Scale", 2013).

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::time::{Instant, timeout};

/// Number of recent latencies that are kept.
const WINDOW: usize = 64;
/// Number of latencies below which [`INITIAL_LATENCY`] is assumed.
const MIN_SAMPLES: usize = 5;
const INITIAL_LATENCY: Duration = Duration::from_millis(250);
/// A read is hedged after this multiple of the usual latency.
const DELAY_FACTOR: u32 = 2;
/// Lower bound of the delay, which keeps scheduling noise from causing extra requests.
const MIN_DELAY: Duration = Duration::from_millis(100);
/// The transfer rate that is expected of one request, in bytes per millisecond.
const BYTES_PER_MS: u64 = 8 << 10;
/// Maximum number of hedged requests that can be saved up for a burst.
const MAX_CREDIT: f64 = 10.0;

/// The latency statistics and the budget for hedged requests of one bucket.
pub(crate) struct Hedger {
    /// The credit that each read earns. A hedged request costs 1.
    ratio: f64,
    state: Mutex<State>,
}

struct State {
    /// The latencies of recent reads without their expected transfer time, oldest first.
    latencies: VecDeque<Duration>,
    credit: f64,
}

impl Hedger {
    /// Creates a hedger that adds at most `percent` percent to the number of reads.
    pub(crate) fn new(percent: u32) -> Self {
        let credit = if percent == 0 { 0.0 } else { MAX_CREDIT };
        let state = Mutex::new(State { latencies: VecDeque::new(), credit });
        Self { ratio: f64::from(percent) / 100.0, state }
    }

    /// Returns the 90th percentile of recent latencies.
    pub(crate) fn usual_latency(&self) -> Duration {
        let mut latencies = Vec::from(self.state.lock().latencies.clone());
        if latencies.len() < MIN_SAMPLES {
            return INITIAL_LATENCY;
        }
        let rank = (latencies.len() - 1) * 9 / 10;
        *latencies.select_nth_unstable(rank).1
    }

    /// Runs `read`, which transfers about `bytes` bytes, and runs it again if it is slow. Returns
    /// the first result. `hedged` counts the extra requests.
    pub(crate) async fn run<T, Fut: Future<Output = T>>(
        &self,
        bytes: u64,
        hedged: &IntCounter,
        read: impl Fn() -> Fut,
    ) -> T {
        let transfer = Duration::from_millis(bytes / BYTES_PER_MS);
        let timed = || async {
            let started = Instant::now();
            let result = read().await;
            self.record(started.elapsed().saturating_sub(transfer));
            result
        };
        let delay = (self.usual_latency() * DELAY_FACTOR).max(MIN_DELAY) + transfer;
        let mut first = pin!(timed());
        match timeout(delay, &mut first).await {
            Ok(result) => result,
            Err(_) if !self.spend_credit() => first.await,
            Err(_) => {
                hedged.inc();
                tokio::select! {
                    biased;
                    result = first => result,
                    result = timed() => result,
                }
            }
        }
    }

    fn record(&self, latency: Duration) {
        let mut state = self.state.lock();
        if state.latencies.len() == WINDOW {
            state.latencies.pop_front();
        }
        state.latencies.push_back(latency);
        state.credit = (state.credit + self.ratio).min(MAX_CREDIT);
    }

    fn spend_credit(&self) -> bool {
        let mut state = self.state.lock();
        let has_credit = state.credit >= 1.0;
        state.credit -= f64::from(u8::from(has_credit));
        has_credit
    }
}
