//! The query log: one line of JSON per PromQL query, with the fields of Prometheus' query log plus
//! the tenant and the user agent.
//!
//! A dedicated thread writes the file, and queries never wait for that thread. If the thread falls
//! behind, lines are dropped and counted.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, UNIX_EPOCH};

use prometheus::IntCounter;
use serde_json::{Value, json};
use varve_model::TenantId;
use varve_promql::engine::Query;
use varve_runtime::Clock;
use varve_service::Caller;

/// Maximum number of lines queued for writing.
const QUEUE_CAPACITY: usize = 1024;

/// A handle to the query log's writer thread.
pub(crate) struct QueryLog {
    send: SyncSender<String>,
    clock: Arc<dyn Clock>,
    dropped: IntCounter,
}

impl QueryLog {
    /// Opens the log file for appending and starts the writer thread.
    ///
    /// # Errors
    /// Fails if the file cannot be opened for writing.
    pub(crate) fn open(
        path: &Path,
        clock: Arc<dyn Clock>,
        dropped: IntCounter,
    ) -> io::Result<Self> {
        let mut file = File::options().append(true).create(true).open(path)?;
        let (send, receive) = sync_channel::<String>(QUEUE_CAPACITY);
        let lost = dropped.clone();
        let write = move || {
            for mut line in receive {
                line.push('\n');
                if let Err(error) = file.write_all(line.as_bytes()) {
                    tracing::warn!(%error, "failed to write the query log");
                    lost.inc();
                }
            }
        };
        std::thread::Builder::new().name("query-log".to_owned()).spawn(write)?;
        Ok(Self { send, clock, dropped })
    }

    /// Logs a completed query.
    pub(crate) fn add(
        &self,
        (tenant, caller): (&TenantId, &Caller),
        query: &Query,
        error: Option<&str>,
        stats: &Value,
    ) {
        let mut line = json!({
            "time": date(self.clock.now_ms()),
            "level": "INFO",
            "msg": "promql query logged",
            "params": {
                "query": *query.text,
                "start": date(query.start_ms),
                "end": date(query.end_ms),
                "step": query.step_ms / 1000,
            },
            "stats": stats,
            "tenant": tenant.as_str(),
        });
        // Omit the HTTP request fields for rule evaluations, which have no client.
        if !caller.address.is_empty() {
            let Caller { address, agent, .. } = caller;
            line["httpRequest"] = json!({"clientIP": address, "userAgent": agent});
        }
        if let Some(error) = error {
            line["error"] = Value::from(error);
        }
        if self.send.try_send(line.to_string()).is_err() {
            self.dropped.inc();
        }
    }
}

/// Formats a timestamp like Prometheus: RFC 3339 in UTC with milliseconds. Timestamps outside the
/// years 1970 to 9999 are clamped.
fn date(ms: i64) -> String {
    const MAX_MS: i64 = 253_402_300_799_999;
    let since = Duration::from_millis(ms.clamp(0, MAX_MS).unsigned_abs());
    humantime::format_rfc3339_millis(UNIX_EPOCH + since).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_use_the_prometheus_format() {
        assert_eq!(date(1_518_566_907_133), "2018-02-14T00:08:27.133Z");
        assert_eq!(date(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(date(i64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
