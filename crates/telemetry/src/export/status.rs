//! The metrics and the latest failure of the trace export.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus::{IntCounter, Registry};
use varve_runtime::RateLimitedLog;

/// Minimum interval between log lines about failed exports.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long a failure is reported if no further export is attempted.
const FAILURE_TTL: Duration = Duration::from_secs(300);

/// The status of the trace export. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ExportStatus(Arc<State>);

#[derive(Debug)]
struct State {
    ended: IntCounter,
    exported: IntCounter,
    /// The time and the message of the latest export, if it failed.
    failure: Mutex<Option<(Instant, String)>>,
    /// The cause of the latest HTTP request's failure, if it got no response.
    network_error: Mutex<Option<String>>,
    log: RateLimitedLog,
}

impl ExportStatus {
    /// Registers the metrics.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str| -> prometheus::Result<IntCounter> {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok(counter)
        };
        Ok(Self(Arc::new(State {
            ended: counter("varve_telemetry_spans_total", "Trace spans that were recorded.")?,
            exported: counter(
                "varve_telemetry_exported_spans_total",
                "Trace spans that the collector accepted. The other recorded spans are queued or were dropped.",
            )?,
            failure: Mutex::default(),
            network_error: Mutex::default(),
            log: RateLimitedLog::new(FAILURE_LOG_INTERVAL),
        })))
    }

    /// Returns the error of the latest export, if that export was recent and failed.
    pub fn failure(&self) -> Option<String> {
        let (time, error) = self.0.failure.lock().clone()?;
        (time.elapsed() < FAILURE_TTL).then_some(error)
    }

    pub(super) fn record_span(&self) {
        self.0.ended.inc();
    }

    pub(super) fn set_network_error(&self, cause: Option<String>) {
        *self.0.network_error.lock() = cause;
    }

    /// Records the outcome of exporting a batch of `spans` spans to `collector`.
    pub(super) fn record_export(&self, collector: &str, spans: usize, result: Result<(), String>) {
        let Err(error) = result else {
            self.0.exported.inc_by(spans as u64);
            *self.0.failure.lock() = None;
            return;
        };
        let error = format!("{collector}: {}", self.0.network_error.lock().take().unwrap_or(error));
        if let Some(more) = self.0.log.pass(Instant::now()) {
            tracing::warn!(%error, spans, more, "failed to export spans, dropping them");
        }
        *self.0.failure.lock() = Some((Instant::now(), error));
    }
}
