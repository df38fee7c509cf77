//! Export of traces over OTLP, CPU profiles and process metrics.
//!
//! The other crates create spans through [`varve_runtime::trace`]. This crate connects them to the
//! OpenTelemetry SDK. See docs/design/processes.md.

mod export;
#[cfg(not(target_os = "linux"))]
mod process_metrics;
mod profile;

pub use export::{ExportSettings, ExportStatus, TraceExport};
#[cfg(not(target_os = "linux"))]
pub use process_metrics::ProcessCollector;
pub use profile::cpu_profile;
#[cfg(target_os = "linux")]
pub use prometheus::process_collector::ProcessCollector;
