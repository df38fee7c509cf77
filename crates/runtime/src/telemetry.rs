//! Structured logging to standard error, and rate limiting for messages that bad input can trigger
//! repeatedly.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::trace::current_trace_id;

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One human-readable line per event.
    #[default]
    Text,
    /// One JSON object per event.
    Json,
}

/// Parses a log filter, such as `info` or `warn,varve_head=debug`.
///
/// # Errors
/// Fails if the filter is malformed or names an unknown level.
pub fn parse_log_filter(filter: &str) -> Result<EnvFilter, String> {
    // `tracing` treats a bare word as a module name. A misspelled level would therefore silence all
    // other modules, so it is rejected.
    let is_bare_word =
        |part: &&str| !part.contains(['=', '[']) && part.parse::<LevelFilter>().is_err();
    if let Some(word) = filter.split(',').map(str::trim).find(is_bare_word) {
        return Err(format!(
            "invalid log filter {filter:?}: {word:?} is not a level (off, error, warn, info, \
             debug, trace); to filter by module, use module=level, as in varve_head=debug"
        ));
    }
    // openraft logs every election step and failed call of every replica group. Varve logs
    // elections and failures itself, so openraft is silent unless the filter names it.
    let openraft = if filter.contains("openraft") { "" } else { "openraft=off," };
    // The same applies to each retry of object_store, because Varve logs a summary of retries.
    let retries =
        if filter.contains("object_store") { "" } else { "object_store::client::retry=off," };
    EnvFilter::try_new(format!("{openraft}{retries}{filter}"))
        .map_err(|e| format!("invalid log filter {filter:?}: {e}"))
}

/// Initializes logging. `filter` uses the syntax of `tracing`, such as `info` or
/// `warn,varve_head=debug`.
///
/// # Errors
/// Fails if the filter is invalid or logging is already initialized.
pub fn init_tracing(filter: &str, format: LogFormat) -> Result<(), String> {
    let filter = parse_log_filter(filter)?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr);
    match format {
        LogFormat::Text => {
            builder.map_event_format(|inner| WithTraceId { inner, format }).try_init()
        }
        LogFormat::Json => builder
            .json()
            .flatten_event(true)
            .map_event_format(|inner| WithTraceId { inner, format })
            .try_init(),
    }
    .map_err(|e| format!("failed to initialize logging: {e}"))
}

/// A log format that adds the field `trace_id` to the events of a recorded trace.
struct WithTraceId<F> {
    inner: F,
    format: LogFormat,
}

impl<S, N, F> FormatEvent<S, N> for WithTraceId<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let has_id = event.metadata().fields().field("trace_id").is_some();
        let Some(id) = current_trace_id().filter(|_| !has_id) else {
            return self.inner.format_event(context, writer, event);
        };
        let mut line = String::new();
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        let line = line.trim_end();
        match (self.format, line.strip_suffix('}')) {
            (LogFormat::Json, Some(fields)) => writeln!(writer, r#"{fields},"trace_id":"{id}"}}"#),
            _ => writeln!(writer, "{line} trace_id={id}"),
        }
    }
}

/// A rate limiter for a log message. It allows one message per interval and counts the rest.
#[derive(Debug)]
pub struct RateLimitedLog {
    interval: Duration,
    last: Mutex<Option<Instant>>,
    suppressed: AtomicU64,
}

impl RateLimitedLog {
    /// Creates a limiter that allows one message per `interval`.
    pub const fn new(interval: Duration) -> Self {
        Self { interval, last: Mutex::new(None), suppressed: AtomicU64::new(0) }
    }

    /// Returns `Some` if a message may be logged now, with the number of messages suppressed since
    /// the previous one.
    pub fn pass(&self, now: Instant) -> Option<u64> {
        let mut last = self.last.lock();
        if last.is_some_and(|l| now.saturating_duration_since(l) < self.interval) {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        *last = Some(now);
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}
