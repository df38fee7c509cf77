//! Export of traces over OTLP, and CPU profiles.
