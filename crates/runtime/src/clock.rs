//! The clock abstraction, which is passed to all code that depends on time.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A source of wall-clock and monotonic time.
pub trait Clock: Send + Sync {
    /// Returns the wall-clock time in milliseconds since the Unix epoch.
    fn now_ms(&self) -> i64;
    /// Returns a monotonic instant for measuring elapsed time.
    fn monotonic(&self) -> Instant;
}

/// The system clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the only place that reads the wall clock"
    )]
    fn now_ms(&self) -> i64 {
        let now_ms = match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
            Err(before) => -i64::try_from(before.duration().as_millis()).unwrap_or(i64::MAX),
        };
        // Tests emulate a wrong clock with `clock.offset=return(MILLISECONDS)`.
        crate::failpoint!("clock.offset", |offset: Option<String>| {
            now_ms + offset.and_then(|offset| offset.parse::<i64>().ok()).unwrap_or(0)
        });
        now_ms
    }

    fn monotonic(&self) -> Instant {
        Instant::now()
    }
}

/// A clock for tests that advances only when it is set explicitly.
#[derive(Debug)]
pub struct ManualClock {
    now_ms: AtomicI64,
    start_ms: i64,
    origin: Instant,
}

impl ManualClock {
    /// Creates a clock that is set to `now_ms`.
    pub fn new(now_ms: i64) -> Self {
        Self { now_ms: AtomicI64::new(now_ms), start_ms: now_ms, origin: Instant::now() }
    }

    /// Sets the time to `now_ms`.
    pub fn set(&self, now_ms: i64) {
        self.now_ms.store(now_ms, Ordering::SeqCst);
    }

    /// Advances the time by the given duration.
    pub fn advance(&self, by: Duration) {
        let ms = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        self.now_ms.fetch_add(ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> i64 {
        self.now_ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Instant {
        let passed = self.now_ms().saturating_sub(self.start_ms);
        self.origin + Duration::from_millis(u64::try_from(passed).unwrap_or(0))
    }
}
