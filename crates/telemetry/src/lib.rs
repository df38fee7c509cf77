//! Export of traces over OTLP, and CPU profiles.
//!
//! The other crates create spans through [`varve_runtime::trace`]. This crate connects them to the
//! OpenTelemetry SDK. See docs/decisions/0043-tracing-and-profiling.md.

mod export;
mod profile;

pub use export::{ExportSettings, ExportStatus, TraceExport};
pub use profile::cpu_profile;
