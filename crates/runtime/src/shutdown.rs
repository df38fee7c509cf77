//! Staged graceful shutdown.
//!
//! Each component registers with a name and a stage, waits until its stage is canceled, cleans up
//! and drops its token. Stage 0 (the listeners) stops first, and each later stage waits for all
//! earlier ones. Components that are still pending are logged every five seconds.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The shutdown coordinator of a process. Clones share the same state.
#[derive(Clone, Default)]
pub struct Shutdown {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    stages: Mutex<BTreeMap<u8, Stage>>,
    completed: Notify,
    requested: CancellationToken,
    failure: OnceLock<String>,
}

#[derive(Default)]
struct Stage {
    token: CancellationToken,
    pending: Vec<&'static str>,
}

/// One component's shutdown registration. Dropping the token marks the component as stopped.
pub struct ShutdownToken {
    inner: Arc<Inner>,
    stage: u8,
    name: &'static str,
    token: CancellationToken,
}

impl Shutdown {
    /// Creates a coordinator with no registered components.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a component. Its token is canceled once all lower stages have completed.
    pub fn register(&self, stage: u8, name: &'static str) -> ShutdownToken {
        let mut stages = self.inner.stages.lock();
        let entry = stages.entry(stage).or_default();
        entry.pending.push(name);
        let token = entry.token.clone();
        ShutdownToken { inner: Arc::clone(&self.inner), stage, name, token }
    }

    /// Requests a shutdown, for example in response to a signal.
    pub fn request(&self) {
        self.inner.requested.cancel();
    }

    /// Requests a shutdown because of a fatal error.
    pub fn fail(&self, cause: impl Display) {
        self.inner.fail(&cause);
    }

    /// Returns the fatal error that caused the shutdown, if any.
    pub fn failure(&self) -> Option<&str> {
        self.inner.failure.get().map(String::as_str)
    }

    /// Waits until a shutdown is requested.
    pub async fn requested(&self) {
        self.inner.requested.cancelled().await;
    }

    /// Stops all stages in order, waiting at most `deadline` in total.
    ///
    /// Returns the names of the components that did not stop in time.
    pub async fn run(&self, deadline: Duration) -> Vec<&'static str> {
        self.request();
        let numbers: Vec<u8> = self.inner.stages.lock().keys().copied().collect();
        let all = async {
            for stage in numbers {
                self.stop(stage).await;
            }
        };
        let _ = tokio::time::timeout(deadline, all).await;
        let stages = self.inner.stages.lock();
        stages.values().flat_map(|s| s.pending.iter().copied()).collect()
    }

    async fn stop(&self, stage: u8) {
        if let Some(s) = self.inner.stages.lock().get(&stage) {
            s.token.cancel();
        }
        loop {
            let completed = self.inner.completed.notified();
            let pending = self.pending(stage);
            if pending.is_empty() {
                return;
            }
            if tokio::time::timeout(Duration::from_secs(5), completed).await.is_err() {
                tracing::info!(stage, ?pending, "waiting for components to stop");
            }
        }
    }

    fn pending(&self, stage: u8) -> Vec<&'static str> {
        self.inner.stages.lock().get(&stage).map(|s| s.pending.clone()).unwrap_or_default()
    }
}

impl ShutdownToken {
    /// Waits until this component should stop.
    pub async fn cancelled(&self) {
        self.token.cancelled().await;
    }

    /// Returns whether this component should stop.
    pub fn is_cancelled(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Returns a cancellation token for this component's own tasks.
    pub fn token(&self) -> CancellationToken {
        self.token.clone()
    }

    /// Requests a shutdown of the whole process because of a fatal error.
    pub fn fail(&self, cause: impl Display) {
        self.inner.fail(&cause);
    }
}

impl Inner {
    /// Records only the first failure, because later ones are usually its consequences.
    fn fail(&self, cause: &dyn Display) {
        let _ = self.failure.set(cause.to_string());
        self.requested.cancel();
    }
}

impl Drop for ShutdownToken {
    fn drop(&mut self) {
        if let Some(stage) = self.inner.stages.lock().get_mut(&self.stage)
            && let Some(i) = stage.pending.iter().position(|n| *n == self.name)
        {
            stage.pending.swap_remove(i);
        }
        self.inner.completed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stages_stop_in_order_and_stuck_components_are_reported() {
        let shutdown = Shutdown::new();
        let order = Arc::new(Mutex::new(Vec::new()));
        for (stage, name) in [(1, "second"), (0, "first")] {
            let (token, order) = (shutdown.register(stage, name), Arc::clone(&order));
            tokio::spawn(async move {
                token.cancelled().await;
                order.lock().push(name);
            });
        }
        let stuck = shutdown.register(2, "stuck");
        let pending = shutdown.run(Duration::from_millis(200)).await;
        assert_eq!(*order.lock(), ["first", "second"]);
        assert_eq!(pending, ["stuck"]);
        assert!(stuck.is_cancelled());
    }
}
